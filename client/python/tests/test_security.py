import shutil

import pytest
from harness import cli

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


def test_only_a_revoked_node_is_refused(secure, connect, tmp_path):
    shutil.copytree("certs", tmp_path / "certs")
    for name, error in ("alice", raftkv.Unauthenticated), ("node1", raftkv.TlsError):
        cli(tmp_path, f"certs revoke certs/{name}.crt")
        with pytest.raises(error):
            connect(*secure.endpoints, tls=Tls(ca=tmp_path / "certs/ca.crt")).get("k")
