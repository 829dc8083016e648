"""A chart of the page's table of plugin cost, which `make bench` writes. Nothing is measured here."""

import re
from pathlib import Path

import pages
from bench import Bench
from charts import Bar, Chart
from errors import UsageError
from options import REPOSITORY, Options
from results import Results
from scenario import Scenario, Section

ROW = re.compile(r"^\| (.+?) \| ([0-9.]+) µs \| ([0-9.]+) µs \| ([0-9.]+) \|", re.MULTILINE)


def rows(options: Options) -> list[tuple[str, str, str, str]]:
    page: Path = options.page or REPOSITORY / "docs/benchmarks.md"
    found = ROW.findall(pages.split(page, "plugin cost")[1])
    if not found:
        raise UsageError(f"the table of plugin cost in {page} has no rows of microseconds: run make bench")
    return found


def measure(bench: Bench) -> None:
    for work, plugin, native, ratio in rows(bench.options):
        bench.record((work, "plugin"), {"micros": float(plugin), "ratio": float(ratio)})
        bench.record((work, "native"), {"micros": float(native)})


def describe(results: Results) -> Section:
    groups: dict[str, dict[str, Bar]] = {}
    for case in results.cases():
        micros, ratio = results.median(case, "micros") or 0, results.median(case, "ratio")
        groups.setdefault(case[0], {})[case[1]] = Bar(
            micros, f"{micros:.2f} µs" + (f" ({ratio:.2f} × native)" if ratio else "")
        )
    title = "The key-value plugin in WebAssembly, and compiled natively"
    chart = Chart("plugin-cost.svg", title, "Microseconds per operation; less is better.", groups)
    return [chart, "[Plugin cost](#plugin-cost) has the method. A ratio is the median of the rounds' ratios."]


SCENARIO = Scenario("plugin-chart", "Plugin against native", measure, describe, programs=())
