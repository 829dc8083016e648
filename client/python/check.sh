#!/usr/bin/env bash
# Lints the Python client, or tests its wheel against real nodes. Writes to the folder WORK, and builds
# plugins/seats unless PROGRAMS has a seats.wasm.
#
# Usage: check.sh lint WORK
#        check.sh test WORK PROGRAMS    PROGRAMS is the folder of raft-kv, raft-kv-client and raft-kv-plugin
set -euo pipefail

case "${1-} $#" in
"lint 2") ;;
"test 3") programs=$(realpath -e "$3") ;;
*)
    echo "usage: check.sh lint WORK | check.sh test WORK PROGRAMS" >&2
    exit 2
    ;;
esac
work=$(realpath -m "$2")/python-$1
cd "$(dirname "$0")"
export PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1
tools=$work/tools/bin
[[ -x $tools/pip ]] || python3 -m venv "$work/tools"
install=(install --quiet --no-compile --constraint constraints.txt)

if [[ $1 == lint ]]; then
    "$tools/pip" "${install[@]}" ruff mypy httptools pytest
    "$tools/ruff" check --no-cache src tests
    "$tools/ruff" format --no-cache --check src tests
    "$tools/mypy" --cache-dir "$work/mypy" src tests/load.py
else
    "$tools/pip" "${install[@]}" flit_core mypy
    rm -rf "$work/dist"
    "$tools/pip" wheel --quiet --no-deps --no-build-isolation --wheel-dir "$work/dist" .
    python3 -m venv --clear --without-pip "$work/env"
    "$tools/pip" --python "$work/env" "${install[@]}" "$work"/dist/*.whl pytest pytest-timeout attrs httpx
    # The generator needs an older httpx than the tests use.
    python3 -m venv --without-pip "$work/generator"
    "$tools/pip" --python "$work/generator" install --quiet --no-compile --requirement generator.txt
    seats=$programs/seats.wasm
    [[ -f $seats ]] || {
        "$programs/raft-kv-plugin" build ../../plugins/seats
        seats=$(realpath -e ../../plugins/seats/target/raft-kv-plugin-seats.wasm)
    }
    board=$(../tests/board/build.sh "$work" "$programs")
    mkdir -p "$work/stubs"
    cp ../../libs/interface/tests/stubs/{awkward.py,samples.json} tests/typed.py "$work/stubs"
    "$programs/raft-kv-plugin" generate "$seats" --lang python --out "$work/stubs/seats.py"
    "$tools/mypy" --strict --cache-dir "$work/mypy" --python-executable "$work/env/bin/python" "$work/stubs"
    PYTHONPATH=$work/stubs RAFTKV_SEATS=$seats RAFTKV_BOARD=$board RAFTKV_PROGRAMS=$programs \
        PATH=$programs:$PATH RAFTKV_GENERATOR=$work/generator/bin/openapi-python-client \
        "$work/env/bin/pytest" -q -p no:cacheprovider --basetemp "$work/tmp" tests
fi
