import shutil
import socket
import ssl
from contextlib import suppress

import pytest
from harness import PATIENCE, Cluster, Proxy, cli

import raftkv
from raftkv import Tls


@pytest.fixture(autouse=True)
def in_folder(secure, monkeypatch):
    monkeypatch.chdir(secure.folder)


def test_certificate_gives_its_users_roles(secure, connect):
    tls = Tls(ca="certs/ca.crt", cert="certs/alice.crt", key="certs/alice.key")
    db = connect(*secure.endpoints, tls=tls)
    with db.watch(prefix="alice/") as watch:
        assert db.put("alice/1", "") == watch.next()[0].version
    with pytest.raises(raftkv.PermissionDenied):
        db.put("orders/1", "")


def test_wrong_token_is_refused_and_not_shown(secure, connect):
    db = connect(*secure.endpoints, tls=Tls(ca="certs/ca.crt"), token="secret")
    with pytest.raises(raftkv.Unauthenticated) as caught:
        db.put("orders/1", "")
    assert "secret" not in repr([db, caught.value])


def test_node_of_another_ca_is_refused(secure, connect):
    with pytest.raises(raftkv.TlsError):
        connect(*secure.endpoints, tls=Tls(ca="other/ca.crt")).put("orders/1", "")


def test_a_proxys_refusal_of_the_certificate_is_no_unknown_outcome(secure: Cluster) -> None:
    strict = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    strict.load_cert_chain("certs/node1.crt", "certs/node1.key")
    strict.load_verify_locations("certs/ca.crt")
    strict.verify_mode = ssl.CERT_REQUIRED

    class Strict(Proxy):
        def finish_request(self, client: socket.socket, address: object) -> None:
            with suppress(OSError):
                strict.wrap_socket(client.dup(), server_side=True).close()
            # Unread bytes would reset the connection before the alert is read.
            with suppress(OSError):
                while client.recv(4096):
                    pass

    with (
        Strict(secure.endpoints[0]) as front,
        raftkv.Client(front.address, timeout=PATIENCE, tls=Tls(ca="certs/ca.crt")) as db,
    ):
        with pytest.raises(raftkv.TlsError):
            db.put("orders/1", "")
        front.shutdown()


def test_watch_outlasts_a_portals_certificate(secure: Cluster) -> None:
    portal = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    portal.load_cert_chain("certs/alice.crt", "certs/alice.key")
    tls = Tls(ca="certs/ca.crt", cert="certs/alice.crt", key="certs/alice.key")
    clients: list[socket.socket] = []

    class Captive(Proxy):
        """The portal takes the second and third connection."""

        def finish_request(self, client: socket.socket, address: object) -> None:
            clients.append(client)
            if len(clients) not in (2, 3):
                super().finish_request(client, address)
                return
            with suppress(OSError):
                portal.wrap_socket(client, server_side=True).close()

    with (
        Captive(secure.endpoints[0]) as front,
        raftkv.Client(front.address, timeout=PATIENCE, tls=tls) as db,
        raftkv.Client(secure.endpoints, timeout=PATIENCE, tls=tls) as writer,
    ):
        watch = db.watch(key="alice/2")
        clients[0].shutdown(socket.SHUT_RDWR)
        assert writer.put("alice/2", "") == watch.next(PATIENCE)[0].version
        assert len(clients) == 4
        front.shutdown()


def test_only_a_revoked_node_is_refused(secure, connect, tmp_path):
    shutil.copytree("certs", tmp_path / "certs")
    for name, error in ("alice", raftkv.Unauthenticated), ("node1", raftkv.TlsError):
        cli(tmp_path, f"certs revoke certs/{name}.crt")
        with pytest.raises(error):
            connect(*secure.endpoints, tls=Tls(ca=tmp_path / "certs/ca.crt")).get("k")
