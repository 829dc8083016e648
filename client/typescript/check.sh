#!/usr/bin/env bash
# Checks the package in a copy below WORK, so that nothing is left in the tree.
#
# Usage: check.sh lint WORK            runs ESLint and the type checker, and compares bundle/ with a new build
#        check.sh test WORK PROGRAMS   tests the packed package against the nodes in the folder PROGRAMS
#        check.sh load WORK            builds the benchmark driver's load, as WORK/typescript-load/load.mjs
#
# The test builds plugins/seats, unless PROGRAMS has a seats.wasm. Its browser is CHROMIUM, or /usr/bin/chromium.
set -euo pipefail

case "${1:-}:$#" in
lint:2 | load:2) ;;
test:3) programs=$(realpath -e "$3") ;;
*)
    echo "usage: check.sh lint WORK | check.sh test WORK PROGRAMS | check.sh load WORK" >&2
    exit 2
    ;;
esac
here=$(dirname "$(realpath "$0")")
work=$(realpath -m "$2")/typescript-$1
export npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false npm_config_prefer_offline=true

rm -rf "$work"
mkdir -p "$work/package"
cd "$work/package"
cp -R "$here"/{src,test,README.md,package.json,package-lock.json,tsconfig*.json,bundle.js,eslint.config.js,../../LICENSE} .
npm ci --ignore-scripts
load=$here/../../benches/driver/clients.ts

if [[ $1 == load ]]; then
    exec node_modules/.bin/esbuild "$load" --bundle --platform=node --format=esm --log-level=warning \
        --alias:raftkv=./src/index.ts --outfile=../load.mjs
fi

if [[ $1 == lint ]]; then
    node_modules/.bin/tsc --noEmit
    node_modules/.bin/eslint --max-warnings 0
    node bundle.js
    diff --brief bundle "$here/bundle" || {
        echo "run \`npm ci && npm run bundle\` in client/typescript, and commit the result" >&2
        exit 1
    }
    exit
fi

npm pack --loglevel warn
mkdir ../user
cp -R test README.md ../user
cd ../user
echo '{"private": true, "type": "module"}' >package.json
npm install --ignore-scripts ../package/raftkv-*.tgz
seats=$programs/seats.wasm
[[ -f $seats ]] || {
    "$programs/raft-kv-plugin" build "$here/../../plugins/seats"
    seats=$here/../../plugins/seats/target/raft-kv-plugin-seats.wasm
}
cp "$seats" seats.wasm
cp "$("$here/../tests/board/build.sh" "$(dirname "$work")" "$programs")" board.wasm
cp "$here/../../tests/fixtures/queue-0.1.2.wasm" .
cp "$here"/../../libs/interface/tests/stubs/{awkward.ts,samples.json} test/{typed,page}.ts "$load" .
"$programs/raft-kv-plugin" generate seats.wasm --lang typescript --out seats.ts
../package/node_modules/.bin/tsc --strict --noUnusedLocals --skipLibCheck --module nodenext --lib es2023 \
    --typeRoots ../package/node_modules/@types --types node typed.ts page.ts clients.ts
../package/node_modules/.bin/tsc --strict --noEmit --skipDefaultLibCheck --module preserve --target es2023 \
    --customConditions browser --typeRoots none page.ts
PROGRAMS=$programs node --test --test-concurrency 1 --test-timeout 180000 --test-reporter spec test/*.test.js
