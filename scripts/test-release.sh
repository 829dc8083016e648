#!/usr/bin/env bash
# Checks that programs written against a release work with this build.
#
# Usage: scripts/test-release.sh COMMIT clients   runs its Python and TypeScript clients' tests against this node
#        scripts/test-release.sh COMMIT plugins   builds its examples and its templates with these SDKs
#
# The programs are those in RAFTKV_TEST_BINARIES, or else in the folder `debug` of cargo's target directory.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/helpers.sh
. scripts/helpers.sh

[[ $# == 2 && $2 =~ ^(clients|plugins)$ ]] || quit 2 "usage: scripts/test-release.sh COMMIT clients|plugins"
commit=$(git rev-parse --verify --quiet "$1^{commit}") ||
    quit 2 "this clone lacks the release $1, so nothing was tested: run git fetch --unshallow"
CARGO_TARGET_DIR=$(realpath -m -- "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR npm_config_prefer_offline=true
programs=$(realpath -m -- "${RAFTKV_TEST_BINARIES:-$CARGO_TARGET_DIR/debug}")
for program in "$programs"/raft-kv{,-client,-plugin}; do
    [[ -x $program ]] || quit 2 "there is no $program: run make programs"
done
tool=$programs/raft-kv-plugin
# Cargo hashes the path of this copy's rustc wrapper, so it shares only the dependencies with other trees.
source=$CARGO_TARGET_DIR/test-release/$2
rm -rf -- "$source"
mkdir -p "$source"
git archive "$commit" | tar -x -m -C "$source"

# The changelog's step for workflows under the first rules, which the clients' plugin `board` has in 0.3.0. It takes its
# settings from seats-ts. A run now goes on beside its caller, so the tests await its steps before they cancel it.
upgrade_workflows() {
    local python='    for name in names:\n        while len(runs.wait(key, name, wait=0.05).steps) < 3:\n            pass'
    local typescript='  for (const name of names) while ((await runs.wait(key, name, { waitMs: 50 })).steps.length < 3);'
    sed -i '/"raftkv":/s/true }/true, "workflows": 2 }/' "$source/plugins/seats-ts/package.json"
    sed -i "s/.*wait(key, \"-\", .*/&\\n$python/" "$source/client/python/tests/test_applications.py"
    sed -i "s/.*wait(key, \"-\", .*/&\\n$typescript/" "$source/client/typescript/test/applications.test.js"
}

clients() {
    local records=(tests/fixtures/level-?.tar.xz) language code=0
    PYTEST_ADDOPTS=$(sed -n "s/^${commit:0:8} /--deselect=/p" scripts/release-tests.txt)
    export PYTEST_ADDOPTS
    [[ $commit != f71c7aaa* ]] || upgrade_workflows
    mkdir "$source/programs"
    ln -s -- "$programs"/raft-kv{,-client,-plugin} "$source/programs"
    # The recorded module spares the tests a build of their own.
    tar -xOf "${records[-1]}" ./example.wasm >"$source/programs/seats.wasm"
    # Node.js 26 names a proxy when it inspects one.
    sed -i '/inspect(handle)/s/"{}"/"Proxy({})"/' "$source/client/typescript/test/objects.test.js"
    for language in python typescript; do
        "$source/client/$language/check.sh" test "$CARGO_TARGET_DIR/tools/released-clients" "$source/programs" || code=1
    done
    return "$code"
}

# Makes the projects of the release's `raft-kv-plugin new`, which would take minutes to compile.
fill_templates() {
    local templates=host/plugin-tool/src/template kind project needs
    fill() { # fill TEMPLATE FILE
        local text
        text=$(sed "s/{name}/new-$kind/g; s|{sdk}|../../sdk|g" "$templates/$1")
        echo "${text//'{needs}'/$needs}" >"$project/$2"
    }
    for kind in bytes objects typescript; do
        project=plugins/new-$kind needs=' }'
        mkdir -p "$project/src"
        fill "${kind/typescript/objects}/commands.txt" commands.txt
        if [[ $kind == typescript ]]; then
            fill typescript/package.json.txt package.json
            fill typescript/tsconfig.json.txt tsconfig.json
            fill typescript/index.ts.txt src/index.ts
            continue
        fi
        [[ $kind == bytes ]] ||
            needs=$(sed -n '/^const OBJECTS_NEED/,/"#;$/{s/.* r#"//; s/"#;$//; p}' "$templates/../project.rs")
        fill Cargo.toml.txt Cargo.toml
        fill "$kind/lib.rs.txt" src/lib.rs
        # The examples' versions of the dependencies, which are then compiled once.
        cp Cargo.lock "$project"
    done
}

plugins() {
    local project
    cd "$source"
    # With the templates' profile, the dependencies are compiled once for all projects.
    sed -i '/^\[profile\./,$d' Cargo.toml
    rm -r sdk
    "$tool" sdk sdk
    fill_templates
    for project in plugins/*/; do
        # These are parts of the node, and have no commands for the determinism test of `build`.
        [[ $project != plugins/kv/ && $project != plugins/etcd/ ]] || continue
        if [[ -f $project/Cargo.toml || -f $project/package.json ]]; then
            "$tool" build "$project"
            [[ ! -f $project/commands.txt ]] || (cd "$project" && "$tool" test target/*.wasm)
        elif [[ -f $project/Makefile ]]; then
            make --no-print-directory -C "$project"
            "$tool" check "$project"/build/*.wasm
        fi
    done
}

if [[ $2 == clients ]]; then clients; else plugins; fi
