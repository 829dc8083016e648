"""The time to full service after a fault that lasts."""

import json
import os
import shutil
import signal
import struct
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from statistics import median_high

import etcd
import raftkv
from bench import Bench
from cluster import Cluster, Node
from errors import RunError, UsageError
from links import FLAP_SECONDS, LOSS, Links, Way
from options import REPOSITORY, Options
from processes import Process, counter, run
from results import Case, Figures, Results
from scenario import WITH_CLIENT, Scenario, Section
from tables import Column, grid, work

SLOW_MS, TIMELY_MS, REST_SECONDS, CALM_SECONDS, ROOM_BYTES = 150, 140, 0.02, 2 * FLAP_SECONDS, 1 << 30
LINK_FAULTS = ("one link", "one direction", "flapping link", "lossy link")
# etcd has no reserve that a file could cross, and does not read its clock through libc.
OWN_FAULTS = ("full disk", "wrong clock")
FAULTS = ("dead", "paused", *LINK_FAULTS, "hung disk", "slow disk", *OWN_FAULTS)


@dataclass(frozen=True)
class Subject:
    cluster: Cluster
    leader: int
    # The method, path and body of a put.
    put: tuple[str, str, str]


def start_raftkv(bench: Bench, links: Links, fault: str) -> Subject:
    cluster = raftkv.start_behind(bench, links, 1, partial(prepare, fault))
    for shard in "meta", "shard_0":
        run(raftkv.client(bench, cluster, "shard", "transfer-leader", shard, "node0"))
    return Subject(cluster, 0, ("PUT", "/kv/key", "value"))


def prepare(fault: str, folder: Path) -> dict[str, str]:
    """The variables that a node needs from its start on to get this fault."""
    if fault == "full disk":
        return {"RAFT_KV_STORAGE_DISK_RESERVE_BYTES": str(shutil.disk_usage(folder).free - ROOM_BYTES)}
    if fault == "wrong clock":
        run(["cc", "-shared", "-fPIC", "-o", folder / "clock.so", REPOSITORY / "tests/fixtures/wall_clock.c"])
        (folder / "clock").write_bytes(bytes(8))
        return {"LD_PRELOAD": str(folder / "clock.so"), "RAFTKV_TEST_WALL_CLOCK": str(folder / "clock")}
    return {}


def start_etcd(bench: Bench, links: Links, _: str) -> Subject:
    relays: list[int] = []

    # A member has one address for all peers, and each of those names its own in a header.
    def source(head: bytes) -> int | None:
        headers = (f"x-peerurls: http://127.0.0.1:{port}".encode() for port in relays)
        return next((number for number, header in enumerate(headers) if header in head.lower()), None)

    def advertise(port: int) -> int:
        relays.append(links.relay(source, len(relays), port))
        return relays[-1]

    cluster = etcd.start(bench, "its JSON gateway", advertise)
    leads = ["\netcd_server_is_leader 1" in cluster.get("/metrics", node.port) for node in cluster.nodes]
    return Subject(cluster, leads.index(True), ("POST", "/v3/kv/put", json.dumps({"key": "a2V5", "value": "dmFsdWU="})))


def inflict(fault: str, subject: Subject, links: Links, cleanup: ExitStack) -> None:
    cluster, leader, follower = subject.cluster, subject.leader, (subject.leader + 1) % 3
    pid = cluster.nodes[leader].process.pid
    both: set[Way] = {(leader, follower), (follower, leader)}
    match fault:
        case "dead" | "paused":
            os.kill(pid, signal.SIGKILL if fault == "dead" else signal.SIGSTOP)
        case "one link":
            links.cut = both
        case "one direction":
            links.cut = {(follower, leader)}
        case "flapping link":
            links.cut, links.flapping_since = both, time.monotonic()
        case "lossy link":
            links.lossy = both
        case "hung disk" | "slow disk":
            # Go syncs without libc, so a preloaded library would miss etcd.
            delay = f"inject=fsync,fdatasync:delay_enter={SLOW_MS if fault == 'slow disk' else 3_600_000}ms"
            tracer = Process(["strace", "-f", "-o", os.devnull, "-e", "trace=fsync,fdatasync", "-e", delay, "-p", pid])
            cleanup.callback(tracer.stop)
            cluster.wait_for(lambda: tracer.exit_code is not None or counter(pid, "status", "TracerPid"), "strace")
            if tracer.exit_code is not None:
                raise tracer.failure()
        case "full disk":
            with (cluster.folder / "ballast").open("wb") as ballast:
                os.posix_fallocate(ballast.fileno(), 0, 2 * ROOM_BYTES)
        case "wrong clock":
            with (cluster.folder / "clock").open("r+b") as clock:
                clock.write(struct.pack("q", 3_600_000))


