"""Draws the ratios of a suite's rows as one SVG bar chart, on a logarithmic scale."""

import math
from collections.abc import Iterator, Sequence
from html import escape
from typing import NamedTuple

_PANELS = 2
_PANEL_WIDTH_PX = 470
_AXIS_PX = 340
_DOUBLING_PX = 26
_MAX_DOUBLINGS = 3
_TOP_PX = 66
_ROW_PX = 22

_STYLE = """<style>
text { font: 13px system-ui, "Segoe UI", "DejaVu Sans", sans-serif; fill: #1f2430 }
.paper { fill: #fff } .heading { font-size: 16px; font-weight: 700 } .axis { stroke: #5c6370 }
.better { fill: #3f51b5 } .worse { fill: #d9730d } .unclear { fill: #8b919e }
@media (prefers-color-scheme: dark) {
text { fill: #e8eaf0 } .paper { fill: #1e2129 } .axis { stroke: #a3a9b8 }
.better { fill: #8c9eff } .worse { fill: #ffab5e } }
</style>"""


class Bar(NamedTuple):
    """Shows how many times better vard_http is. Below 1, the reference is better."""

    label: str
    advantage: float
    is_clear: bool = True
    """Is false unless the same server is better in all pairs."""


def draw(reference: str, subject: str, bars: Sequence[Bar]) -> str:
    """Returns the chart. Its bars fill the left panel first, and then the right one."""
    rows_per_panel = math.ceil(len(bars) / _PANELS)
    width = _PANELS * _PANEL_WIDTH_PX
    height = _TOP_PX + rows_per_panel * _ROW_PX + 12
    heading = f"vard_http compared with {reference}: {subject}"
    legend = (
        "Right of the line, vard_http is better by this factor."
        " Grey means no clear difference. The scale is logarithmic, and ends at 8."
    )
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" role="img" viewBox="0 0 {width} {height}">',
        f"<title>{escape(heading)}</title>",
        _STYLE,
        f'<rect class="paper" width="{width}" height="{height}" rx="8"/>',
        f'<text class="heading" x="16" y="28">{escape(heading)}</text>',
        f'<text x="16" y="48">{legend}</text>',
    ]
    for index, bar in enumerate(bars):
        panel, row = divmod(index, rows_per_panel)
        parts.extend(_bar(bar, panel * _PANEL_WIDTH_PX, _TOP_PX + row * _ROW_PX))
    return "\n".join([*parts, "</svg>\n"])


def _bar(bar: Bar, left: int, top: int) -> Iterator[str]:
    axis = left + _AXIS_PX
    length = round(min(abs(math.log2(bar.advantage)), _MAX_DOUBLINGS) * _DOUBLING_PX)
    better = bar.advantage >= 1
    style = "better" if better else "worse"
    if not bar.is_clear:
        style = "unclear"
    start = axis if better else axis - length
    yield f'<text x="{left + 16}" y="{top + 15}">{escape(bar.label)}</text>'
    yield f'<rect class="{style}" x="{start}" y="{top + 3}" width="{length}" height="16"/>'
    yield f'<path class="axis" d="M{axis} {top}v{_ROW_PX}"/>'
    yield f'<text x="{start + length + 5}" y="{top + 15}">{bar.advantage:.2f}</text>'
