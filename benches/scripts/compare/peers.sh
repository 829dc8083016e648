# shellcheck shell=bash
# Starts and measures the peers of benches/scripts/compare.sh, which sources this file. A peer that starts is added
# to `stores` (puts and gets) or `ledgers` (transfers), and to `pids` and `notes`.

left_out() { # left_out NAME REASON
    echo "compare: not measured: $1 ($2)" >&2
    notes+=("**$1**: not measured, because $2.")
}

until_up() { # until_up SERVER COMMAND...: until the command succeeds
    local tries
    for ((tries = 0; tries < 300; tries++)); do
        kill -0 "${pids[$1]}" 2>/dev/null || break
        if "${@:2}" >/dev/null 2>&1; then return; fi
        sleep 0.1
    done
    quit 3 "$1 does not come up: $(tail -n 5 "$work/$1.log")"
}

family_ticks() { # family_ticks PID: CPU time of a process and its children, running or ended
    local last=none now tries
    # A child that ends during a reading is counted twice or not at all: read until two readings agree.
    for ((tries = 0; tries < 10; tries++)); do
        now=$({ cat /proc/[0-9]*/stat 2>/dev/null || true; } | awk -v root="$1" '
            { pid = $1; sub(/^.*\) /, "") }
            pid == root || $2 == root { ticks += $12 + $13 + $14 + $15 }
            END { print ticks + 0 }')
        [[ $now != "$last" ]] || break
        last=$now
    done
    echo "$now"
}

cpu_since() { # cpu_since SERVER TICKS OPERATIONS: µs an operation since the server had used TICKS
    awk -v ticks="$(($(family_ticks "${pids[$1]}") - $2))" -v hertz="$(getconf CLK_TCK)" -v operations="$3" \
        'BEGIN { printf "%.1f", ticks / hertz * 1e6 / operations }'
}

start_etcd() {
    has etcd || { left_out etcd "it was not on the PATH"; return; }
    local port=${ports[etcd]} cluster= node
    for node in 0 1 2; do cluster+=${cluster:+,}etcd$node=http://127.0.0.1:$((port + 10 + node)); done
    for node in 0 1 2; do
        local client=http://127.0.0.1:$((port + node)) peer=http://127.0.0.1:$((port + 10 + node))
        # Long runs would fill the default quota of 2 GiB, since etcd keeps every revision.
        etcd --name "etcd$node" --data-dir "$work/etcd$node" --log-level error \
            --quota-backend-bytes $((8 << 30)) \
            --listen-client-urls "$client" --advertise-client-urls "$client" \
            --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
            --initial-cluster "$cluster" >"$work/etcd$node.log" 2>&1 &
        nodes+=($!)
    done
    pids[etcd]=${nodes[*]: -3}
    wait_until "$port" /health '"health":"true"'
    stores+=(etcd)
    notes+=("**etcd** $(etcd --version | awk 'NR == 1 { print $3 }'): three nodes, measured with \
\`raft-kv-benchmark --target etcd\`. Writes are synced on a majority; gets are linearizable.")
}

nats_config() { # nats_config NODE [JETSTREAM_SETTING]
    local port=${ports[nats]}
    cat <<CONFIG
server_name: "nats$1"
listen: "127.0.0.1:$((port + $1))"
http: "127.0.0.1:$((port + 20 + $1))"
pid_file: "$work/nats$1.pid"
jetstream {
    store_dir: "$work/nats$1"
    ${2:-}
}
cluster {
    name: "compare"
    listen: "127.0.0.1:$((port + 10 + $1))"
    routes: ["nats://127.0.0.1:$((port + 10 + ($1 + 1) % 3))", "nats://127.0.0.1:$((port + 10 + ($1 + 2) % 3))"]
}
CONFIG
}

start_nats() {
    has nats-server || { left_out NATS "nats-server was not on the PATH"; return; }
    [[ -x $programs/raft-kv-benchmark-nats ]] || { left_out NATS "its load generator was not built"; return; }
    local port=${ports[nats]} version node servers=()
    version=$(nats-server --version | sed 's/.* v//')
    local sync='sync_interval: "always"'
    local writes="Each write is synced (\`sync_interval: always\`, which is not the default)."
    if ! printf '%s\n' 2.10 "$version" | sort -C -V; then
        sync=
        writes="**Writes are acknowledged before they are synced**: \`sync_interval: always\` requires version 2.10."
    fi
    for node in 0 1 2; do
        nats_config "$node" "$sync" >"$work/nats$node.conf"
        nats-server --config "$work/nats$node.conf" >"$work/nats$node.log" 2>&1 &
        nodes+=($!)
    done
    # A server is healthy once it is in contact with JetStream's meta leader.
    wait_until $((port + 20)) /healthz '"status": *"ok"'
    # The program on the PATH may be a wrapper, whose CPU time is not the server's.
    for node in 0 1 2; do servers+=("$(<"$work/nats$node.pid")"); done
    nodes+=("${servers[@]}") pids[nats]=${servers[*]}
    # The first run creates the bucket and waits for its leader.
    run "$programs/raft-kv-benchmark-nats" --target nats --endpoints "$(endpoints "$port")" \
        --ops get --keys 1 --value-size "$value_size" --concurrency 3 --duration 1s --timeout 60s
    stores+=(nats)
    notes+=("**NATS** $version: three servers with a JetStream key-value bucket (file storage, three replicas, history 1), \
measured with \`raft-kv-benchmark --target nats\`. $writes Gets are answered by the stream's leader, which does not \
confirm its leadership, so they are **not linearizable**. The client's default, direct gets from any replica, is \
cheaper but may return stale values, and was not measured.")
}