def is_served(subject: Subject, node: Node) -> bool:
    connection = HTTPConnection("127.0.0.1", node.port, timeout=TIMELY_MS / 1000)
    with closing(connection), suppress(OSError, HTTPException):
        connection.request(*subject.put)
        return connection.getresponse().status == 200
    return False


def time_to_service(subject: Subject, nodes: list[Node], calm: float, limit: float) -> float:
    """The seconds until the nodes began to serve every put for `calm` seconds, but at most `limit`."""
    began, last_miss = time.monotonic(), 0.0
    with ThreadPoolExecutor() as pool:
        while last_miss < limit and time.monotonic() - began < last_miss + calm:
            if sum(pool.map(partial(is_served, subject), nodes)) < len(nodes):
                last_miss = time.monotonic() - began
            time.sleep(REST_SECONDS)
    return min(last_miss, limit)


def trial(bench: Bench, start: Callable[[Bench, Links, str], Subject], fault: str) -> Figures:
    limit = bench.options.duration
    with ExitStack() as cleanup:
        links = cleanup.enter_context(Links())
        subject = start(bench, links, fault)
        nodes = list(cleanup.enter_context(subject.cluster).nodes)
        if time_to_service(subject, nodes, 1, limit) == limit:
            raise RunError(f"puts take over {TIMELY_MS} ms without a fault: use a quieter machine or another --dir")
        if fault not in (*LINK_FAULTS, "wrong clock"):
            del nodes[subject.leader]
        inflict(fault, subject, links, cleanup)
        return {"seconds": time_to_service(subject, nodes, CALM_SECONDS, limit)}


def measure(bench: Bench) -> None:
    works = {fault: {"RaftKV": partial(trial, bench, start_raftkv, fault)} for fault in FAULTS}
    if "etcd" in bench.options.systems and shutil.which("etcd"):
        for fault in works.keys() - OWN_FAULTS:
            works[fault]["etcd"] = partial(trial, bench, start_etcd, fault)
    else:
        bench.note("**etcd**: not measured.")
    bench.interleave(works)


def check(_: Options) -> None:
    if not shutil.which("strace"):
        raise UsageError("recovery delays syncs with strace: install it")


def seconds(system: str) -> Column:
    def cell(results: Results, case: Case) -> str:
        if not (values := results.values((case[0], system), "seconds")):
            return "-"
        value = median_high(values)
        return f"{value:.1f}" if value < results.options.duration else f"over {value:g}"

    return cell


def describe(results: Results) -> Section:
    cases = [case for case in results.cases() if case[1] == "RaftKV"]
    method = (
        "Three new nodes hold one shard. A fault strikes the leader or its link to one follower, and is never healed. "
        f"Service is full once every put is answered within {TIMELY_MS} ms for {CALM_SECONDS:g} s; the table has the "
        "time until that began. Puts go over HTTP to both followers, and also to the leader if only its link or clock "
        f"is bad. Rounds: {results.options.rounds}."
    )
    faults = (
        "One direction cuts the connections that the follower dials. "
        f"A flapping link is cut and whole for {FLAP_SECONDS:g} s each. A lossy link stalls {LOSS * 100:.0f} % of its "
        f"data as TCP would. strace delays a slow disk's syncs by {SLOW_MS} ms. A full disk is below its reserve, and "
        "a wrong clock is an hour ahead."
    )
    columns = {"fault": work, "RaftKV (s)": seconds("RaftKV"), "etcd (s)": seconds("etcd")}
    return [method, grid(results, cases, columns, text_columns=1), faults]


SCENARIO = Scenario(
    "recovery", "Time to full service", measure, describe, WITH_CLIENT, {"rounds": 3, "duration": 35.0}, check
)
