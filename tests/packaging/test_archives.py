"""The archives and their use without a checkout, the SBOM, and the script that links static programs."""

import gzip
import json
import os
import platform
import re
import subprocess
import tarfile
from pathlib import Path

from conftest import ROOT, TIME, documented, pack
from containers import Container, Network, run, wait_for
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

NAMES = ["raft-kv", "raft-kv-benchmark", "raft-kv-client", "raft-kv-plugin"]


def test_packing_again_gives_the_same_bytes(dist, tmp_path):
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=dist).count(": OK") == 8
    assert (pack(tmp_path, umask="077") / "SHA256SUMS").read_text() == (dist / "SHA256SUMS").read_text()


def test_the_packer_names_the_maintainer_and_the_image_and_older_packages_go(tmp_path):
    older = ["raft-kv-0.0.1-linux-amd64.tar.gz", "raft-kv-0.0.1-linux-amd64.cdx.json", "raft-kv_0.0.1_amd64.deb"]
    older += ["npm/raft-kv-0.0.1-linux-x64.tgz", "npm/raftkv-0.0.1.tgz", "helm/raft-kv-0.0.1.tgz"]
    older += ["python/raft_kv-0.0.1-py3-none-linux_x86_64.whl", "python/raftkv-0.0.1-py3-none-any.whl"]
    older += ["python/raft_kv_programs-0.0.1-py3-none-linux_x86_64.whl"]
    for name in [*older, "notes"]:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    maintainer, homepage, image = "R & D <kv@example.com>", "https://example.com/kv", "example.com/kv:1"
    pack(tmp_path, DIST_MAINTAINER=maintainer, DIST_HOMEPAGE=homepage, DIST_IMAGE=image, DIST_CLIENTS="no")
    assert not list(tmp_path.rglob("*0.0.1*")) and (tmp_path / "notes").exists()
    [deb] = tmp_path.glob("*.deb")
    fields = run("dpkg-deb", "--field", deb, "Maintainer", "Homepage").splitlines()
    assert fields == [f"Maintainer: {maintainer}", f"Homepage: {homepage}"]
    assert f"image: {image}\n" in (tmp_path / "kubernetes.yaml").read_text()
    assert f"image: {image}\n" in run("tar", "-xzOf", *tmp_path.glob("helm/*"), "raft-kv/values.yaml")
    assert not list(tmp_path.glob("*/raftkv-*"))


def test_only_a_wheel_of_static_programs_is_for_other_linux_systems(dist: Path, tmp_path: Path) -> None:
    systems = [f"{name}_{platform.machine()}" for name in ["linux", "manylinux_2_17", "musllinux_1_1", "macosx_11_0"]]
    for name, flags, expected in [("shared", [], systems[:1]), ("static", ["--static"], systems[1:3])]:
        packer = [ROOT / "scripts/package_programs.py", *flags, "1.2.3", "0", dist / "image", tmp_path / name]
        run(*packer, env=os.environ | {"DIST_FAST": "1"})
        install = ["pip", "install", "--dry-run", "--no-index", "--no-deps", "--target", tmp_path / "target"]
        install += tmp_path.glob(f"{name}/python/*.whl")
        accepted = [system for system in systems if subprocess.run([*install, "--platform", system]).returncode == 0]
        assert accepted == expected


def test_no_two_packages_have_names_that_a_registry_takes_for_the_same(tmp_path: Path) -> None:
    notices = ["share/doc/raft-kv/copyright", "share/doc/raft-kv/sbom.cdx.json"]
    for path in [*(f"bin/{name}" for name in NAMES), *notices]:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).touch()
    for cpu in ["x86_64", "aarch64"]:
        script = f"import platform, package_programs; platform.machine = lambda: '{cpu}'; package_programs.main()"
        run("python3", "-Bc", script, "1.2.3", "0", tmp_path, tmp_path, cwd=ROOT / "scripts")
    in_npm = [json.loads(run("tar", "-xzOf", file, "package/package.json"))["name"] for file in tmp_path.glob("npm/*")]
    # PyPI holds a wheel for each platform under one name.
    [in_pypi] = {file.name.split("-")[0] for file in tmp_path.glob("python/*")}
    assert len({re.sub("[-_.]", "", name) for name in ["raftkv", *in_npm, in_pypi]}) == 4


