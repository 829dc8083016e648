#!/usr/bin/env python3
"""Lists the code that is linked into the packaged programs, as a CycloneDX 1.6 SBOM and as licence texts.

Usage: scripts/sbom.py [--static] SBOM.json LICENCES.txt

Cargo's tools know only crates. This also lists the C and C++ inside them, Rust's standard library, the console's
libraries and, with --static, the system's C and C++ libraries. Build tools, macros and test code are left out.
It fails if a component has no licence text, or if a crate with native code is missing from BUNDLED.
"""

import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass, field
from datetime import datetime, timezone
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parent.parent
PROGRAMS = ["raft-kv", "raft-kv-cli", "raft-kv-load"]
COMMON = Path("/usr/share/common-licenses")
LICENCE_FILE = re.compile(r"licen[cs]e|copying|copyright|notice|unlicense", re.IGNORECASE)


@dataclass
class Component:
    name: str
    version: str
    licence: str
    purl: str
    texts: list
    sha256: str = ""
    needs: set = field(default_factory=set)


def run(*command):
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def cargo(*arguments):
    return run(os.environ.get("CARGO", "cargo"), *arguments, "--locked")


def defined(header, *macros):
    """The values of macros in a C header."""
    text = header.read_text()
    return [re.search(rf"#define\s+{macro}\s+(\d+)", text)[1] for macro in macros]


def rocksdb(crate):
    source = crate / "rocksdb"
    version = ".".join(defined(source / "include/rocksdb/version.h", "ROCKSDB_MAJOR", "ROCKSDB_MINOR", "ROCKSDB_PATCH"))
    # It is also offered under the GPL. Its parts from LevelDB are under the BSD licence.
    texts = [source / "LICENSE.Apache", source / "LICENSE.leveldb"]
    return Component("RocksDB", version, "Apache-2.0 AND BSD-3-Clause", f"pkg:github/facebook/rocksdb@v{version}", texts)


def lz4(crate):
    source = crate / "liblz4/lib"
    version = ".".join(defined(source / "lz4.h", "LZ4_VERSION_MAJOR", "LZ4_VERSION_MINOR", "LZ4_VERSION_RELEASE"))
    return Component("LZ4", version, "BSD-2-Clause", f"pkg:github/lz4/lz4@v{version}", [source / "LICENSE"])


def mimalloc(crate):
    source = crate / "mimalloc"
    number = int(*defined(source / "include/mimalloc.h", "MI_MALLOC_VERSION"))
    version = f"{number // 10000}.{number // 100 % 100}.{number % 100}"
    return Component("mimalloc (C)", version, "MIT", f"pkg:github/microsoft/mimalloc@v{version}", [source / "LICENSE"])


# The crates that declare native code, and the project that each brings along.
BUNDLED = {
    "librocksdb-sys": rocksdb,
    "lz4-sys": lz4,
    "libmimalloc-sys": mimalloc,
    # Its C and assembly are its own, and its licence files cover them.
    "ring": None,
    # It declares a library only to keep a second version of itself out.
    "rayon-core": None,
}


def linked_crates():
    """Each (name, version) that the programs reach, and its direct dependencies."""
    # The selection of the build, so that the features are the same.
    selection = ["--workspace", "--exclude", "raft-lite-sim"]
    tree = cargo("tree", *selection, "--edges", "normal,no-proc-macro", "--prefix", "depth", "--color", "never")
    graph, path = {}, []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [(name, version)]
        graph.setdefault(path[-1], set())
        if len(path) > 1:
            graph[path[-2]].add(path[-1])
    linked, waiting = {}, [crate for crate in graph if crate[0] in PROGRAMS]
    while waiting:
        crate = waiting.pop()
        if crate not in linked:
            linked[crate] = graph[crate]
            waiting += graph[crate]
    return linked


def purl(name, version):
    return f"pkg:cargo/{name}@{quote(version)}"


def texts_of(package, packages):
    if package["source"] is None:
        return [ROOT / "LICENSE"]
    # Some crates are published without a licence file, which another crate of their repository has.
    origin = lambda crate: (crate["repository"] or crate["name"], crate["license"])
    for crate in [package, *(other for other in packages if origin(other) == origin(package))]:
        folder = Path(crate["manifest_path"]).parent
        if files := sorted(file for file in folder.iterdir() if file.is_file() and LICENCE_FILE.match(file.name)):
            return files
    # These texts come from earlier versions of their crates, or from the code that a crate wraps.
    if (kept := ROOT / f"packaging/licences/{package['name']}.txt").exists():
        return [kept]
    # The Apache licence names no holder, so any copy of it serves.
    return [COMMON / "Apache-2.0"] if "Apache-2.0" in package["license"] else []


