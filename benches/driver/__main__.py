"""Measures RaftKV in scenarios, and prints a Markdown section for each. docs/measuring.md is the manual."""

import argparse
import os
import signal
import sys
from pathlib import Path

import pages
from bench import Bench
from charts import Chart
from errors import RunError, UsageError
from options import FIGURES, Options, add_flags, given
from processes import say, stop_all
from results import Results
from scenario import NODE_AND_LOAD, Scenario
from scenarios import SCENARIOS

EPILOG = """Each option has a variable, such as COMPARE_VALUE_SIZE, and some scenarios have defaults of their own.
Exit codes: 0 done, 2 bad usage, 3 a scenario failed, 130 interrupted."""
STOP_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP


def files(scenario: Scenario, options: Options) -> tuple[Path, Path]:
    """The results of a finished run and of an unfinished one, which must not replace them."""
    return options.results / f"{scenario.name}.json", options.results / f"{scenario.name}.partial.json"


def check(scenario: Scenario, options: Options) -> None:
    if scenario.programs and not Path("/proc/self/io").exists():
        raise UsageError("measuring requires Linux with /proc/PID/io")
    for flag, folder, programs in (
        ("--programs", options.programs, scenario.programs),
        ("--base", options.base, NODE_AND_LOAD),
    ):
        for program in programs:
            if folder and not os.access(folder / program, os.X_OK):
                raise UsageError(
                    f"{scenario.name} requires the program {folder / program}: build it, or choose another {flag}"
                )
    data = options.dir or options.programs
    if scenario.programs and not (data.is_dir() and os.access(data, os.W_OK)):
        raise UsageError(f"{data} is not a writable folder: choose one for the temporary data with --dir")
    try:
        options.results.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UsageError(f"cannot create {options.results} ({error.strerror}): choose another --results") from None
    scenario.check(options)


def publish(scenario: Scenario, results: Results, page: Path | None) -> None:
    """Prints the section. With a page, it also writes the section and its charts."""
    parts = scenario.describe(results)
    paragraphs = [
        f"## {scenario.title}",
        "" if results.finished else "**The run did not finish, so figures are missing.**",
        *(part.markdown() if isinstance(part, Chart) else part for part in parts),
        "\n".join(f"- {note}" for note in results.notes),
        results.origin and f"{results.origin} [The driver](measuring.md#scenarios) repeats this as `{scenario.name}`.",
    ]
    section = "\n\n".join(filter(None, paragraphs)) + "\n"
    print(section, end="", flush=True)
    if page:
        for chart in (part for part in parts if isinstance(part, Chart)):
            (page.parent / "charts").mkdir(exist_ok=True)
            (page.parent / "charts" / chart.file).write_text(chart.svg())
        pages.replace(page, scenario.marker or scenario.name, section)


def measure(scenario: Scenario, options: Options) -> None:
    finished, partial = files(scenario, options)
    bench = Bench(options, partial)
    try:
        with bench:
            bench.results.origin = pages.origin(options) if scenario.programs else ""
            scenario.measure(bench)
        bench.results.finished = True
        bench.results.save(finished)
        partial.unlink(missing_ok=True)
    finally:
        if bench.results.finished or bench.results.samples:
            say(f"the results are in {finished if bench.results.finished else partial}")
            publish(scenario, bench.results, options.page if bench.results.finished else None)


def draw(scenario: Scenario, options: Options) -> None:
    saved = [file for file in files(scenario, options) if file.exists()]
    if not saved:
        raise UsageError(
            f"{options.results} has no results of {scenario.name}: measure it, or choose another --results"
        )
    publish(scenario, Results.read(saved[0]), options.page)


def plan(arguments: argparse.Namespace) -> list[tuple[Scenario, Options]]:
    """Checks all scenarios first, so that a mistake does not show after an hour."""
    values = given(arguments)
    names = list(dict.fromkeys(arguments.scenarios))
    if figures := values.get("figures"):
        needed = {FIGURES[figure] for figure in figures}
        if missing := needed - set(names):
            raise UsageError(f"these --figures also require the scenarios: {' '.join(sorted(missing))}")
        names = [name for name in names if name in needed or name not in FIGURES.values()]
    steps = [(SCENARIOS[name], Options(**{**SCENARIOS[name].defaults, **values})) for name in names]
    for scenario, options in steps:
        if options.page:
            pages.split(options.page, scenario.marker or scenario.name)
        if not arguments.draw:
            check(scenario, options)
    return steps


def interrupt(*_: object) -> None:
    # A second signal must not cut the cleanup short.
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python3 benches/driver", description=__doc__, epilog=EPILOG, allow_abbrev=False
    )
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS, metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument("--draw", action="store_true", help="use the saved results instead of measuring")
    add_flags(parser)
    arguments = parser.parse_intermixed_args()
    for number in STOP_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:  # As it is under nohup.
            signal.signal(number, interrupt)
    code = 0
    try:
        for place, (scenario, options) in enumerate(plan(arguments)):
            if place:
                print()
            try:
                (draw if arguments.draw else measure)(scenario, options)
            except (RunError, OSError) as error:
                say(f"{scenario.name} failed: {error}")
                code = 3
    except UsageError as error:
        say(str(error))
        return 2
    except KeyboardInterrupt:
        say("interrupted")
        return 130
    finally:
        stop_all()
    return code


if __name__ == "__main__":
    sys.exit(main())
