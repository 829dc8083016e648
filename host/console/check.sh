#!/usr/bin/env bash
# Builds and checks the console in a copy below WORK, so that no package is installed into the tree.
#
# Usage: check.sh build WORK            formats the source, and rebuilds dist
#        check.sh lint WORK             runs Prettier, the type checker and ESLint, and compares dist with a new build
#        check.sh test WORK PROGRAMS    drives Chromium against three nodes of the folder PROGRAMS
#        check.sh cost WORK PROGRAMS    measures the CPU time of an open page; takes SHARDS, DURATION and ROUNDS
#        check.sh fresh                 fails if the source or dist has changed since the last build; needs no Node.js
#
# `test` and `cost` use the browser CHROMIUM, by default /usr/bin/chromium, and install Debian's if that is missing.
# `test` builds plugins/seats, unless PROGRAMS has a seats.wasm. With SCREENSHOTS=FOLDER it saves each page there.
set -euo pipefail
export LC_ALL=C
here=$(dirname "$(realpath "$0")")

checksum() (
    cd "$here"
    find src dist build.js package.json package-lock.json tsconfig.json -type f ! -name '.*' ! -name checksum -print0 |
        sort -z | xargs -0 sha256sum | sha256sum | cut -d ' ' -f 1
)

stale() {
    echo "host/console/dist is stale: run \`host/console/check.sh build target/tools\`, and commit the result" >&2
    exit 1
}

case "${1:-}:$#" in
fresh:1)
    [[ $(checksum) == "$(<"$here/dist/checksum")" ]] || stale
    exit
    ;;
build:2 | lint:2) ;;
test:3 | cost:3) PROGRAMS=$(realpath -e "$3") ;;
*)
    echo "usage: check.sh build|lint WORK | check.sh test|cost WORK PROGRAMS | check.sh fresh" >&2
    exit 2
    ;;
esac

[[ -z ${SCREENSHOTS:-} ]] || SCREENSHOTS=$(realpath -m "$SCREENSHOTS")
work=$(realpath -m "$2")/console
mkdir -p "$work"
cd "$work"
rm -rf src test
cp -R "$here"/{src,test,build.js,eslint.config.js,package.json,package-lock.json,tsconfig.json,.prettierrc.json} .
if ! cmp -s package-lock.json node_modules/installed.json; then
    npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --prefer-offline
    cp package-lock.json node_modules/installed.json
fi
PATH=$work/node_modules/.bin:$PATH

find_browser() {
    export PROGRAMS CHROMIUM=${CHROMIUM:-/usr/bin/chromium}
    [[ $CHROMIUM == /usr/bin/chromium && ! -x $CHROMIUM ]] || return 0
    local as_root=()
    ((EUID == 0)) || as_root=(sudo)
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends chromium fonts-dejavu-core
}

case $1 in
build)
    prettier --log-level warn --write "$here"/{src,test,build.js,eslint.config.js}
    cp -R "$here/src" .
    node build.js
    rm -rf "$here/dist"
    cp -R dist "$here"
    checksum >"$here/dist/checksum"
    ;;
lint)
    prettier --log-level warn --check src test ./*.js
    tsc
    eslint --max-warnings 0
    node build.js
    diff --brief --exclude checksum dist "$here/dist" || stale
    ;;
test)
    find_browser
    export SEATS=$PROGRAMS/seats.wasm
    [[ -f $SEATS ]] || {
        "$PROGRAMS/raft-kv-plugin" build "$here/../../plugins/seats"
        SEATS=$here/../../plugins/seats/target/raft-kv-plugin-seats.wasm
    }
    board=$("$here/../../client/tests/board/build.sh" "$work" "$PROGRAMS")
    BOARD=$board OLD_QUEUE=$here/../../tests/fixtures/queue-0.1.2.wasm node --test-reporter spec test/main.js
    ;;
cost)
    find_browser
    node test/cost.js
    ;;
esac
