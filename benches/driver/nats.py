"""Three servers of NATS with JetStream. The load generator creates the key-value bucket."""

import json
import re
import shutil

from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing
from processes import run


def start(bench: Bench) -> Cluster:
    generator = bench.options.programs / "raft-kv-benchmark-nats"
    if not shutil.which("nats-server"):
        raise PeerMissing("nats-server was not on the PATH")
    if not generator.exists():
        raise PeerMissing("its load generator was not built")
    version = run(["nats-server", "--version"]).rpartition(" v")[2].strip()
    syncs = [int(part) for part in re.findall(r"[0-9]+", version)] >= [2, 10]
    cluster = Cluster(bench.folder("nats"), generator=[generator, "--target", "nats"], forks=True)
    routes, monitors = [bench.port() for _ in range(3)], [bench.port() for _ in range(3)]
    for number, (route, monitor) in enumerate(zip(routes, monitors)):
        folder, port = cluster.folder / f"nats{number}", bench.port()
        others = [f"nats://127.0.0.1:{other}" for other in routes if other != route]
        config = {
            "server_name": folder.name,
            "listen": f"127.0.0.1:{port}",
            "http": f"127.0.0.1:{monitor}",
            "jetstream": {"store_dir": str(folder), **({"sync_interval": "always"} if syncs else {})},
            "cluster": {"name": "compare", "listen": f"127.0.0.1:{route}", "routes": others},
        }
        file = folder.with_suffix(".conf")
        file.write_text(json.dumps(config, indent=1, ensure_ascii=False))
        cluster.nodes.append(Node(folder, port, ["nats-server", "--config", file]))
    cluster.wait_for(lambda: all(cluster.get("/healthz", monitor) for monitor in monitors), "JetStream's meta leader")
    writes = (
        "Each write is synced (`sync_interval: always`, which is not the default)."
        if syncs
        else "**Writes are acknowledged before they are synced**: `sync_interval: always` requires version 2.10."
    )
    bench.note(
        f"**NATS** {version}: three servers with a JetStream key-value bucket (file storage, three replicas, "
        "history 1), "
        f"measured with `raft-kv-benchmark --target nats`. {writes} Gets are answered by the stream's leader, "
        "which does not "
        "confirm its leadership, so they are **not linearizable**. The client's default, "
        "direct gets from any replica, is "
        "cheaper but may return stale values, and was not measured."
    )
    return cluster
