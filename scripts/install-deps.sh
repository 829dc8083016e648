#!/bin/sh
# Installs what building RaftKV needs and this machine lacks; nothing if nothing is missing.
#
# Usage: scripts/install-deps.sh [run|build|test|lint|plugins|node|browser|compare|profile|dist|helm|manual|tools|shell-lint|python-lint]     (default build)
#
#   run      what the programs need: a C++ compiler and make for RocksDB, libclang for the bindings to it, git in
#            a clone, and curl for the README's examples
#   build    what any cargo command needs: that, and protoc for the tests' client of etcd
#   test     that, cargo-nextest, git and xz
#   lint     what `build` installs, and cargo-deny
#   plugins  a compiler for wasm32-unknown-unknown; `has-plugins` only tells by its exit code whether there is one
#   node     nothing; it fails without Node.js 26 and npm, as do `dist` and `tools`
#   browser  Chromium, unless CHROMIUM names one
#   compare  what `run` installs, etcd's server, wrk and Python
#   profile  what `run` installs, perf, Python and Perl; and flamegraph.pl, in the same folder as the tools below
#   dist     what `run` installs, Python, git, Debian's tools for packages, and Node.js unless DIST_CLIENTS=no
#   helm, manual    Helm; mdBook and Python. Helm and mdBook go into the same folder as the tools below
#   tools    what `make test-tools` needs: Python, Node.js, curl, xz, ip and systemd's programs; and, in the
#            folder tools/ of cargo's target directory, Prometheus, etcd, nginx, HAProxy, age, SeaweedFS, grpcurl
#            and the packages pinned in scripts/tools/
#   shell-lint, python-lint    ShellCheck; ruff and mypy in that folder
#
# It calls apt-get, with sudo unless run by root, `cargo install`, pip and npm. It never touches the Rust
# toolchain. Exit codes: 0 all there, 2 bad usage, 3 something is missing that it cannot install.
set -eu

cd "$(dirname "$0")/.."
purpose=${1:-build}
cargo_deny_version=0.20.2
nextest_version=0.9.132
seaweedfs_version=4.18
grpcurl_version=1.9
mdbook_version=0.5
ruff_version=0.17.8
mypy_version=2.5.0
tools=${CARGO_TARGET_DIR:-target}/tools

say() { echo "install-deps: $*" >&2; }
has() { command -v "$1" >/dev/null 2>&1; }
is_at_least() { printf '%s\n' "$1" "$2" | sort -C -V; } # is_at_least WANTED FOUND

# Packages to install, and why.
packages=
need() { # need REASON PACKAGE...
    say "$1: needs $(shift; echo "$*")"
    shift
    packages="$packages $*"
}

check_linux() {
    system=$(uname -s)
    [ "$system" = Linux ] ||
        give_up "RaftKV's node requires Linux, and this is $system: use a container or a virtual machine"
}

check_cargo() {
    if ! has cargo; then
        say "there is no cargo on the PATH. Install Rust with rustup and run this again:"
        say "    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh"
        say "    . \"\$HOME/.cargo/env\""
        exit 3
    fi
    wanted=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' host/Cargo.toml)
    found=$(rustc --version | cut -d ' ' -f 2)
    if ! is_at_least "$wanted" "${found%%-*}"; then
        say "rustc is $found, RaftKV needs $wanted or later: rustup update stable"
        exit 3
    fi
}

has_libclang() {
    [ -z "${LIBCLANG_PATH:-}" ] || return 0
    # The library alone will not do: its own headers (stddef.h …) are in a package of their own.
    for library in /usr/lib/llvm*/lib/libclang*.so* /usr/lib/*/libclang*.so* /usr/lib64/libclang*.so* \
        /usr/local/lib/libclang*.so*; do
        case $library in *libclang-cpp*) continue ;; esac
        [ -e "$library" ] || continue
        for header in /usr/lib*/llvm*/lib/clang/*/include/stddef.h /usr/lib*/clang/*/include/stddef.h \
            /usr/local/lib/clang/*/include/stddef.h; do
            [ ! -e "$header" ] || return 0
        done
    done
    return 1
}

