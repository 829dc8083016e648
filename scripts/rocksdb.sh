#!/usr/bin/env bash
# Finds, fetches or compiles the RocksDB of Cargo.lock, and records it for cargo in .cargo/rocksdb.toml.
#
# Usage: scripts/rocksdb.sh [auto|prebuilt|source|archive]
#
#   auto       the default: keeps the recorded library while it exists; otherwise as `prebuilt`, or else as `source`
#   prebuilt   the system's library, or conda-forge's through micromamba, mamba or conda
#   source     a static library, compiled once for all clones and profiles
#   archive    compiles that library and prints its folder; records nothing
#
# Libraries are kept in $XDG_CACHE_HOME/raftkv, by default ~/.cache/raftkv. ROCKSDB_LIB_DIR names a library
# of your own, which is not checked. Exit codes: 0 done, 2 bad usage, 3 no library.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/helpers.sh

readonly RECORD=.cargo/rocksdb.toml FETCH_SECONDS=600 UNCHECKED='# Named by the user, and not checked.'
cache=$(realpath -ms -- "${XDG_CACHE_HOME:-$HOME/.cache}/raftkv")
bindings=$(sed -n '/^name = "librocksdb-sys"/{n;s/.*"\(.*\)".*/\1/p;}' Cargo.lock)
version=${bindings#*+}
# Other features of the crate need another library.
heading="# Written by scripts/rocksdb.sh for $bindings, $(grep '^rocksdb = ' Cargo.toml)"

say() { echo "rocksdb: $*" >&2; }

record() { # record FOLDER [STATIC]
    printf '%s\n' "$heading" '[env]' "ROCKSDB_LIB_DIR = '''$1'''" ${2:+'ROCKSDB_STATIC = "1"'} >"$RECORD.$$"
    mv -f "$RECORD.$$" "$RECORD"
    say "using the library in $1"
}

has_version() { [[ $1/librocksdb.so -ef $1/librocksdb.so.$version ]]; }

is_recorded() {
    [[ -f $RECORD && $(head -n 1 "$RECORD") == "$heading" ]] || return 1
    local folder
    folder=$(sed -n "s/^ROCKSDB_LIB_DIR = '''\(.*\)'''$/\1/p" "$RECORD")
    if grep -q '^ROCKSDB_STATIC' "$RECORD"; then
        [[ -f $folder/librocksdb.a ]]
    elif grep -qxF "$UNCHECKED" "$RECORD"; then
        [[ -f $folder/librocksdb.so ]]
    else
        has_version "$folder"
    fi
}

# Whether the shared library in a folder has our version, loads on this machine, and has LZ4, which stored data needs.
works() (
    has_version "$1" || exit 1
    work=$(mktemp -d "$cache/probe.XXXXXX") || exit 1
    trap 'rm -rf "$work"' EXIT
    if ! cc -o "$work/probe" scripts/rocksdb-probe.c -L "$1" -Wl,-rpath,"$1" -lrocksdb || ! "$work/probe" "$work/db"; then
        say "the library in $1 does not work here"
        exit 1
    fi
)

use_prebuilt() {
    local prefix=$cache/rocksdb-$version-$HOSTTYPE folder tool
    for folder in "$(pkg-config --variable=libdir rocksdb 2>/dev/null)" \
        "$(dirname "$(cc -print-file-name=librocksdb.so)")" /usr/local/lib "$prefix/lib"; do
        if works "$folder"; then
            record "$folder"
            return
        fi
    done
    # Programs of other clones may load it, and the probe can fail for reasons of its own.
    if has_version "$prefix/lib"; then
        say "to fetch it again, delete $prefix"
        return 1
    fi
    for tool in micromamba mamba conda; do
        has "$tool" || continue
        say "fetching RocksDB $version from conda-forge with $tool"
        rm -rf -- "$prefix"
        # The other variant would bring a second allocator, jemalloc.
        if timeout --foreground "$FETCH_SECONDS" "$tool" create --yes --quiet --prefix "$prefix" \
            --override-channels --channel conda-forge "rocksdb=$version=*default" >&2 9>&- && works "$prefix/lib"; then
            record "$prefix/lib"
            return
        fi
        say "$tool could not provide it"
    done
    return 1
}

# Prints the folder of librocksdb.a. Cargo also reports a build script that it did not have to run.
compile() {
    local folder
    say "compiling RocksDB $version from source; the first time on a machine, this takes several minutes"
    # For CRC32C in hardware. Plugins are compiled for SSE 4.2 anyway.
    [[ $HOSTTYPE != x86_64 ]] || local -x CXXFLAGS="-msse4.2 ${CXXFLAGS:-}"
    # shellcheck disable=SC2086 # the flags are words
    folder=$(PATH=$PWD/scripts/unity:$PATH ROCKSDB_COMPILE=1 "${CARGO:-cargo}" check --release ${CARGO_FLAGS:-} \
        --package librocksdb-sys --target-dir "$cache/rocksdb-source" --message-format json-render-diagnostics 9>&- |
        sed -n '/"reason":"build-script-executed"/s/.*"package_id":"[^"]*librocksdb-sys@.*"out_dir":"\([^"]*\)".*/\1/p')
    [[ -f $folder/librocksdb.a ]] || quit 3 "RocksDB did not compile; see the errors above"
    echo "$folder"
}

mode=${1:-auto}
case $mode in
    auto | prebuilt | source | archive) ;;
    *) quit 2 "ROCKSDB is '$mode'; it has to be auto, prebuilt or source" ;;
esac
if [[ $mode != archive && -n ${ROCKSDB_LIB_DIR:-} ]]; then
    [[ $mode == auto ]] || quit 2 "ROCKSDB=$mode and ROCKSDB_LIB_DIR exclude each other; unset one"
    [[ $ROCKSDB_LIB_DIR == /* && (-f $ROCKSDB_LIB_DIR/librocksdb.so || -f $ROCKSDB_LIB_DIR/librocksdb.a) ]] ||
        quit 2 "ROCKSDB_LIB_DIR is '$ROCKSDB_LIB_DIR'; it has to be the absolute path of a folder with librocksdb.so or .a"
    [[ -f $ROCKSDB_LIB_DIR/librocksdb.so ]] || ROCKSDB_STATIC=1
    record "$ROCKSDB_LIB_DIR" "${ROCKSDB_STATIC+static}"
    echo "$UNCHECKED" >>"$RECORD"
    exit
fi
if [[ $mode == auto ]] && is_recorded; then exit; fi

{ mkdir -p "$cache" && exec 9>"$cache/rocksdb.lock"; } || quit 3 "cannot write to $cache; set XDG_CACHE_HOME to another folder"
flock --nonblock 9 || { say "waiting for another build that is getting RocksDB" && flock 9; }

if [[ $mode == auto || $mode == prebuilt ]]; then
    if use_prebuilt; then exit; fi
    missing="found no prebuilt RocksDB $version; with micromamba, mamba or conda on the PATH it comes from conda-forge"
    [[ $mode == auto ]] || quit 3 "$missing"
    say "$missing"
fi
folder=$(compile)
if [[ $mode == archive ]]; then echo "$folder"; else record "$folder" static; fi
