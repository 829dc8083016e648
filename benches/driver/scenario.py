"""A scenario measures into `Results`, and describes them in a section. The section depends on nothing else, so it can
be drawn again from saved results, and from those of a run that did not finish."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from bench import Bench
from charts import Chart
from options import Options
from results import Results

# Paragraphs, tables and charts. Empty strings are left out.
Section = Sequence[str | Chart]
NODE_AND_LOAD = ("raft-kv", "raft-kv-benchmark")
WITH_CLIENT = (*NODE_AND_LOAD, "raft-kv-client")


@dataclass(frozen=True)
class Scenario:
    name: str
    title: str
    measure: Callable[[Bench], None]
    describe: Callable[[Results], Section]
    programs: Sequence[str] = NODE_AND_LOAD
    # Options whose defaults differ for this scenario.
    defaults: Mapping[str, Any] = field(default_factory=dict)
    # Raises UsageError, before any scenario is measured.
    check: Callable[[Options], None] = lambda _: None
    # The name in the page's markers, if it is not the scenario's.
    marker: str = ""
    # Words a work's name for a reader outside the section.
    caption: Callable[[str], str] = str


def method(results: Results, latencies: bool = True) -> str:
    text = f"Closed loops of {results.options.duration:g} s, measured in turn; rounds: {results.options.rounds}."
    return f"{text} Latencies are in milliseconds." if latencies else text