# The compiler's own messages, which it finds beside itself, are in a package of their own.
has_protoc() { "${PROTOC:-protoc}" --descriptor_set_out=/dev/null google/protobuf/descriptor.proto 2>/dev/null; }

check_run() {
    has c++ && has cc && has make || need "RocksDB is C++" build-essential
    has_libclang || need "the bindings to RocksDB are made by bindgen, with libclang" clang libclang-dev
    has git || [ ! -e .git ] || need "the programs' version names the commit" git
    has curl || need "the documentation's examples use curl" curl
}

check_build() {
    check_run
    has_protoc || need "the tests' client of etcd is made by protoc" protobuf-compiler libprotobuf-dev
}

# Before the long build. A protoc that comes first on the PATH hides the one that was installed.
check_protoc_works() {
    has_protoc || give_up "${PROTOC:-$(command -v protoc || echo protoc)} is missing, or does not find \
google/protobuf/descriptor.proto: install protoc with its include files, or set PROTOC to such a one"
}

check_test() {
    has xz || need "recorded data folders are compressed" xz-utils
    has git || need "some tests make repositories" git
}

check_compare() {
    has etcd || need "the comparison is with etcd" etcd-server
    has wrk || need "objects are called by wrk" wrk
    has python3 || need "the table of figures is made in Python" python3
}

check_profile() {
    # Only Debian has this package; elsewhere benches/scripts/profile.sh says what to install.
    has perf || ! grep -qsx ID=debian /etc/os-release || need "perf takes the samples" linux-perf
    has python3 || need "the report is made in Python" python3
    has inferno-flamegraph || perl -Mopen -e 1 2>/dev/null || need "flamegraph.pl draws the flame graphs" perl
}

check_dist() {
    has python3 || need "the SBOM is made in Python" python3
    has git || need "packed files get the time of the last commit" git
    has dpkg-shlibdeps || need "the Debian package is made by dpkg's tools" dpkg-dev
}

# Debian's and Ubuntu's packages are too old.
check_node() {
    if ! has node; then
        problem="there is no node on the PATH"
    elif ! is_at_least v26 "$(node --version)"; then
        problem="$(command -v node) is $(node --version)"
    elif ! has npm; then
        problem="there is no npm on the PATH"
    else
        return 0
    fi
    say "the console, a client and some plugins require Node.js 26 or later, and npm, but $problem"
    give_up "install them from https://nodejs.org/en/download, and put them first on the PATH${1:-}"
}

check_clients() {
    [ "${DIST_CLIENTS:-}" != no ] || return 0
    check_node ', or set DIST_CLIENTS=no'
    python3 -c 'import ensurepip, venv' 2>/dev/null || need "pip installs the builder of the client's wheel" python3-venv
}

check_tools() {
    check_dist
    has systemd-analyze || need "the Debian package's unit is checked by systemd's programs" systemd
    python3 -c 'import ensurepip, venv' 2>/dev/null || need "some test clients are in Python" python3-venv
    check_node
    has curl || need "the documentation's examples use it" curl
    has xz || need "recorded modules are compressed" xz-utils
    has clang && has wasm-ld || need "tests build plugins in C" clang lld
    has openssl || need "tests make certificates with it" openssl
    has ip || [ -x /usr/sbin/ip ] || need "tests create network namespaces" iproute2
}

