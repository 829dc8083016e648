"""Starts and administers clusters of RaftKV."""

import os
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bench import Bench
from cluster import Cluster, Credentials, Node
from links import Links
from processes import Command, run

REPLICAS = 3
ALL_SHARDS = "/readyz?verbose"


@dataclass(frozen=True)
class Setup:
    nodes: int = 3
    shards: int | None = None
    # The default is the folder of --programs.
    programs: Path | None = None
    # More flags for the node of that name.
    flags: Callable[[str], Command] = lambda _: ()
    credentials: Credentials = field(default_factory=Credentials)
    # With "/readyz", the start waits for the nodes and not for their shards.
    probe: str = ALL_SHARDS


DEFAULTS = Setup()


def with_leases(bench: Bench) -> Setup:
    """The defaults, but with lease reads."""
    file = bench.folder("settings") / "leases.toml"
    file.write_text("[raft]\nlease-reads = true\n")
    return Setup(flags=lambda _: ["--config", file])


def start(bench: Bench, setup: Setup = DEFAULTS) -> Cluster:
    """Returns once all shards serve."""
    programs = setup.programs or bench.options.programs
    cluster = Cluster(bench.folder("raftkv"), generator=[programs / "raft-kv-benchmark"], credentials=setup.credentials)
    ports = {f"node{number}": bench.port() for number in range(setup.nodes)}
    flags: Command = ["--cluster", ",".join(f"{name}=127.0.0.1:{port}" for name, port in ports.items())]
    if setup.shards:
        flags = [*flags, "--shards", setup.shards, "--slots", _slots(setup.shards)]
    for name, port in ports.items():
        _add_node(cluster, programs, name, port, [*flags, *setup.flags(name)])
    wait_until_serving(cluster, probe=setup.probe)
    return cluster


def start_behind(
    bench: Bench, links: Links, shards: int, first_env: Callable[[Path], dict[str, str]] = lambda _: {}
) -> Cluster:
    """Three nodes that reach each other through `links`. The first gets more variables, from the cluster's folder."""
    cluster = Cluster(bench.folder("raftkv"), generator=[bench.options.programs / "raft-kv-benchmark"])
    ports = [bench.port() for _ in range(3)]
    members = ",".join(f"node{number}=127.0.0.1:{port}" for number, port in enumerate(ports))

    def route(source: int, target: int) -> str:
        return f"node{target}=127.0.0.1:{links.relay(lambda _: source, target, ports[target])}"

    for number, port in enumerate(ports):
        routes = ",".join(route(number, other) for other in range(3) if other != number)
        env = {**os.environ, "RAFT_KV_PEERS": routes, **(first_env(cluster.folder) if number == 0 else {})}
        flags = ["--cluster", members, "--shards", shards]
        _add_node(cluster, bench.options.programs, f"node{number}", port, flags, env=env)
    wait_until_serving(cluster)
    return cluster


def base(bench: Bench) -> Path | None:
    """The folder of the earlier build, if there is one. The section then names that build."""
    if folder := bench.options.base:
        build = run([folder / "raft-kv", "--version"]).split()[1]
        bench.note(f"**base** is an earlier build, of RaftKV {build}.")
    return folder


def builds(bench: Bench) -> dict[str, Path]:
    """The folders of the measured build and of the earlier one, by their names in a table."""
    earlier = base(bench)
    return {"RaftKV": bench.options.programs, **({"base": earlier} if earlier else {})}


def _slots(shards: int) -> int:
    """The default of 256 if that is enough, or else four slots a shard as far as a cluster can have them."""
    return 256 if shards <= 256 else min(1 << (4 * shards - 1).bit_length(), 16384)


def _add_node(cluster: Cluster, programs: Path, name: str, port: int, flags: Command, **launch: Any) -> Node:
    folder = cluster.folder / name
    command = [programs / "raft-kv", "--node-id", name, "--data-dir", folder, "--port", port, *flags]
    cluster.nodes.append(Node(folder, port, command, **launch))
    return cluster.nodes[-1]


def join(bench: Bench, cluster: Cluster) -> Node:
    flags = ["--join", f"127.0.0.1:{cluster.nodes[0].port}"]
    node = _add_node(cluster, bench.options.programs, f"node{len(cluster.nodes)}", bench.port(), flags)
    wait_until_serving(cluster)
    return node


def wait_until_serving(cluster: Cluster, seconds: float = 120, probe: str = ALL_SHARDS) -> None:
    def serves(node: Node) -> bool:
        answer = cluster.get(probe, node.port)
        # /readyz answers with a plain "ok", and in older builds so does its verbose form.
        return '"unavailable_shards":[]' in answer or answer.strip() == "ok"

    cluster.wait_for(lambda: all(map(serves, cluster.nodes)), "all shards to serve", seconds)


def client(bench: Bench, cluster: Cluster, *words: object) -> Command:
    return [bench.options.programs / "raft-kv-client", *cluster.connection_flags(), *words]


def shards(cluster: Cluster) -> list[dict[str, Any]]:
    return list(cluster.get_json("/admin/shard")["shards"])


def create_etcd(bench: Bench, cluster: Cluster) -> None:
    """Creates the keyspace `etcd`. The second node leads it, so calls to the first cost the same in every cluster."""
    run(client(bench, cluster, "balancer", "off"))
    run(client(bench, cluster, "keyspace", "create", "etcd", "--plugin", "etcd"))
    run(client(bench, cluster, "--keyspace", "etcd", "shard", "transfer-leader", "etcd.0", cluster.nodes[1].name))


def balance(bench: Bench, cluster: Cluster) -> None:
    """Deals replicas and leaders out to the nodes in turn, and turns the balancer off so that they stay there.

    A new cluster's leaders are placed by chance, and their places decide how many requests share a frame.
    """
    run(client(bench, cluster, "balancer", "off"))
    names = [node.name for node in cluster.nodes]
    for number, shard in enumerate(shards(cluster)):
        wanted = [names[(number + place) % len(names)] for place in range(REPLICAS)]
        surplus, missing = sorted(set(shard["replicas"]) - set(wanted)), sorted(set(wanted) - set(shard["replicas"]))
        for source, target in zip(surplus, missing):
            run(client(bench, cluster, "shard", "migrate", shard["shard_id"], "--from", source, "--to", target))
        run(client(bench, cluster, "shard", "transfer-leader", shard["shard_id"], wanted[0]))
    wait_until_serving(cluster)
