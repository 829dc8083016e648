# shellcheck shell=bash
# Helpers that several scripts share. To be sourced.

quit() { # quit CODE MESSAGE: the message begins with the script's name
    echo "$(basename "$0" .sh): $2" >&2
    exit "$1"
}

has() { command -v "$1" >/dev/null; }
