#!/usr/bin/env bash
# Runs etcd, etcdctl, two Python clients, kubeadm, kube-apiserver and Patroni against etcd's API.
#
# Usage: scripts/test-etcd.sh install        installs them into the target folder's tools/
#        scripts/test-etcd.sh [FILTER...]    installs them, and runs the tests; the programs must be built
#
# Kubernetes and PostgreSQL come from conda-forge, so this requires micromamba. Exit code 3: it is missing.
# The tests of kubeadm and aetcd require user namespaces.
set -euo pipefail
cd "$(dirname "$0")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$target/tools
clients=$tools/etcd-clients
suites=(aetcd==1.0.0 etcd3gw==2.8.0)

[[ -x $tools/bin/etcd && -x $tools/bin/etcdctl ]] || scripts/install-deps.sh tools

if [[ ! -x $tools/kube/bin/kube-apiserver || ! -x $tools/kube/bin/initdb ]]; then
    if ! command -v micromamba >/dev/null; then
        echo "test-etcd: kube-apiserver comes from conda-forge: put micromamba on the PATH" >&2
        exit 3
    fi
    micromamba create --quiet --yes --prefix "$tools/kube" --override-channels --channel conda-forge \
        kubernetes-server=1.34 postgresql=18
fi

if [[ ! -f $clients/installed ]]; then
    export PIP_DISABLE_PIP_VERSION_CHECK=1
    python3 -m venv "$clients/venv"
    "$clients/venv/bin/pip" install --quiet --constraint scripts/tools/etcd-constraints.txt \
        "${suites[@]}" 'patroni[etcd3]==4.1.6' psycopg2-binary \
        pytest pytest-asyncio pytest-cov pytest-mock oslotest testtools
    # Only the source packages have the tests.
    "$clients/venv/bin/pip" download --quiet --no-deps --no-binary aetcd,etcd3gw --dest "$clients/sdist" "${suites[@]}"
    for archive in "$clients"/sdist/*.tar.gz; do
        tar --extract --file "$archive" --directory "$clients/sdist"
    done
    touch "$clients/installed"
fi

[[ ${1-} != install ]] || exit 0
# All of PostgreSQL's programs must have one version, also where the system has some of them.
export PATH=$tools/bin:$tools/kube/bin:$PATH RAFTKV_TEST_ETCD_CLIENTS=$clients
export RAFTKV_TEST_BINARIES=${RAFTKV_TEST_BINARIES:-$target/debug}
exec scripts/run-tests.sh ignored etcd --test-threads 2 "$@"
