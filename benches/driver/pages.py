"""The marked sections of a Markdown page, and the line that says where a section's figures come from."""

import datetime
import os
import platform
import re
from contextlib import suppress
from pathlib import Path

from charts import Chart
from errors import RunError, UsageError
from options import REPOSITORY, Options
from processes import run
from results import Results
from scenario import Scenario


def split(page: Path, marker: str) -> tuple[str, str, str]:
    """The text up to and including the first marker, between the two, and from the second on."""
    begin, end = f"<!-- {marker}: begin -->\n", f"<!-- {marker}: end -->"
    try:
        text = page.read_text()
    except OSError as error:
        raise UsageError(f"cannot read the page {page}: {error.strerror}") from None
    if text.count(begin) != 1 or text.count(end) != 1 or text.index(begin) > text.index(end):
        raise UsageError(f"{page} needs the lines '{begin.strip()}' and '{end}', once each and in this order")
    first, last = text.index(begin) + len(begin), text.index(end)
    return text[:first], text[first:last], text[last:]


def replace(page: Path, marker: str, section: str) -> None:
    before, _, after = split(page, marker)
    page.write_text(before + section + after)


def section(scenario: Scenario, results: Results, page: Path | None) -> str:
    """With a page, it also writes the section's charts beside it."""
    parts = scenario.describe(results)
    for part in parts:
        if page and isinstance(part, Chart):
            (page.parent / "charts").mkdir(exist_ok=True)
            (page.parent / "charts" / part.file).write_text(part.svg())
    paragraphs = [
        f"## {scenario.title}",
        "" if results.finished else "**The run did not finish, so figures are missing.**",
        *(part.markdown() if isinstance(part, Chart) else part for part in parts),
        "\n".join(f"- {note}" for note in results.notes),
        results.origin and f"{results.origin} [The driver](measuring.md#scenarios) repeats this as `{scenario.name}`.",
    ]
    return "\n\n".join(filter(None, paragraphs)) + "\n"


def changes(commit: str, *ignored: str) -> list[str]:
    """The tracked files that differ from the commit, apart from documentation."""
    excluded = [f":!{path}" for path in ("docs", "*.md", *ignored)]
    return run(["git", "-C", REPOSITORY, "diff", "--name-only", commit, "--", *excluded]).splitlines()


def origin(options: Options) -> str:
    build = run([options.programs / "raft-kv", "--version"]).strip().partition(" ")[2]
    # Uncommitted edits concern only the programs that were built here.
    if options.programs.is_relative_to(Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")).resolve()):
        with suppress(RunError):
            if changes("HEAD"):
                build = build.replace(")", "-dirty)")
    if options.profile:
        build += f", build profile `{options.profile}`"
    system = "Linux"
    with suppress(OSError):
        system = platform.freedesktop_os_release()["PRETTY_NAME"]
    models = re.findall(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE) or [
        platform.machine()
    ]
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    file_system = run(["df", "--output=fstype", options.dir or options.programs]).split()[-1]
    return (
        f"Measured on {datetime.datetime.now(datetime.UTC):%F} with RaftKV {build}.\n"
        f"Machine: {len(os.sched_getaffinity(0))} cores of {models[0]}, {memory_gib:.0f} GiB of memory, {system}, "
        f"file system {file_system}.\n"
        "The load and all servers share this machine and one disk."
    )
