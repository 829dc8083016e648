# shellcheck shell=bash
# Helpers that several scripts share. To be sourced.

quit() { # quit CODE MESSAGE: the message begins with the script's name
    echo "$(basename "$0" .sh): $2" >&2
    exit "$1"
}

has() { command -v "$1" >/dev/null; }

# The seed of random tests, so that a rerun of a commit makes the same choices.
commit_seed() { echo $((0x$(git rev-parse --verify --quiet HEAD 2>/dev/null | cut -c 1-7))); }