check_lint() {
    for component in rustfmt clippy; do
        tool=cargo-${component#rust}
        if ! has "$tool" || ! "$tool" --version >/dev/null 2>&1; then
            say "the toolchain lacks $component: rustup component add $component"
            exit 3
        fi
    done
}

has_rustup_wasm() {
    has rustc && [ -d "$(rustc --print sysroot)/lib/rustlib/wasm32-unknown-unknown" ]
}

has_wasm_compiler() {
    has_rustup_wasm && return
    # Debian's own compiler, beside rustup's: it brings the source of the standard library.
    [ -x /usr/bin/rustc ] && [ -x /usr/bin/cargo ] && has wasm-ld &&
        [ -f "$(/usr/bin/rustc --print sysroot)/lib/rustlib/src/rust/library/Cargo.toml" ]
}

check_plugins() {
    has_wasm_compiler || need "plugins are compiled to WebAssembly" rustc-web cargo-web rust-web-src lld
}

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

install_packages() {
    if ! has apt-get; then
        say "this system has no apt-get. Install what corresponds to these Debian packages:"
        say "   $packages"
        [ "$purpose" != plugins ] || say "or: rustup target add wasm32-unknown-unknown"
        # libclang may be where this script does not look; bindgen says so if it is not.
        case $packages in *build-essential* | *rustc-web*) exit 3 ;; esac
        return
    fi
    if [ "$(id -u)" -ne 0 ] && ! has sudo; then
        say "installing needs root, and there is no sudo. As root:"
        say "    apt-get update && apt-get install -y$packages"
        exit 3
    fi
    say "installing$packages with apt-get, a minute or two"
    as_root apt-get update -qq || say "apt-get update failed; going on with the lists that are there"
    # shellcheck disable=SC2086 # the packages are words
    # etcd is started when it is needed, and not by its package.
    as_root env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get -o DPkg::Lock::Timeout=300 \
        -o Dpkg::Use-Pty=0 install -qq -y --no-install-recommends $packages >/dev/null || {
        say "apt-get could not install$packages"
        [ "$purpose" != plugins ] || say "another way: rustup target add wasm32-unknown-unknown"
        exit 3
    }
}

# Unoptimised: a tool's own profile would take far longer to compile than it saves in a run.
install_crate() { # install_crate NAME VERSION [OPTION...]
    crate=$1 version=$2
    shift 2
    say "installing $crate $version into $tools/bin, some minutes"
    env -u CARGO_TARGET_DIR CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off \
        CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 CARGO_PROFILE_RELEASE_DEBUG=false \
        cargo install --quiet --locked --version "$version" --root "$tools" "$@" "$crate" >&2 ||
        give_up "cargo could not install $crate $version"
}

install_cargo_tool() { # install_cargo_tool NAME CONDA-VERSIONS CRATE-VERSION [OPTION...]
    mkdir -p "$tools/bin"
    rm -f "$tools/bin/$1"
    if has micromamba && say "fetching $1 from conda-forge" &&
        micromamba create --yes --quiet --prefix "$(realpath "$tools")/$1" --override-channels --channel conda-forge "$1$2" >&2; then
        ln -s "../$1/bin/$1" "$tools/bin/"
    else
        crate=$1
        shift 2
        install_crate "$crate" "$@"
    fi
}

install_cargo_deny() {
    PATH=$PATH:$tools/bin cargo deny --version >/dev/null 2>&1 ||
        install_cargo_tool cargo-deny '>=0.19,<0.21' "$cargo_deny_version"
}

install_nextest() {
    found=$(PATH=$tools/bin:$PATH cargo-nextest --version 2>/dev/null | sed -n '1s/^[^ ]* \([^ ]*\).*/\1/p')
    # Its command to update itself would compile a TLS library in C.
    is_at_least "$nextest_version" "$found" || install_cargo_tool cargo-nextest ">=$nextest_version" "$nextest_version" \
        --no-default-features --features default-no-update
}

give_up() { say "$*"; exit 3; }

# The package is unpacked and not installed, because installing it would start a service.
install_program() { # install_program PROGRAM PACKAGE
    if has "$1" || [ -x "$tools/bin/$1" ]; then return; fi
    has apt-get || give_up "this system has no apt-get: put $1 on the PATH"
    say "unpacking $1 into $tools/bin"
    unpack "$2" 'usr/bin/*' 2>/dev/null || unpack "$2" 'usr/bin/*' update ||
        give_up "apt-get could not download $2"
}

