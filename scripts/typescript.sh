#!/bin/sh
# Builds and checks the parts of plugins in TypeScript, which are in sdk/typescript.
#
# Usage: scripts/typescript.sh engine   rebuilds engine.wasm; needs a Rust compiler for wasm32, clang and llvm-ar
#        scripts/typescript.sh hash     prints the SHA-256 of that module's sources
#        scripts/typescript.sh lint     runs tsc and ESLint, and rustfmt and clippy on the engine
#        scripts/typescript.sh go       installs Go 1.24 or later for the tests, unless it is on the PATH
set -eu
export LC_ALL=C

cd "$(dirname "$0")/.."
root=$PWD
engine=sdk/typescript/engine
work=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# Records and the test hosts are in no module.
source_hash() {
    find sdk/src sdk/Cargo.toml $engine/src $engine/build.rs $engine/Cargo.toml $engine/Cargo.lock -type f \
        ! -path 'sdk/src/record*' ! -path 'sdk/src/testing*' -print0 |
        sort -z | xargs -0 sha256sum | sha256sum | cut -d ' ' -f 1
}

build_engine() {
    target=wasm32-unknown-unknown
    if ! command -v clang >/dev/null || ! command -v llvm-ar >/dev/null; then
        echo "typescript: QuickJS needs a compiler: apt-get install clang llvm" >&2
        exit 3
    fi
    if [ -d "$(rustc --print sysroot)/lib/rustlib/$target" ]; then
        set -- cargo build
    else
        # Debian's compiler builds the standard library from source.
        export RUSTC=/usr/bin/rustc RUSTC_BOOTSTRAP=1 CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER=wasm-ld
        set -- /usr/bin/cargo build -Zbuild-std=std,panic_abort -Zbuild-std-features=
    fi
    sysroot=$("${RUSTC:-rustc}" --print sysroot)
    unset CARGO_ENCODED_RUSTFLAGS
    export CC_wasm32_unknown_unknown=clang AR_wasm32_unknown_unknown=llvm-ar RUSTC_WORKSPACE_WRAPPER=
    # No path of this machine gets into the module.
    export RUSTFLAGS="--cfg=getrandom_backend=\"custom\" --remap-path-prefix=$root=. \
--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}/registry/src=registry \
--remap-path-prefix=$sysroot/lib/rustlib/src/rust=rust"
    (cd $engine && RAFTKV_SOURCE_HASH=$(cd "$root" && source_hash) "$@" --release --locked --target $target \
        --target-dir "$work/typescript")
    install -m 644 "$work/typescript/$target/release/raft_kv_typescript_engine.wasm" $engine/engine.wasm
    echo "$engine/engine.wasm: $(wc -c <$engine/engine.wasm) bytes"
}

lint() {
    cargo fmt --manifest-path $engine/Cargo.toml --check
    cargo clippy --manifest-path $engine/Cargo.toml --locked \
        --target-dir "$work/typescript-native" -- -D warnings
    # A copy, so that nothing is left in the tree.
    copy=$work/tools/typescript-lint
    rm -rf "$copy"
    mkdir -p "$copy/examples"
    cp -R sdk/typescript/src sdk/typescript/builder sdk/typescript/testing sdk/typescript/*.js* "$copy"
    cp plugins/seats-ts/src/index.ts "$copy/examples/seats.ts"
    cp plugins/shop-ts/src/index.ts "$copy/examples/shop.ts"
    cp tests/tests/tools/typescript/messages/probe.ts "$copy/examples/messages.ts"
    cp host/plugin-tool/src/template/typescript/index.ts.txt "$copy/examples/template.ts"
    cp tests/tests/tools/typescript/questions/tab.ts "$copy/examples"
    cp tests/tests/tools/typescript/probe.ts tests/tests/tools/typescript/state.ts tests/fixtures/*.ts "$copy/examples"
    (cd tests/tests/tools/typescript/patterns && cp coordination.ts lengths.ts payments.ts reports.ts ../programs/*.ts "$copy/examples")
    cp benches/driver/application.ts benches/driver/scores.ts plugins/checkout-ts/src/*.ts "$copy/examples"
    for name in chat leaderboard; do cp "plugins/$name-ts/src/index.ts" "$copy/examples/$name.ts"; done
    cd "$copy"
    npm ci --ignore-scripts --no-audit --no-fund --prefer-offline
    node_modules/.bin/tsc
    node_modules/.bin/tsc --project builder
    node_modules/.bin/tsc --project testing
    node_modules/.bin/eslint --max-warnings 0
    mkdir apps
    cp "$root/scripts/tools/eslint.config.js" "$root/tests/tests/tools/templates/browser.ts" apps
    (cd "$root/plugins" && cp --parents ./*-ts/web/*.ts ./*-ts/tests/*.ts "$copy/apps")
    node_modules/.bin/tsc --ignoreConfig --types node --noEmit --strict --skipLibCheck --target es2023 --module preserve apps/browser.ts
    cp "$root"/scripts/package-api/*.mts apps
    node_modules/.bin/tsc --ignoreConfig --types node --noEmit --strict --skipLibCheck --target es2023 --module nodenext apps/*.mts
    node_modules/.bin/eslint --max-warnings 0 --config apps/eslint.config.js apps
}

install_go() {
    ! go version 2>/dev/null | grep -Eq ' go1\.(2[4-9]|[3-9][0-9])' || return 0
    if [ ! -x "$work/tools/go/bin/go" ]; then
        conda=$(command -v micromamba || command -v mamba || command -v conda) || {
            echo "typescript: the tests need Go 1.24 or later on the PATH, or micromamba to install it" >&2
            exit 3
        }
        "$conda" create --yes --quiet --prefix "$work/tools/go" --channel conda-forge --override-channels go-nocgo=1.26
    fi
    mkdir -p "$work/tools/bin"
    ln -sf "$work/tools/go/bin/go" "$work/tools/bin/go"
}

case ${1:-} in
    engine) build_engine ;;
    hash) source_hash ;;
    lint) lint ;;
    go) install_go ;;
    *) echo "usage: scripts/typescript.sh engine|hash|lint|go" >&2; exit 2 ;;
esac
