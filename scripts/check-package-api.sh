#!/usr/bin/env bash
# Fails if the Python client, the TypeScript client or the TypeScript SDK would break a program written for a release.
#
# Usage: scripts/check-package-api.sh COMMIT   compares the working tree with that release
#        scripts/check-package-api.sh --test   tests the check itself
#
# Requires `scripts/install-deps.sh tools`. Findings that are listed in scripts/package-api/accepted.txt pass.
# Exit codes: 0 compatible, 1 breaks, 2 nothing was checked.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/helpers.sh

(($# == 1)) || quit 2 "usage: scripts/check-package-api.sh COMMIT | --test"
here=scripts/package-api
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")
python=$tools/venv/bin/python3 tsc=$tools/node_modules/.bin/tsc
if [[ ! -x $tsc ]] || ! "$python" -c 'import griffe' 2>/dev/null; then
    quit 2 "tsc or griffe is missing: run scripts/install-deps.sh tools"
fi

# Below the tools, so that Node.js and the compiler find their packages.
work=$(mktemp -d "$tools/package-api.XXXXXX")
trap 'rm -rf "$work"' EXIT
"$tsc" --noCheck --noResolve --target es2023 --lib es5 --module nodenext --outDir "$work" $here/*.mts
if [[ $1 == --test ]]; then
    RAFTKV_TEST_COMPARE=$work/compare.mjs "$python" -B -m pytest --quiet --disable-plugin-autoload -p no:cacheprovider \
        --basetemp "$work/tests" $here
    exit
fi

commit=$(git rev-parse --verify --quiet "$1^{commit}") || quit 2 "this clone lacks commit $1: run git fetch --unshallow"
packages=(client/python/src client/typescript sdk/typescript)
mkdir "$work/old" "$work/new"
git archive "$commit" "${packages[@]}" | tar -x -C "$work/old" || quit 2 "commit $1 lacks one of the packages"
tar -c --exclude node_modules --exclude engine "${packages[@]}" | tar -x -C "$work/new"

{
    "$python" $here/python_api.py "$work/old" "$work/new" && node "$work/compare.mjs" "$work/old" "$work/new"
} >"$work/findings" || quit 2 "the packages could not be compared"
sed -n "s/^${commit:0:8} //p" $here/accepted.txt >"$work/accepted"
if grep -vxFf "$work/accepted" "$work/findings"; then
    quit 1 "these changes break programs written for $1: mend them, or see $here/accepted.txt"
fi
echo "check-package-api: no new breaks since $1"
