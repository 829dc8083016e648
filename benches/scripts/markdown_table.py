"""Markdown tables that also read well on a terminal, for the scripts that measure."""


def table(head: list[str], rows: list[list[str]], text_columns: int) -> str:
    """The first `text_columns` columns are aligned left, the others right."""
    widths = [max(len(row[column]) for row in [head, *rows]) for column in range(len(head))]

    def line(row: list[str]) -> str:
        cells = (cell.ljust(widths[at]) if at < text_columns else cell.rjust(widths[at]) for at, cell in enumerate(row))
        return f"| {' | '.join(cells)} |"

    rule = "|".join("-" * (width + 1) + ("-" if at < text_columns else ":") for at, width in enumerate(widths))
    return "\n".join([line(head), f"|{rule}|", *map(line, rows)])
