# shellcheck shell=sh
# The common part of the scripts that record a release: it reads their arguments PROGRAMS and ARCHIVE, and runs nodes.

fail() { echo "$0: $1" >&2; exit 1; }

if [ $# != 2 ] || [ ! -x "$1/raft-kv" ]; then
    echo "usage: $0 PROGRAMS ARCHIVE; PROGRAMS has to hold raft-kv" >&2
    exit 2
fi
programs=$1 archive=$2
# A recorded node calls its peers' old addresses. Neither tests nor outgoing connections take these ports.
port=31501
work=$(mktemp -d)
pids=$(mktemp -d)
clean_up() {
    for file in "$pids"/*; do [ ! -f "$file" ] || kill -KILL "$(cat "$file")"; done
    rm -rf -- "$work" "$pids"
}
trap clean_up EXIT

client() { "$programs/raft-kv-client" --endpoints "http://127.0.0.1:$port" --timeout 5m "$@"; }
post() { curl -sSf -w '\n' "http://127.0.0.1:$port/ks/$1" -d "$2"; } # post PATH BODY

# The next functions take a node's number, which is 1 by default. Node 1 listens on $port, and the others above it.
launch() { # launch NUMBER FOLDER OPTION...
    number=$1 data=$work/$2
    shift 2
    "$programs/raft-kv" --node-id "node$number" --data-dir "$data" --port $((port + number - 1)) --log warn "$@" &
    echo $! >"$pids/$number"
}

await() { # await [NUMBER]
    until curl -sf -o /dev/null "http://127.0.0.1:$((port + ${1:-1} - 1))/readyz"; do
        kill -0 "$(cat "$pids/${1:-1}")"
        sleep 0.1
    done
}

signal() { # signal NAME [NUMBER]
    pid=$(cat "$pids/${2:-1}")
    rm -- "$pids/${2:-1}"
    kill "-$1" "$pid"
    wait "$pid" 2>/dev/null || [ "$1" = KILL ]
}

start() { launch 1 "$@" && await; } # start FOLDER OPTION...
stop() { signal TERM; }
crash() { signal KILL; }

start_cluster() { # start_cluster FOLDER OPTION...
    parent=$1
    shift
    members=node1=127.0.0.1:$port,node2=127.0.0.1:$((port + 1)),node3=127.0.0.1:$((port + 2))
    for node in 1 2 3; do launch $node "$parent/node$node" --cluster "$members" "$@"; done
    for node in 1 2 3; do await $node; done
    client balancer off
}

wait_for() { # wait_for TEXT WORD...
    text=$1
    shift
    for _ in $(seq 600); do
        case $(client "$@") in *"$text"*) return ;; esac
        sleep 0.1
    done
    fail "'$*' does not print '$text'"
}

# Writes the archive. Compiled plugins are left out: they fit only one processor.
pack() {
    find "$work" -type f \( -path '*/plugins/*' ! -name '*.wasm' -o -path '*/state/LOG*' \) -delete
    date +%s >"$work/time"
    # Unlike gzip, xz stores the copies of a module once.
    tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -cf - . | xz -9 >"$archive"
}