# These would start services too. HAProxy's libraries start none, and are installed.
install_proxies() {
    for program in nginx haproxy; do
        if has "$program" || [ -x "/usr/sbin/$program" ] || [ -x "$tools/bin/$program" ]; then continue; fi
        has apt-get || give_up "this system has no apt-get: put nginx and haproxy on the PATH"
        say "unpacking $program into $tools/bin"
        unpack "$program" "usr/sbin/$program" 2>/dev/null || unpack "$program" "usr/sbin/$program" update ||
            give_up "apt-get could not download $program"
    done
    if [ ! -x "$tools/bin/haproxy" ] || "$tools/bin/haproxy" -v >/dev/null 2>&1; then return; fi
    packages=
    for library in $(apt-cache depends haproxy | sed -n 's/^ *Depends: \(lib.*\)/\1/p'); do
        # Naming one that is installed would upgrade it.
        dpkg -s "$library" 2>/dev/null | grep -q '^Status: .* installed' || need "HAProxy links it" "$library"
    done
    [ -n "$packages" ] || give_up "$tools/bin/haproxy lacks libraries: run apt-get update, and this again"
    install_packages
}

# Debian has flamegraph.pl only as a part of a profiler for Perl.
install_flamegraph() {
    if has inferno-flamegraph || has flamegraph.pl || [ -x "$tools/bin/flamegraph.pl" ]; then return; fi
    has apt-get || give_up "this system has no apt-get: cargo install inferno"
    say "unpacking flamegraph.pl into $tools/bin"
    set -- libdevel-nytprof-perl usr/share/perl5/Devel/NYTProf/flamegraph.pl
    unpack "$@" 2>/dev/null || unpack "$@" update || give_up "apt-get could not download $1: cargo install inferno"
}

