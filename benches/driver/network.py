"""A network namespace with only loopback, for peers that must not reach the internet."""

import ctypes
import fcntl
import os
import socket
import struct
from pathlib import Path

from errors import PeerMissing
from processes import say

CLONE_NEWUSER, CLONE_NEWNET = 0x1000_0000, 0x4000_0000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def isolate() -> None:
    """Moves the scenario's process, and all that it starts from now on. Servers that run already stay outside."""
    user, group = os.geteuid(), os.getegid()
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET | (CLONE_NEWUSER if user else 0)) != 0:
        say(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
        return
    if user:
        for file, text in ("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1"):
            Path("/proc/self", file).write_text(text)
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def require_isolation() -> None:
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        raise PeerMissing("it runs only without a network, and the system allowed no namespace with only loopback")
