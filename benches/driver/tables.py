"""Markdown tables that also read well on a terminal."""

from collections.abc import Callable, Mapping, Sequence
from statistics import median

from results import Case, Results

Column = Callable[[Results, Case], str]


def table(head: list[str], rows: list[list[str]], text_columns: int) -> str:
    """The first `text_columns` columns are aligned left, the others right."""
    widths = [max(len(row[column]) for row in [head, *rows]) for column in range(len(head))]

    def line(row: list[str]) -> str:
        cells = (cell.ljust(widths[at]) if at < text_columns else cell.rjust(widths[at]) for at, cell in enumerate(row))
        return f"| {' | '.join(cells)} |"

    rule = "|".join("-" * (width + 1) + ("-" if at < text_columns else ":") for at, width in enumerate(widths))
    return "\n".join([line(head), f"|{rule}|", *map(line, rows)])


def grid(results: Results, cases: Sequence[Case], columns: Mapping[str, Column], text_columns: int = 2) -> str:
    """A row for each case, or nothing without cases."""
    rows = [[column(results, case) for column in columns.values()] for case in cases]
    return table(list(columns), rows, text_columns) if rows else ""


def number(value: float | None, decimals: int) -> str:
    return "-" if value is None else f"{value:.{decimals}f}"


def work(_: Results, case: Case) -> str:
    return case[0]


def system(_: Results, case: Case) -> str:
    return case[1]


def figure(name: str, decimals: int = 0, unit: float = 1, summary: Callable[[list[float]], float] = median) -> Column:
    def cell(results: Results, case: Case) -> str:
        values = results.values(case, name)
        return number(summary(values) / unit if values else None, decimals)

    return cell


def ratio(name: str, other_system: str, decimals: int = 2) -> Column:
    """The figure as a multiple of another system's, for the same work."""

    def cell(results: Results, case: Case) -> str:
        return "" if case[1] == other_system else number(results.ratio(case, (case[0], other_system), name), decimals)

    return cell


def ratios(results: Results, other_system: str, figures: Mapping[str, str]) -> dict[str, Column]:
    """Columns for figures by their titles, or none if the other system was not measured."""
    if not any(system == other_system for _, system in results.cases()):
        return {}
    return {f"{title} : {other_system}": ratio(name, other_system) for title, name in figures.items()}


ERRORS = figure("errors", summary=sum)