def crates(host):
    metadata = json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", host))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    lock = (ROOT / "Cargo.lock").read_text()
    locked = re.findall(r'name = "(.+)"\nversion = "(.+)"\nsource = .+\nchecksum = "(.+)"', lock)
    checksums = {(name, version): checksum for name, version, checksum in locked}
    for crate, needs in linked_crates().items():
        package = packages[crate]
        folder = Path(package["manifest_path"]).parent
        licence = re.sub(r"\s*/\s*", " OR ", package["license"])
        needs = {purl(*need) for need in needs}
        if package["links"] and package["name"] not in BUNDLED:
            sys.exit(f"sbom: {package['name']} links native code: add it to BUNDLED in scripts/sbom.py")
        if describe := BUNDLED.get(package["name"]):
            bundled = describe(folder)
            needs.add(bundled.purl)
            yield bundled
        texts = texts_of(package, metadata["packages"])
        yield Component(*crate, licence, purl(*crate), texts, checksums.get(crate, ""), needs)


def system_library(name, package, licence, text):
    version = run("dpkg-query", "--show", "--showformat=${Version}\n", package).split()[0]
    system = re.search(r'^ID="?(\w+)', Path("/etc/os-release").read_text(), re.MULTILINE)[1]
    texts = [Path("/usr/share/doc") / package / "copyright", COMMON / text]
    return Component(name, version, licence, f"pkg:deb/{system}/{package}@{quote(version)}", texts)


def runtimes(version, rust_version, is_static):
    source = f"pkg:github/rust-lang/rust@{rust_version}"
    yield Component("Rust standard library", rust_version, "MIT OR Apache-2.0", source, [COMMON / "Apache-2.0"])
    engine = "pkg:generic/raft-kv-typescript-engine"
    notice = ROOT / "sdk/typescript/engine/NOTICE"
    yield Component("RaftKV's engine for TypeScript, with QuickJS-ng", version, "MIT AND Zlib", engine, [notice])
    if is_static:
        yield system_library("glibc", "libc6", "LGPL-2.1-or-later", "LGPL-2.1")
        yield system_library("libstdc++ and libgcc", "libstdc++6", "GPL-3.0-or-later WITH GCC-exception-3.1", "GPL-3")


def console_libraries():
    """The npm packages in the console's bundle. Its build puts all their licence texts into one file."""
    folder = ROOT / "host/console"
    for path, package in json.loads((folder / "package-lock.json").read_text())["packages"].items():
        if path and not package.get("dev"):
            name, version = path.removeprefix("node_modules/"), package["version"]
            source = f"pkg:npm/{quote(name)}@{version}"
            yield Component(name, version, package["license"], source, [folder / "dist/licences.txt"])


def sbom(components, version, direct):
    def entry(component):
        found = {"type": "library", "bom-ref": component.purl, "name": component.name, "version": component.version}
        found |= {"purl": component.purl, "licenses": [{"expression": component.licence}]}
        return found | ({"hashes": [{"alg": "SHA-256", "content": component.sha256}]} if component.sha256 else {})

    time = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), timezone.utc)
    product = {"type": "application", "bom-ref": "raftkv", "name": "RaftKV", "version": version}
    needs = [("raftkv", direct)] + [(component.purl, component.needs) for component in components]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"timestamp": time.isoformat(), "component": product},
        "components": [entry(component) for component in components],
        "dependencies": [{"ref": ref, "dependsOn": sorted(others)} for ref, others in needs],
    }


def licences(components):
    """RaftKV's licence, then each other text once, below the components that it applies to."""
    own = (ROOT / "LICENSE").read_text().strip()
    users = {}
    for component in components:
        for file in component.texts:
            text = file.read_text(errors="replace").strip()
            users.setdefault(text, []).append(f"{component.name} {component.version} ({component.licence})")
    users.pop(own)
    sections = ["\n".join(names) + "\n\n" + text for text, names in users.items()]
    introduction = own + "\n\nThe programs also contain the following components, under their own licences."
    return f"\n\n{'=' * 79}\n".join([introduction, *sections]) + "\n"


def main(arguments):
    is_static = arguments[:1] == ["--static"]
    if len(arguments) != 2 + is_static or "SOURCE_DATE_EPOCH" not in os.environ:
        sys.exit("usage: SOURCE_DATE_EPOCH=SECONDS scripts/sbom.py [--static] SBOM.json LICENCES.txt")
    rustc = dict(line.split(": ", 1) for line in run("rustc", "-vV").splitlines()[1:])
    packages = list(crates(rustc["host"]))
    version = next(package.version for package in packages if package.name in PROGRAMS)
    below = [*runtimes(version, rustc["release"], is_static), *console_libraries()]
    components = sorted([*packages, *below], key=lambda component: component.purl)
    if bare := [component.name for component in components if not component.texts]:
        sys.exit(f"sbom: no licence text was found for {', '.join(bare)}")
    programs = [component for component in components if component.name in PROGRAMS]
    document = sbom(components, version, {component.purl for component in programs + below})
    Path(arguments[-2]).write_text(json.dumps(document, indent=1) + "\n")
    Path(arguments[-1]).write_text(licences(components))


if __name__ == "__main__":
    main(sys.argv[1:])
