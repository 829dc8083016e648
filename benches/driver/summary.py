"""Tables over all scenarios: the headline figures, the page's overview, and the figures in which a peer is ahead."""

import re
from collections.abc import Container, Iterator, Mapping

from results import Case, Results
from scenarios import SCENARIOS, objects
from scenarios.peers import CLIENT, is_peer
from scenarios.real_size import WORKLOADS
from tables import table

SCRIPT = "RaftKV, TypeScript"
# Each row's text, scenario and case.
HEADLINES = [
    ("put, 1 caller", "peers", ("put 1", CLIENT)),
    ("put, 100 callers", "peers", ("put 100", CLIENT)),
    ("get, 100 callers", "peers", ("get 100", CLIENT)),
    *((f"{WORKLOADS[one][0]}, {{records:,}} records", "real-size", (WORKLOADS[one][0], "RaftKV")) for one in "ac"),
    ("transfer in the ledger plugin", "peers", ("uniform 64", CLIENT)),
    ("Rust object, command", "objects", (objects.REPLICATED, "RaftKV, Rust")),
    ("TypeScript object, command", "objects", (objects.REPLICATED, SCRIPT)),
    ("TypeScript object, query, one node", "objects", (objects.QUERY, SCRIPT)),
    ("TypeScript object, sum of {rows:,} rows, one node", "objects", (objects.ROWS, SCRIPT)),
    ("TypeScript object, computation, one node", "objects", (objects.COMPUTATION, SCRIPT)),
]
# The losses that decide whether RaftKV fits: each row's text, scenario, case and figure.
MAIN_LOSSES = [
    ("read-then-compare on hot keys, 4 shards", "transactions", ("zipfian", "RaftKV, txn-cas, shards: 4"), "rate"),
    ("transaction on hot keys, 4 shards", "transactions", ("zipfian", "RaftKV, txn, shards: 4"), "rate"),
    ("computation in TypeScript", "objects", (objects.COMPUTATION, SCRIPT), "rate"),
    ("sum of {rows:,} rows in TypeScript", "objects", (objects.ROWS, SCRIPT), "rate"),
    ("put, 1 caller", "peers", ("put 1", CLIENT), "rate"),
    ("loading {records:,} records", "real-size", ("load", "RaftKV"), "written"),
]
PLUGIN_WORKS = {
    "put, batches of 64": "the plugin's batched put",
    "get": "the plugin's get",
    "get, batches of 64": "the plugin's batched get",
    "counter, one command a batch": "a command of the template's counter",
}
# Figures in which less is better. Of two with one title, the later counts if it was measured.
COSTS = {
    "p99": "p99",
    "cpu": "CPU",
    "settled_cpu": "CPU",
    "watched": "CPU",
    "resumed": "CPU to resume",
    "ack_p99": "p99 of events",
    "seconds": "time",
    "written": "bytes written",
    "disk": "size on disk",
    "heap": "heap",
}
NOISE = 0.05


def _peers(results: Results, case: Case) -> list[Case]:
    return [other for other in results.cases(case[0]) if is_peer(other[1])]


def _times(ratio: float) -> str:
    return f"{ratio:.1f}" if ratio >= 2 else f"{ratio:.2f}" if ratio >= 0.1 else f"{ratio:.2g}"


def _link(text: str, scenario: str) -> str:
    anchor = re.sub(r"[^a-z0-9 -]", "", SCENARIOS[scenario].title.lower()).replace(" ", "-")
    return f"[{text}](#{anchor})"


def _is_loss(figure: str, ratio: float) -> bool:
    return ratio < 1 - NOISE if figure == "rate" else ratio > 1 + NOISE


def headlines(measured: Mapping[str, Results], without: Container[Case] = ()) -> str:
    rows = []
    for text, name, case in HEADLINES:
        if case in without:
            continue
        if (results := measured.get(name)) and (rate := results.median(case, "rate")) is not None:
            ratios = {peer[1]: results.ratio(case, peer, "rate") for peer in _peers(results, case)}
            against = ", ".join(f"{_times(ratio)} × {peer}" for peer, ratio in ratios.items() if ratio is not None)
            rows.append([text.format(**vars(results.options)), against, f"{rate:,.0f}"])
    return table(["work", "RaftKV's rate", "calls a second"], rows, 2)


def _main_losses(measured: Mapping[str, Results]) -> dict[Case, list[str]]:
    rows = {}
    for text, name, case, figure in MAIN_LOSSES:
        if results := measured.get(name):
            ratios = {peer[1]: results.ratio(case, peer, figure) for peer in _peers(results, case)}
            known = sorted((ratio, peer) for peer, ratio in ratios.items() if ratio is not None)
            if against := ", ".join(f"{_times(ratio)} × {peer}" for ratio, peer in known if _is_loss(figure, ratio)):
                rows[case] = [_link(text.format(**vars(results.options)), name), COSTS.get(figure, figure), against]
    return rows


def _plugin_costs(results: Results | None) -> Iterator[list[str]]:
    for work, text in PLUGIN_WORKS.items():
        if results and (ratio := results.median((work, "RaftKV"), "ratio")):
            yield [f"[{text}](plugin-cost.md), without Raft", "time", f"{_times(ratio)} × native code"]


def overview(measured: Mapping[str, Results]) -> str:
    """The page's first screen."""
    lost = _main_losses(measured)
    rows = [*_plugin_costs(measured.get("plugin-cost")), *lost.values()]
    return f"{headlines(measured, lost)}\n\n## Where RaftKV loses\n\n{table(['work', 'figure', 'RaftKV has'], rows, 3)}"


def _worse(results: Results, case: Case, peer: Case) -> Iterator[str]:
    if (rate := results.ratio(case, peer, "rate")) is not None and _is_loss("rate", rate):
        yield f"rate {_times(rate)}"
    costs = {title: ratio for name, title in COSTS.items() if (ratio := results.ratio(case, peer, name))}
    yield from (f"{title} {_times(ratio)}" for title, ratio in costs.items() if ratio > 1 + NOISE)


def losses(measured: Mapping[str, Results]) -> str:
    rows = []
    for name, results in measured.items():
        scenario = SCENARIOS[name]
        for case in results.cases():
            worse = {peer[1]: ", ".join(_worse(results, case, peer)) for peer in _peers(results, case)}
            if not is_peer(case[1]) and any(worse.values()):
                against = "; ".join(f"**{peer}**: {figures}" for peer, figures in worse.items() if figures)
                rows.append(f"| {_link(name, name)} | {scenario.caption(case[0])} | {case[1]} | {against} |")
    if not rows:
        return f"No measured system is ahead by more than {NOISE * 100:.0f} %."
    text = f"Another system is ahead by more than {NOISE * 100:.0f} % in these figures, given as multiples of its own."
    return "\n".join([text, "", "| section | work | system | against |", "|---|---|---|---|", *rows])
