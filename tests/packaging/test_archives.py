"""The tarball, the SBOM, and the script that links static programs."""

import gzip
import json
import os
import re
import subprocess
import tarfile

from conftest import ROOT, TIME, pack
from containers import run
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

NAMES = ["raft-kv", "raft-kv-benchmark", "raft-kv-client", "raft-kv-plugin"]


def test_packing_again_gives_the_same_bytes(dist, tmp_path):
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=dist).count(": OK") == 3
    assert (pack(tmp_path, umask="077") / "SHA256SUMS").read_text() == (dist / "SHA256SUMS").read_text()


def test_the_packer_names_the_maintainer_and_the_image_and_older_packages_go(tmp_path):
    older = ["raft-kv-0.0.1-linux-amd64.tar.gz", "raft-kv-0.0.1-linux-amd64.cdx.json", "raft-kv_0.0.1_amd64.deb"]
    for name in [*older, "notes"]:
        (tmp_path / name).touch()
    maintainer, homepage, image = "R & D <kv@example.com>", "https://example.com/kv", "example.com/kv:1"
    pack(tmp_path, DIST_MAINTAINER=maintainer, DIST_HOMEPAGE=homepage, DIST_IMAGE=image)
    assert not list(tmp_path.glob("*0.0.1*")) and (tmp_path / "notes").exists()
    [deb] = tmp_path.glob("*.deb")
    fields = run("dpkg-deb", "--field", deb, "Maintainer", "Homepage").splitlines()
    assert fields == [f"Maintainer: {maintainer}", f"Homepage: {homepage}"]
    assert f"image: {image}\n" in (tmp_path / "kubernetes.yaml").read_text()


def test_the_tarball_has_stripped_programs_with_their_pages(dist, tmp_path):
    [tarball] = dist.glob("*.tar.gz")
    with tarfile.open(tarball) as archive:
        assert {(member.mtime, member.uid, member.gid) for member in archive} == {(TIME, 0, 0)}
    run("tar", "-xzf", tarball, "-C", tmp_path, "--strip-components=1")
    for name in NAMES:
        assert run(tmp_path / "bin" / name, "--version").startswith(f"{name} ")
        assert ".symtab" not in run("readelf", "--sections", tmp_path / "bin" / name)
        assert rb"\-\-help" in gzip.decompress((tmp_path / f"share/man/man1/{name}.1.gz").read_bytes())
    run("bash", "-n", tmp_path / "share/bash-completion/completions/raft-kv-client")
    assert (tmp_path / "share/raft-kv/kv.wasm").read_bytes() == (ROOT / "plugins/dist/kv.wasm").read_bytes()


def test_the_tarballs_unit_starts_the_program_below_usr_local(dist):
    unit = (dist / "image/share/doc/raft-kv/examples/raft-kv.service").read_text()
    assert "\nExecStart=/usr/local/bin/raft-kv " in unit


def test_the_sbom_is_valid_and_lists_linked_code_only(dist):
    [file] = dist.glob("*.cdx.json")
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(file.read_text()) is None
    sbom = json.loads(file.read_text())
    names = {component["name"] for component in sbom["components"]}
    assert {"RocksDB", "LZ4", "mimalloc (C)", "wasmtime", "ring", "raft-engine", "clap_mangen"} <= names
    assert not {"bindgen", "criterion", "serde_derive", "raft-lite-sim", "async-nats"} & names
    references = {component["bom-ref"] for component in sbom["components"]}
    assert {need for entry in sbom["dependencies"] for need in entry["dependsOn"]} == references
    licences = (dist / "image/share/doc/raft-kv/copyright").read_text()
    for name in names:
        assert name.startswith(("raft-kv", "raft-lite")) or f"\n{name} " in licences
    assert "Yann Collet" in licences and "The LevelDB Authors" in licences


def test_programs_with_shared_libraries_are_not_packed_as_static(tmp_path):
    for name in NAMES:
        (tmp_path / name).symlink_to("/bin/true")
    ran = subprocess.run([ROOT / "scripts/package.sh", "--static", tmp_path, tmp_path / "out"], capture_output=True)
    assert ran.returncode == 3 and b"STATIC=no" in ran.stderr


# Links libstdc++ as RocksDB's bindings do, resolves a name, and prints the files that it has mapped.
STATIC_PROGRAM = """
#[link(name = "stdc++", kind = "dylib")]
unsafe extern "C" { fn __cxa_get_globals() -> *const u8; }
fn main() {
    assert!(!unsafe { __cxa_get_globals() }.is_null());
    println!("{:?}", std::net::ToSocketAddrs::to_socket_addrs("peer:1").unwrap());
    print!("{}", std::fs::read_to_string("/proc/self/maps").unwrap());
}
"""


def test_a_static_program_resolves_names_without_loading_the_machines_libraries(tmp_path):
    (tmp_path / "main.rs").write_text(STATIC_PROGRAM)
    (tmp_path / "hosts").write_text("10.1.2.3 peer\n")
    # `compat` is a module that comes with every glibc.
    (tmp_path / "nsswitch.conf").write_text("hosts: compat files\n")
    link = [ROOT / "scripts/link-static.sh", "rustc", "--edition=2024", "main.rs"]
    run(*link, cwd=tmp_path, env=os.environ | {"CARGO_BIN_NAME": "main"})
    script = "mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && ./main"
    printed = run("unshare", "--map-root-user", "--mount", "sh", "-c", script, cwd=tmp_path)
    assert "10.1.2.3:1" in printed
    assert not re.search(r"\.so\b", printed), printed
