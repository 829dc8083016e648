#!/bin/sh
# A wrapper of rustc that links programs as static PIEs. `make dist` gives it to cargo.
#
# Usage: scripts/link-static.sh RUSTC ARGUMENT...
#
# Only the last step differs from an ordinary build, so the dependencies and RocksDB are not compiled again, as
# they would be with RUSTFLAGS or another target. docs/operate/install.md says what static linking changes.
set -eu

# Cargo sets this for programs, and not for libraries or build scripts.
[ -n "${CARGO_BIN_NAME:-}" ] || exec "$@"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cc -O2 -fPIE -c -o "$work/resolver.o" "$(dirname "$0")/../packaging/resolver.c"
# RocksDB's bindings ask for the shared libstdc++. The linker takes the archive if it finds that first.
ln -s "$(c++ -print-file-name=libstdc++.a)" "$work/"
"$@" -C target-feature=+crt-static -L "native=$work" -C "link-arg=$work/resolver.o"