redis_load() { # redis_load TEST CALLERS REQUESTS [ARGUMENT...]
    run redis-benchmark -p "${ports[redis]}" -t "$1" -c "$2" -n "$3" -d "$value_size" -r "$keys" --csv "${@:4}"
}

start_redis() {
    has redis-server && has redis-benchmark && has redis-cli ||
        { left_out Redis "redis-server, redis-benchmark and redis-cli were not all on the PATH"; return; }
    mkdir "$work/redis"
    redis-server --bind 127.0.0.1 --port "${ports[redis]}" --dir "$work/redis" --save '' \
        --appendonly yes --appendfsync always >"$work/redis.log" 2>&1 &
    nodes+=($!) pids[redis]=$!
    until_up redis redis-cli -p "${ports[redis]}" ping
    # The keys that redis-benchmark chooses from.
    run redis-cli -p "${ports[redis]}" eval "for key = 0, ARGV[1] - 1 do
        redis.call('set', string.format('key:%012d', key), string.rep('x', ARGV[2])) end" 0 "$keys" "$value_size"
    stores+=(redis)
    notes+=("**Redis** $(redis-server --version | sed 's/.* v=\([^ ]*\).*/\1/'): one server, **not replicated**, with \
\`appendfsync always\`. It is measured with its own load program, \`redis-benchmark\`, without pipelining or warm-up; \
that program reports no p99.9.")
}

measure_redis() { # measure_redis WORKLOAD CALLERS
    local test=${1/put/set} requests before
    # redis-benchmark takes a number of requests and no duration: a short run estimates that number.
    redis_load "$test" "$2" $((200 * $2))
    requests=$(tr -d '"' <"$work/out" | awk -F , -v seconds="$seconds" -v least="$2" \
        '/^(SET|GET),/ { printf "%.0f", least + ($2 + 0 < 1e6 ? $2 : 1e6) * seconds }')
    before=$(family_ticks "${pids[redis]}")
    redis_load "$test" "$2" "$requests"
    # A line is: test, a second, and from Redis 6.2 on: mean, min, p50, p95, p99, max. An error ends the run.
    tr -d '"' <"$work/out" | awk -F , -v cpu="$(cpu_since redis "$before" "$requests")" \
        '/^(SET|GET),/ { print $2, (NF > 2 ? $5 " " $7 : "- -"), "-", cpu, 0 }'
}

sql() { psql -X -q -A -t -v ON_ERROR_STOP=1 -h 127.0.0.1 -p "${ports[postgres]}" -U compare "$@" postgres; }

start_postgres() {
    has pgbench || { left_out PostgreSQL "pgbench was not on the PATH"; return; }
    # Debian keeps the server's programs off the PATH.
    has initdb || PATH+=:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
    has initdb && has postgres && has psql || { left_out PostgreSQL "its server was not installed"; return; }
    local folder=$work/postgres user=(env -C /)
    mkdir "$folder"
    if ((EUID == 0)); then
        # PostgreSQL refuses to run as root.
        user+=(setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups)
        chmod 711 "$work"
        chown nobody "$folder"
        "${user[@]}" test -w "$folder" ||
            { left_out PostgreSQL "it does not run as root, and the user nobody could not reach COMPARE_DIR"; return; }
    fi
    run "${user[@]}" initdb --pgdata "$folder" --username compare --auth trust --no-sync
    "${user[@]}" postgres -D "$folder" -h 127.0.0.1 -p "${ports[postgres]}" -k '' \
        -c max_connections=$((transfer_callers + 10)) >"$work/postgres.log" 2>&1 &
    nodes+=($!) pids[postgres]=$!
    until_up postgres sql -c 'select 1'
    run sql -v accounts="$accounts" -f "$scripts/compare/ledger.sql"
    ledgers+=(postgres)
    notes+=("**PostgreSQL** $(postgres --version | awk '{ print $3 }'): one server, **not replicated**, with default \
settings (synchronous commit). A transfer is one call of a stored function. It is measured with its own load program, \
\`pgbench\`, with prepared statements and without warm-up.")
}

measure_postgres() { # measure_postgres WORKLOAD CALLERS
    local account="random(0, $accounts - 1)" before rate transfers cpu
    [[ $1 == uniform ]] || account="random_zipfian(0, $accounts - 1, 1.5)"
    cat >"$work/transfer.sql" <<SCRIPT
\\set one $account
\\set other $account
\\set other case when :other = :one then (:one + 1) % $accounts else :other end
\\set amount random(1, 100)
\\set id random(0, 9000000000000000000)
select transfer(:id, :one, :other, :amount);
SCRIPT
    rm -f -- "$work"/latencies.*
    before=$(family_ticks "${pids[postgres]}")
    run pgbench -h 127.0.0.1 -p "${ports[postgres]}" -U compare --no-vacuum --protocol prepared --client "$2" \
        --jobs "$(nproc)" --time "$seconds" --file "$work/transfer.sql" --log --log-prefix "$work/latencies" postgres
    rate=$(awk '$1 == "tps" { rate = $3 } END { print rate }' "$work/out")
    transfers=$(cat "$work"/latencies.* | wc -l)
    cpu=$(cpu_since postgres "$before" "$transfers")
    [[ $(sql -c 'select sum(balance) = count(*) * 10000000000 from accounts') == t ]] ||
        quit 3 "money is not conserved in PostgreSQL"
    # The third field of the log is a transaction's latency in µs, or a word if it failed.
    cut -d ' ' -f 3 "$work"/latencies.* | sort -n | awk -v rate="$rate" -v cpu="$cpu" '
        function at(share) { return micros[int(share * (n - 1)) + 1] / 1000 }
        /^[0-9]/ { micros[++n] = $1 }
        END { print rate, at(0.5), at(0.99), at(0.999), cpu, NR - n }'
}