def test_the_workflows_are_valid() -> None:
    run("check-jsonschema", "--builtin-schema", "vendor.github-workflows", *ROOT.glob(".github/workflows/*.yml"))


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
    for name in ["alerts.yml", "grafana-dashboard.json"]:
        packed = tmp_path / "share/raft-kv/monitoring" / name
        assert packed.read_bytes() == (ROOT / "packaging/monitoring" / name).read_bytes()
    run("diff", "--recursive", tmp_path / "share/raft-kv/proto", ROOT / "proto/proto")
    for language, source in [("python", "src/raftkv/__init__.py"), ("typescript", "src/index.ts")]:
        with tarfile.open(tmp_path / f"share/raft-kv/raftkv-{language}.tar.gz") as archive:
            assert f"raftkv-{language}/{source}" in archive.getnames()


def without_checkout(prefix: Path, folder: Path, script: str) -> str:
    """Runs a script with the programs below `prefix`, while an empty folder covers the checkout."""
    environment = os.environ | {"PATH": f"{prefix}/bin:{os.environ['PATH']}"}
    environment.pop("CARGO_TARGET_DIR", None)
    shell = ["sh", "-ec", f'mount -t tmpfs none "$1"\n{script}', "sh", ROOT]
    return run("unshare", "--map-root-user", "--mount", *shell, cwd=folder, env=environment)


def test_a_plugin_is_made_and_served_without_the_checkout(dist: Path, network: Network, tmp_path: Path) -> None:
    tarball, debian, project = tmp_path / "local", tmp_path / "debian/usr", tmp_path / "moved/project"
    tarball.mkdir()
    run("tar", "-xzf", *dist.glob("*.tar.gz"), "-C", tarball, "--strip-components=1")
    run("dpkg-deb", "--extract", *dist.glob("*.deb"), debian.parent)
    without_checkout(tarball, tmp_path, "raft-kv-plugin new visits; mkdir moved; mv visits moved/project")
    without_checkout(debian, tmp_path, "raft-kv-plugin new visits")
    run("diff", "--recursive", tmp_path / "visits", project)
    run("diff", "--recursive", ROOT / "sdk/c", project / "sdk/c")

    # Both use one project, because each project may have to compile the standard library.
    for prefix in [tarball, debian]:
        assert "1 passed" in without_checkout(prefix, project, "cargo test")
        without_checkout(prefix, project, "raft-kv-plugin build")
        (prefix / "data").mkdir()
        mounts = {"/usr": (prefix, False), "/project": (project, False), "/data": (prefix / "data", True)}
        machine = Container(network, mounts, {}, user=1000)
        machine.start("raft-kv", "--data-dir=/data", "--plugin=/project/target/visits.wasm")
        wait_for("the node", lambda: machine.succeeds("raft-kv-client", "object", "call", "home", "total"))
        assert machine.run("raft-kv-client", "object", "call", "home", "add", "amount=2") == "2\n"
        machine.run("raft-kv-plugin", "deploy", "/project/target/visits.wasm")
        assert machine.run("raft-kv-client", "--keyspace=visits", "object", "call", "home", "add", "amount=3") == "3\n"
        without_checkout(prefix, project, "rm target/visits.wasm\n" + documented("in the project's folder"))


def test_the_tarballs_unit_starts_the_program_below_usr_local(dist):
    unit = (dist / "image/share/doc/raft-kv/examples/raft-kv.service").read_text()
    assert "\nExecStart=/usr/local/bin/raft-kv " in unit


def test_the_sbom_is_valid_and_lists_linked_code_only(dist):
    [file] = dist.glob("*.cdx.json")
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(file.read_text()) is None
    sbom = json.loads(file.read_text())
    names = {component["name"] for component in sbom["components"]}
    assert {"RocksDB", "LZ4", "mimalloc (C)", "wasmtime", "ring", "raft-engine", "clap_mangen"} <= names
    assert {"preact", "uplot"} <= names and not {"esbuild", "playwright-core"} & names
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


def test_programs_that_load_libraries_from_a_private_folder_are_not_packed(tmp_path: Path) -> None:
    for name in NAMES:
        (tmp_path / name).symlink_to("program")
    for tags in ["--enable-new-dtags", "--disable-new-dtags"]:
        run("cc", "-xc", "-", f"-Wl,{tags},-rpath,{tmp_path}/lib", "-o", tmp_path / "program", input="int main() {}")
        ran = subprocess.run([ROOT / "scripts/package.sh", tmp_path, tmp_path / "out"], capture_output=True, text=True)
        assert ran.returncode == 3 and f"raft-kv ({tmp_path}/lib)" in ran.stderr and "make dist" in ran.stderr
        assert not (tmp_path / "out").exists()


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
