"""Three nodes of etcd."""

import shutil
from collections.abc import Callable

from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing
from processes import run

# etcd keeps every revision, so long runs would fill its default quota of 2 GiB.
QUOTA_BYTES = 32 << 30


def start(
    bench: Bench, client: str = "`raft-kv-benchmark --target etcd`", advertise: Callable[[int], int] = int
) -> Cluster:
    """For each node in turn, `advertise` gets the port for its peers, and gives the one that they should dial."""
    if not shutil.which("etcd"):
        raise PeerMissing("it was not on the PATH")
    cluster = Cluster(
        bench.folder("etcd"), generator=[bench.options.programs / "raft-kv-benchmark", "--target", "etcd"]
    )
    ports = {f"etcd{number}": bench.port() for number in range(3)}
    peers = {name: f"http://127.0.0.1:{advertise(port)}" for name, port in ports.items()}
    for name, peer in peers.items():
        folder, port = cluster.folder / name, bench.port()
        url = f"http://127.0.0.1:{port}"
        command = [
            *(
                "etcd",
                "--name",
                name,
                "--data-dir",
                folder,
                "--log-level",
                "error",
                "--quota-backend-bytes",
                QUOTA_BYTES,
            ),
            *("--listen-client-urls", url, "--advertise-client-urls", url),
            *("--listen-peer-urls", f"http://127.0.0.1:{ports[name]}", "--initial-advertise-peer-urls", peer),
            *("--initial-cluster", ",".join(map("=".join, peers.items()))),
        ]
        cluster.nodes.append(Node(folder, port, command))
    cluster.wait_for(
        lambda: all('"health":"true"' in cluster.get("/health", node.port) for node in cluster.nodes), "a leader"
    )
    bench.note(
        f"**etcd** {run(['etcd', '--version']).split()[2]}: three nodes, "
        f"measured with {client}. "
        "Writes are synced on a majority; gets are linearizable."
    )
    return cluster
