import os
import shutil
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from harness import PATIENCE, Cluster, Proxy, cli, reserve

from raftkv import Client, NotFound, Tls


def await_nodes(cluster):
    for endpoint in cluster.endpoints:
        with Client(endpoint, timeout=PATIENCE) as db:
            db.get("ready")


def await_shows(cluster):
    """Each node learns of a keyspace by itself."""
    for endpoint in cluster.endpoints:
        with Client(endpoint, timeout=PATIENCE) as db:
            while True:
                with suppress(NotFound):
                    db.objects("shows")["ready"].sold()
                    break


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), 3) as cluster:
        cluster.start()
        await_nodes(cluster)
        cluster.admin("keyspace create locks --plugin lock")
        cluster.admin("keyspace create jobs --plugin queue")
        shutil.copy(Path(__file__).parents[3] / "tests/fixtures/queue-0.1.2.wasm", cluster.folder)
        cluster.admin("plugin upload queue-0.1.2.wasm")
        cluster.admin("keyspace create released-jobs --plugin queue --version 0.1.2")
        shutil.copy(os.environ["RAFTKV_SEATS"], cluster.folder / "seats.wasm")
        cluster.admin("plugin upload seats.wasm")
        cluster.admin("keyspace create shows --plugin seats")
        cluster.admin("balancer off")
        await_shows(cluster)
        yield cluster


@pytest.fixture
def leader(cluster):
    """The first endpoint's node, made the leader of all shards. It is restarted if killed."""
    for shard in "shard_0", "locks.0", "shows.0":
        cluster.admin(f"shard transfer-leader {shard} node1")
    yield "node1"
    cluster.start()
    await_nodes(cluster)


@pytest.fixture(scope="session")
def secure(tmp_path_factory):
    folder = tmp_path_factory.mktemp("secure")
    for arguments in "init", "node node1 localhost", "client alice", "init --dir other":
        cli(folder, f"certs {arguments}")
    token = cli(folder, "user add shop --write orders/ --auth-file users.toml")
    (folder / "shop.token").write_text(token)
    cli(folder, "user add alice --certificate alice --write alice/ --auth-file users.toml")
    with Cluster(folder, 1) as node:
        node.start(
            "--tls-cert certs/node1.crt --tls-key certs/node1.key --tls-client-ca certs/ca.crt "
            "--auth-file users.toml"
        )
        tls = Tls(ca=folder / "certs/ca.crt")
        with Client(node.endpoints, timeout=PATIENCE, token=token, tls=tls) as db:
            db.get("orders/ready")
        yield node


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda *endpoints, **options: stack.enter_context(
            Client(endpoints, **{"timeout": PATIENCE} | options)
        )


@pytest.fixture
def db(cluster, connect):
    return connect(*cluster.endpoints)


@pytest.fixture
def proxy(cluster):
    with Proxy(cluster.endpoints[0]) as proxy:
        yield proxy
        proxy.shutdown()


@pytest.fixture
def dead():
    with ExitStack() as stack:
        yield reserve(stack)
