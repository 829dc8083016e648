#!/usr/bin/env python3
"""Packs the programs as an npm package and as a wheel, for scripts/package.sh.

Both install the programs themselves as commands. No launcher stands between a caller and the node, so signals
and exit codes need no forwarding. Neither package has a dependency or an install script.

Neither is named raft-kv: npm and PyPI refuse a name that differs from the client's, raftkv, only in punctuation.
"""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import platform
import stat
import tarfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import Path

README = Path(__file__).resolve().parent.parent / "packaging/programs.md"
PROGRAMS = ["raft-kv", "raft-kv-client", "raft-kv-plugin"]
SUMMARY = "RaftKV's node, command line and plugin tool"
# Where Node.js and the kernel have different names.
NPM_CPUS = {"x86_64": "x64", "aarch64": "arm64", "ppc64le": "ppc64", "loongarch64": "loong64"}
EARLIEST_ZIP_TIME = (1980, 1, 1, 0, 0, 0)


@dataclass
class Release:
    version: str
    is_static: bool
    programs: dict[str, bytes]
    licences: bytes
    sbom: bytes
    epoch: int
    compression: int


def mode_of(path: str) -> int:
    return 0o755 if Path(path).name in PROGRAMS else 0o644


def write_npm_package(release: Release, folder: Path) -> None:
    cpu = NPM_CPUS.get(platform.machine(), platform.machine())
    manifest = {
        # A registry holds one file for each name and version.
        "name": f"raft-kv-linux-{cpu}",
        "version": release.version,
        "description": SUMMARY,
        "license": "SEE LICENSE IN LICENSE",
        "os": ["linux"],
        "cpu": [cpu],
        "bin": {name: f"bin/{name}" for name in PROGRAMS},
        # Yarn would otherwise keep the programs inside an archive.
        "preferUnplugged": True,
    }
    if not release.is_static:
        manifest["libc"] = ["glibc"]
    files = {
        "package.json": (json.dumps(manifest, indent=2) + "\n").encode(),
        "README.md": README.read_bytes(),
        "LICENSE": release.licences,
        "sbom.cdx.json": release.sbom,
        **{f"bin/{name}": data for name, data in release.programs.items()},
    }
    folder.mkdir(parents=True, exist_ok=True)
    target = folder / f"raft-kv-{release.version}-linux-{cpu}.tgz"
    with (
        gzip.GzipFile(target, "wb", release.compression, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for path, data in files.items():
            member = tarfile.TarInfo(f"package/{path}")
            member.size, member.mode, member.mtime = len(data), mode_of(path), release.epoch
            archive.addfile(member, io.BytesIO(data))


def record_line(path: str, data: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
    return f"{path},sha256={digest},{len(data)}\n"


def write_wheel(release: Release, folder: Path) -> None:
    # A static program runs beside any C library. The tag `linux` promises nothing about other machines.
    systems = ["manylinux_2_17", "musllinux_1_1"] if release.is_static else ["linux"]
    platforms = [f"{system}_{platform.machine()}" for system in systems]
    tags = "".join(f"Tag: py3-none-{name}\n" for name in platforms)
    version = release.version.replace("-", "")
    stem = f"raft_kv_programs-{version}"
    info = f"{stem}.dist-info"
    metadata = (
        f"Metadata-Version: 2.4\nName: raft-kv-programs\nVersion: {version}\nSummary: {SUMMARY}\n"
        "License-File: LICENSE\nDescription-Content-Type: text/markdown\n\n"
    )
    files = {
        **{f"{stem}.data/scripts/{name}": data for name, data in release.programs.items()},
        f"{info}/licenses/LICENSE": release.licences,
        f"{info}/sboms/sbom.cdx.json": release.sbom,
        f"{info}/METADATA": metadata.encode() + README.read_bytes(),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: raft-kv\nRoot-Is-Purelib: false\n{tags}".encode(),
    }
    record = "".join(record_line(path, data) for path, data in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    folder.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(folder / f"{stem}-py3-none-{'.'.join(platforms)}.whl", "w") as archive:
        for path, data in files.items():
            member = zipfile.ZipInfo(path, max(time.gmtime(release.epoch)[:6], EARLIEST_ZIP_TIME))
            member.external_attr = (stat.S_IFREG | mode_of(path)) << 16
            archive.writestr(member, data, zipfile.ZIP_DEFLATED, release.compression)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--static", action="store_true", help="the programs need no shared library")
    parser.add_argument("version")
    parser.add_argument("epoch", type=int, help="the time of every file, in seconds since 1970")
    parser.add_argument("tree", type=Path, help="the tarball's files")
    parser.add_argument("out", type=Path, help="gets the folders npm and python")
    given = parser.parse_args()
    release = Release(
        version=given.version,
        is_static=given.static,
        programs={name: (given.tree / "bin" / name).read_bytes() for name in PROGRAMS},
        licences=(given.tree / "share/doc/raft-kv/copyright").read_bytes(),
        sbom=(given.tree / "share/doc/raft-kv/sbom.cdx.json").read_bytes(),
        epoch=given.epoch,
        compression=0 if os.environ.get("DIST_FAST") else 9,
    )
    write_npm_package(release, given.out / "npm")
    write_wheel(release, given.out / "python")


if __name__ == "__main__":
    main()
