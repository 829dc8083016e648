#!/usr/bin/env bash
# Runs ShellCheck on the shell scripts, and ruff and mypy on the Python, that were added after the commit below.
#
# Usage: scripts/lint-scripts.sh
#
# Exit codes: 0 clean, 1 findings, 2 the clone lacks that commit, 3 a linter cannot be installed.
set -euo pipefail
cd "$(dirname "$0")/.."

since=0d2f02e8
if ! git cat-file -e "$since^{commit}" 2>/dev/null; then
    echo "lint-scripts: this clone lacks commit $since, so nothing was checked: run git fetch --unshallow" >&2
    exit 2
fi

shell=() python=() untyped=()
while IFS= read -r -d '' file; do
    [[ -f $file ]] || continue
    IFS= read -r -n 100 first <"$file" || true
    if [[ $file == *.sh || $first == '#!'*sh || $first == '#!'*'sh '* ]]; then
        shell+=("$file")
    elif [[ $file == client/python/* ]]; then
        continue # `make test-clients` lints it, with its dependencies.
    elif [[ $file == libs/interface/tests/stubs/*.py ]]; then
        untyped+=("$file") # `make test-clients` checks its types, against the installed client.
    elif [[ $file == tests/*.py ]]; then
        untyped+=("$file") # Tests need no annotations.
    elif [[ $file == *.py || $first == '#!'*python* ]]; then
        python+=("$file")
    fi
done < <(git diff -z --name-only --diff-filter=A "$since" && git ls-files -z --others --exclude-standard)
echo "lint-scripts: ${#shell[@]} shell scripts, ${#python[@]} Python files"

code=0
scripts/install-deps.sh shell-lint
shellcheck --external-sources -- "${shell[@]}" || code=1
if ((${#python[@]} > 0)); then
    scripts/install-deps.sh python-lint
    linters=${CARGO_TARGET_DIR:-target}/tools/linters
    "$linters/bin/ruff" check --no-cache -- "${python[@]}" "${untyped[@]}" || code=1
    "$linters/bin/mypy" --strict --scripts-are-modules --cache-dir "$linters/cache" -- "${python[@]}" || code=1
fi
exit "$code"
