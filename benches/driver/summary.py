"""Tables over all scenarios: the README's headline figures, and the figures in which a peer is ahead."""

import re
from collections.abc import Iterator, Mapping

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


def headlines(measured: Mapping[str, Results]) -> str:
    rows = []
    for text, name, case in HEADLINES:
        if (results := measured.get(name)) and (rate := results.median(case, "rate")) is not None:
            ratios = {peer[1]: results.ratio(case, peer, "rate") for peer in _peers(results, case)}
            against = ", ".join(f"{_times(ratio)} × {peer}" for peer, ratio in ratios.items() if ratio is not None)
            rows.append([text.format(**vars(results.options)), against, f"{rate:,.0f}"])
    return table(["work", "RaftKV's rate", "calls a second"], rows, 2)


def _worse(results: Results, case: Case, peer: Case) -> Iterator[str]:
    if (rate := results.ratio(case, peer, "rate")) is not None and rate < 1 - NOISE:
        yield f"rate {_times(rate)}"
    costs = {title: ratio for name, title in COSTS.items() if (ratio := results.ratio(case, peer, name))}
    yield from (f"{title} {_times(ratio)}" for title, ratio in costs.items() if ratio > 1 + NOISE)


def losses(measured: Mapping[str, Results]) -> str:
    rows = []
    for name, results in measured.items():
        scenario = SCENARIOS[name]
        anchor = re.sub(r"[^a-z0-9 -]", "", scenario.title.lower()).replace(" ", "-")
        for case in results.cases():
            worse = {peer[1]: ", ".join(_worse(results, case, peer)) for peer in _peers(results, case)}
            if not is_peer(case[1]) and any(worse.values()):
                against = "; ".join(f"**{peer}**: {figures}" for peer, figures in worse.items() if figures)
                rows.append(f"| [{name}](#{anchor}) | {scenario.caption(case[0])} | {case[1]} | {against} |")
    if not rows:
        return f"No measured system is ahead by more than {NOISE * 100:.0f} %."
    text = f"Another system is ahead by more than {NOISE * 100:.0f} % in these figures, given as multiples of its own."
    return "\n".join([text, "", "| section | work | system | against |", "|---|---|---|---|", *rows])
