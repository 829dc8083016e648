#!/bin/sh
# Checks that docs/examples/add-operation.patch still applies, that it touches at most six files in all,
# and that its files are those in the table of docs/development.md.
set -eu
cd "$(dirname "$0")/.."

patch=docs/examples/add-operation.patch

fail() {
    echo "$patch: $1" >&2
    exit 1
}

git apply --check "$patch" || fail "it no longer applies: apply it with --3way, and write it again"
touched=$(git apply --numstat "$patch" | cut -f3 | sort)
# shellcheck disable=SC2016 # The backquotes are Markdown's.
listed=$(sed -n '/^## Adding an admin operation/,/^## /s/^|[^|]*| `\([^`]*\)`.*/\1/p' docs/development.md | sort)
[ "$touched" = "$listed" ] || fail "its files are not those that docs/development.md lists"
[ "$(echo "$touched" | wc -l)" -le 6 ] || fail "it touches more than six files"
