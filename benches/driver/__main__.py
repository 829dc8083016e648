"""Measures RaftKV in scenarios, and prints a Markdown section for each. docs/measuring.md is the manual."""

import argparse
import multiprocessing
import os
import signal
import sys
import time
from pathlib import Path

import pages
from bench import Bench
from errors import RunError, UsageError
from options import FIGURES, REPOSITORY, Options, add_flags, given
from processes import say, stop_all
from results import Results
from scenario import NODE_AND_LOAD, Scenario
from scenarios import SCENARIOS
from whole_page import WholePage

EPILOG = """Each option has a variable, such as COMPARE_VALUE_SIZE, and some scenarios have defaults of their own.
Exit codes: 0 done, 2 bad usage, 3 a scenario failed, 130 interrupted."""
STOP_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP


def files(scenario: Scenario, options: Options) -> tuple[Path, Path]:
    """The results of a finished run and of an unfinished one, which must not replace them."""
    return options.results / f"{scenario.name}.json", options.results / f"{scenario.name}.partial.json"


def is_development(programs: Path) -> bool:
    stamp = programs / "COMMIT"  # Of scripts/build-base.sh.
    return programs.resolve().name == "debug" or (stamp.exists() and "dev" in stamp.read_text().split())


def check(scenario: Scenario, options: Options) -> None:
    if not Path("/proc/self/io").exists():
        raise UsageError("measuring requires Linux with /proc/PID/io")
    for flag, folder, programs in (
        ("--programs", options.programs, scenario.programs),
        ("--base", options.base, NODE_AND_LOAD),
    ):
        if folder and is_development(folder):
            if options.page and options.page.resolve().is_relative_to(REPOSITORY / "docs"):
                raise UsageError(f"{folder} has the development build: run make build, and choose another {flag}")
            say(f"warning: {folder} has the development build, which is several times slower than that of make build")
        for program in programs:
            if folder and not os.access(folder / program, os.X_OK):
                raise UsageError(
                    f"{scenario.name} requires the program {folder / program}: build it, or choose another {flag}"
                )
    data = options.dir or options.programs
    if not (data.is_dir() and os.access(data, os.W_OK)):
        raise UsageError(f"{data} is not a writable folder: choose one for the temporary data with --dir")
    try:
        options.results.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UsageError(f"cannot create {options.results} ({error.strerror}): choose another --results") from None
    scenario.check(options)


def publish(scenario: Scenario, results: Results, page: Path | None) -> None:
    """Prints the section. With a page, it also writes the section and its charts."""
    section = pages.section(scenario, results, page)
    print(section, end="", flush=True)
    if page:
        pages.replace(page, scenario.marker or scenario.name, section)


def measure(scenario: Scenario, options: Options) -> None:
    finished, partial = files(scenario, options)
    bench = Bench(options, partial)
    try:
        with bench:
            bench.results.origin = pages.origin(options)
            scenario.measure(bench)
        bench.results.finished = True
        bench.results.save(finished)
        partial.unlink(missing_ok=True)
    finally:
        if bench.results.finished or bench.results.samples:
            say(f"the results are in {finished if bench.results.finished else partial}")
            publish(scenario, bench.results, options.page if bench.results.finished else None)


def measure_apart(scenario: Scenario, options: Options) -> int:
    """Measures in a child process, because a scenario may leave the network for good. Returns the exit code."""

    def attempt() -> None:
        try:
            measure(scenario, options)
        except (UsageError, RunError, OSError) as error:
            say(f"{scenario.name} failed: {error}")
            sys.exit(2 if isinstance(error, UsageError) else 3)
        except KeyboardInterrupt:
            sys.exit(130)

    began, child = time.monotonic(), multiprocessing.get_context("fork").Process(target=attempt)
    child.start()
    try:
        child.join()
    finally:
        child.terminate()
        child.join()
    say(f"{scenario.name} took {time.monotonic() - began:.0f} s")
    return child.exitcode if child.exitcode in (0, 2) else 3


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


def run_scenarios(arguments: argparse.Namespace) -> int:
    code = 0
    for place, (scenario, options) in enumerate(plan(arguments)):
        if place:
            print()
        if arguments.draw:
            draw(scenario, options)
        else:
            code = max(code, measure_apart(scenario, options))
    return code


def run_page(arguments: argparse.Namespace) -> int:
    if len(arguments.scenarios) > 1:
        raise UsageError("page runs all its scenarios: name no others, and leave some out with --skip")
    page = WholePage(given(arguments))
    steps = [] if arguments.draw else page.remaining()
    for step in steps:
        check(*step)
    if failed := [scenario.name for scenario, options in steps if measure_apart(scenario, options)]:
        raise RunError(f"the page is unchanged: repeat the command to resume, or add --skip {','.join(failed)}")
    page.write()
    return 0


def interrupt(*_: object) -> None:
    # A second signal must not cut the cleanup short.
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python3 benches/driver", description=__doc__, epilog=EPILOG, allow_abbrev=False
    )
    choices = f"{', '.join(SCENARIOS)}; or page, for the whole benchmarks page"
    parser.add_argument("scenarios", nargs="+", choices=[*SCENARIOS, "page"], metavar="SCENARIO", help=choices)
    parser.add_argument("--draw", action="store_true", help="use the saved results instead of measuring")
    add_flags(parser)
    arguments = parser.parse_intermixed_args()
    for number in STOP_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:  # As it is under nohup.
            signal.signal(number, interrupt)
    try:
        return (run_page if "page" in arguments.scenarios else run_scenarios)(arguments)
    except (RunError, OSError) as error:
        say(str(error))
        return 3
    except UsageError as error:
        say(str(error))
        return 2
    except KeyboardInterrupt:
        say("interrupted")
        return 130
    finally:
        stop_all()


if __name__ == "__main__":
    sys.exit(main())
