# Turns the measurements of benches/scripts/compare.sh into a Markdown table of medians and ratios.
#
# An input line is: workload, callers, system, operations a second, p50, p99 and p99.9 in ms, server CPU
# in µs, errors; further fields are ignored.
# A figure that is not known is "-". The nth line of a workload, callers and system is round n.

BEGIN {
    RATE = 4; P50 = 5; P99 = 6; P999 = 7; CPU = 8; ERRORS = 9
    systems = split("etcd nats redis postgres unary leader client", order, " ")
    peer["etcd"] = title["etcd"] = "etcd"
    peer["nats"] = title["nats"] = "NATS"
    peer["redis"] = title["redis"] = "Redis"
    peer["postgres"] = title["postgres"] = "PostgreSQL"
    title["unary"] = "RaftKV, unary, any node"
    title["leader"] = "RaftKV, unary, at the leader"
    title["client"] = "RaftKV, client library"
}

{
    work = $1 " " $2
    if (!(work in known)) { known[work] = 1; works[++count] = work }
    present[$3] = 1
    round = ++rounds[work, $3]
    for (field = RATE; field <= CPU; field++) value[work, $3, field, round] = $field
    errors[work, $3] += $ERRORS
}

function median(list, n,   i, j, held) {
    for (i = 2; i <= n; i++)
        for (j = i; j > 1 && list[j - 1] > list[j]; j--) {
            held = list[j]; list[j] = list[j - 1]; list[j - 1] = held
        }
    return n % 2 ? list[(n + 1) / 2] : (list[n / 2] + list[n / 2 + 1]) / 2
}

function figure(work, name, field, format,   i, list) {
    if (value[work, name, field, 1] == "-") return "-"
    for (i = 1; i <= rounds[work, name]; i++) list[i] = value[work, name, field, i] + 0
    return sprintf(format, median(list, rounds[work, name]))
}

function ratio(work, name, other, field,   i, n, list) {
    if (name in peer) return ""
    for (i = 1; i <= rounds[work, name]; i++)
        if (value[work, other, field, i] + 0 > 0)
            list[++n] = value[work, name, field, i] / value[work, other, field, i]
    return n ? sprintf("%.2f", median(list, n)) : "-"
}

# Adds a cell to the current line; `head` is the title of its column.
function add(head, text) {
    cell[0, ++column] = head
    cell[lines, column] = text
    if (length(head) > width[column]) width[column] = length(head)
    if (length(text) > width[column]) width[column] = length(text)
}

function add_line(work, name,   part, i) {
    lines++; column = 0
    split(work, part, " ")
    add("workload", part[1]); add("callers", part[2]); add("system", title[name])
    add("ops/s", figure(work, name, RATE, "%.0f"))
    add("p50", figure(work, name, P50, "%.2f"))
    add("p99", figure(work, name, P99, "%.2f"))
    add("p99.9", figure(work, name, P999, "%.2f"))
    add("CPU (us)", figure(work, name, CPU, "%.1f"))
    add("errors", errors[work, name] "")
    for (i = 1; i <= systems; i++)
        if (order[i] in peer && order[i] in present) {
            add("ops/s : " peer[order[i]], ratio(work, name, order[i], RATE))
            add("CPU : " peer[order[i]], ratio(work, name, order[i], CPU))
        }
}

function is_text(place) { return place == 1 || place == 3 }

function print_line(line,   i) {
    for (i = 1; i <= column; i++) printf "| %" (is_text(i) ? "-" : "") width[i] "s ", cell[line, i]
    print "|"
}

function print_rule(   i, rule) {
    for (i = 1; i <= column; i++) {
        rule = sprintf("%" (width[i] + 1) "s", "")
        gsub(/ /, "-", rule)
        printf "|%s%s", rule, (is_text(i) ? "-" : ":")
    }
    print "|"
}

END {
    for (w = 1; w <= count; w++)
        for (s = 1; s <= systems; s++)
            if ((works[w], order[s]) in rounds) add_line(works[w], order[s])
    print_line(0)
    print_rule()
    for (l = 1; l <= lines; l++) print_line(l)
}