# Unpacks a package's programs. Before Debian 13, promtool is a part of the package prometheus.
# With `update` it first fetches package lists of its own, which requires no root.
unpack() ( # unpack PACKAGE PATTERN [update]
    package=$1 pattern=$2 update=${3:-}
    rm -rf "$tools/package" && mkdir -p "$tools/package/lists/partial" "$tools/bin" &&
        cd "$tools/package" || exit 1
    set -- -qq -o APT::Sandbox::User="$(id -un)"
    if [ -n "$update" ]; then
        set -- "$@" -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD"
        apt-get "$@" update || say "apt-get update failed; going on with the lists that it fetched"
    fi
    # shellcheck disable=SC2086 # the pattern is to be expanded
    apt-get "$@" download "$package" && dpkg-deb -x ./*.deb . &&
        mv $pattern ../bin/ && cd .. && rm -rf package
)

# A copy of the pinned list marks a finished installation, here and for npm.
install_python_packages() {
    pinned=scripts/tools/requirements.txt
    if cmp -s $pinned "$tools/venv/installed" && "$tools/venv/bin/python3" -c 'import grpc'; then return; fi
    say "installing the packages of $pinned into $tools/venv"
    python3 -m venv --clear "$tools/venv" && "$tools/venv/bin/pip" install -q -r $pinned >&2 ||
        give_up "pip could not install the packages of $pinned"
    cp $pinned "$tools/venv/installed"
}

install_node_packages() {
    pinned=scripts/tools/package-lock.json
    if cmp -s $pinned "$tools/node_modules/.installed"; then return; fi
    say "installing the packages of $pinned into $tools/node_modules"
    cp scripts/tools/package.json $pinned "$tools/"
    (cd "$tools" && npm ci --ignore-scripts --no-audit --no-fund >&2) ||
        give_up "npm could not install the packages of $pinned"
    cp $pinned "$tools/node_modules/.installed"
}

install_python_linters() {
    [ -x "$tools/linters/bin/pip" ] || python3 -m venv "$tools/linters"
    "$tools/linters/bin/pip" install -q "ruff==$ruff_version" "mypy==$mypy_version" \
        --constraint scripts/tools/requirements.txt pytest griffelib 'types-PyYAML==6.*' >&2 ||
        give_up "pip could not install ruff and mypy"
}

# For programs that Debian lacks. Only the tests that FILTER names fail without one.
install_from_conda() { # install_from_conda PROGRAM PACKAGE VERSION FILTER
    if has "$1" || [ -x "$tools/bin/$1" ]; then return; fi
    if ! has micromamba; then
        say "some tests need $2: put $1 or micromamba on the PATH, or use TESTS='--skip $4'"
        return
    fi
    say "fetching $2 from conda-forge"
    micromamba create --yes --quiet --prefix "$(realpath "$tools")/$2" --override-channels --channel conda-forge \
        "$2=$3" >&2 || { say "micromamba could not install $2: TESTS='--skip $4' leaves out its tests"; return; }
    mkdir -p "$tools/bin"
    ln -sf "../$2/bin/$1" "$tools/bin/"
}

install_helm() {
    if has helm || [ -x "$tools/bin/helm" ]; then return; fi
    has micromamba || give_up "the chart needs helm or micromamba on the PATH; CHART=no leaves it out of make test-tools"
    say "fetching Helm from conda-forge"
    mkdir -p "$tools/bin"
    micromamba create --yes --quiet --prefix "$(realpath "$tools")/helm" --override-channels --channel conda-forge \
        'kubernetes-helm>=3.14,<5' >&2 || give_up "micromamba could not install Helm: put helm on the PATH"
    ln -sf ../helm/bin/helm "$tools/bin/"
}

install_mdbook() {
    found=$(PATH=$tools/bin:$PATH mdbook --version 2>/dev/null) || true
    [ "${found%.*}" = "mdbook v$mdbook_version" ] || install_cargo_tool mdbook "=$mdbook_version" "~$mdbook_version"
}

install_tools() {
    mkdir -p "$tools"
    install_program prometheus prometheus
    install_program promtool promtool
    install_program etcd etcd-server
    install_program etcdctl etcd-client
    install_program age age
    install_from_conda weed seaweedfs "$seaweedfs_version" s3::
    install_from_conda grpcurl grpcurl "$grpcurl_version" grpcurl
    install_proxies
    install_python_packages
    install_node_packages
}

case $purpose in plugins | *-lint) ;; *) check_linux ;; esac
case $purpose in
    run) check_cargo; check_run ;;
    test) check_cargo; check_build; check_test ;;
    has-plugins) has_wasm_compiler; exit ;;
    build) check_cargo; check_build ;;
    lint) check_cargo; check_build; check_lint ;;
    plugins) check_plugins ;;
    node) check_node ;;
    browser) has "${CHROMIUM:-/usr/bin/chromium}" || need "pages are tested in a browser" chromium fonts-dejavu-core ;;
    compare) check_cargo; check_run; check_compare ;;
    profile) check_cargo; check_run; check_profile ;;
    dist) check_cargo; check_run; check_dist; check_clients ;;
    helm) install_helm ;;
    manual) has python3 || need "the manual's links are checked in Python" python3 ;;
    tools) check_tools ;;
    shell-lint) has shellcheck || need "shell scripts are linted" shellcheck ;;
    python-lint) python3 -c 'import ensurepip, venv' 2>/dev/null || need "pip installs ruff and mypy" python3-venv ;;
    *) echo "usage: scripts/install-deps.sh [run|build|test|lint|plugins|node|browser|compare|profile|dist|helm|manual|tools|shell-lint|python-lint]" >&2; exit 2 ;;
esac
[ -z "$packages" ] || install_packages
case $purpose in build | test | lint) check_protoc_works ;; esac
[ "$purpose" != test ] || install_nextest
[ "$purpose" != lint ] || install_cargo_deny
[ "$purpose" != profile ] || install_flamegraph
[ "$purpose" != tools ] || install_tools
[ "$purpose" != manual ] || install_mdbook
[ "$purpose" != python-lint ] || install_python_linters
