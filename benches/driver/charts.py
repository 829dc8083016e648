"""Charts of horizontal bars in groups, as SVG."""

from collections.abc import Mapping
from dataclasses import dataclass
from html import escape

WIDTH, MARGIN, BARS_LEFT, BAR_LENGTH, BAR_PITCH = 760, 20, 110, 430, 22
# A chart has its own background, so it is legible even if the page's theme is not the browser's.
# The colours are from Okabe and Ito's palette for colour-blind readers.
STYLE = """
text { font: 13px sans-serif; fill: #1f2328 }
.title { font-size: 17px; font-weight: bold } .group { font-weight: bold } .unit { fill: #59636e }
.card { fill: #ffffff; stroke: #d1d9e0 } .bar0 { fill: #0072b2 } .bar1 { fill: #e69f00 } .bar2 { fill: #009e73 }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 } .unit { fill: #9ba5b0 } .card { fill: #0d1117; stroke: #3d444d } .bar0 { fill: #56b4e9 }
}
"""


@dataclass(frozen=True)
class Bar:
    value: float
    label: str


@dataclass(frozen=True)
class Chart:
    file: str
    title: str
    unit: str
    # The bars of each group by their series, of which there are at most three. Each group has its own scale.
    groups: Mapping[str, Mapping[str, Bar]]

    def markdown(self) -> str:
        return f"![{self.title}](charts/{self.file})"

    def svg(self) -> str:
        series = list(dict.fromkeys(name for bars in self.groups.values() for name in bars))
        parts = [
            _text(MARGIN, 32, self.title, 'class="title"'),
            _text(MARGIN, 53, f"{self.unit} Each group has its own scale.", 'class="unit"'),
        ]
        y = 58
        for group, bars in self.groups.items():
            parts.append(_text(MARGIN, y + 24, group, 'class="group"'))
            y += 32
            longest = max(bar.value for bar in bars.values()) or 1
            for name, bar in bars.items():
                length = max(1, round(BAR_LENGTH * bar.value / longest))
                parts += [
                    _text(BARS_LEFT - 8, y + 13, name, 'text-anchor="end"'),
                    f'<rect class="bar{series.index(name)}" x="{BARS_LEFT}" y="{y}" width="{length}" height="17"/>',
                    _text(BARS_LEFT + length + 8, y + 13, bar.label),
                ]
                y += BAR_PITCH
        height = y + MARGIN
        head = [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
            f"<title>{escape(self.title)}</title>",
            f"<style>{STYLE}</style>",
            f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6"/>',
        ]
        return "\n".join([*head, *parts, "</svg>\n"])


def _text(x: int, y: int, text: str, attributes: str = "") -> str:
    return f'<text x="{x}" y="{y}" {attributes}>{escape(text)}</text>'
