"""`python -m loadtest.picture` draws docs/images/speed.svg from docs/benchmarks.md."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

DOCS: Final = Path(__file__).parents[1] / "docs"
PICTURE: Final = DOCS / "images" / "speed.svg"
BARS: Final = (
    ("v2", "write", "PUT, 64 connections"),
    ("v2", "read", "GET quorum=true, 64 connections"),
    ("v3", "write", "v3 Put, 64 in flight, h2load"),
    ("v3", "read", "v3 linearizable Range, 64 in flight, h2load"),
)
"""Each item names the API, the operation, and the table row with the throughput of both servers."""

_HEAD: Final = """<svg xmlns="http://www.w3.org/2000/svg" role="img"
 width="600" viewBox="0 0 600 {height}">
<title>{title}</title>
<style>
text {{ font: 18px system-ui, "Segoe UI", "DejaVu Sans", sans-serif; fill: #1f2430 }}
.paper {{ fill: #fff }} .api {{ font-size: 30px; font-weight: 700 }} .quiet {{ fill: #5c6370 }}
.ours {{ fill: #3f51b5 }} .theirs {{ fill: #b4bac6 }} .more {{ font-weight: 700 }}
@media (prefers-color-scheme: dark) {{
text {{ fill: #e8eaf0 }} .paper {{ fill: #1e2129 }} .quiet {{ fill: #a3a9b8 }}
.ours {{ fill: #8c9eff }} .theirs {{ fill: #5a6072 }} }}
</style>
<rect class="paper" width="600" height="{height}" rx="8"/>
<rect class="ours" x="116" y="20" width="18" height="18"/><text x="142" y="35">vard_http</text>
<rect class="theirs" x="240" y="20" width="18" height="18"/><text x="266" y="35">etcd</text>
<text class="quiet" x="584" y="35" text-anchor="end">requests a second</text>
"""


def read_throughput(page: str, row: str) -> tuple[int, int]:
    """Returns the throughput of vard_http and of etcd from the first table that has the row."""
    found = re.search(rf"^\| {re.escape(row)} \|\D*([\d,]+)[^|]*\| ([\d,]+)", page, re.MULTILINE)
    assert found is not None, f"no row {row}"
    ours, theirs = (int(each.replace(",", "")) for each in found.groups())
    return ours, theirs


def draw(page: str) -> str:
    """Returns an SVG with two bars for each item of BARS, labelled with their ratio."""
    bars = [(api, what, *read_throughput(page, row)) for api, what, row in BARS]
    longest = max(max(ours, theirs) for _, _, ours, theirs in bars)
    caption = "requests a second, three members, 64 clients"
    title = "; ".join(
        f"{api} {what}: {ours:,}, etcd {theirs:,}" for api, what, ours, theirs in bars
    )
    parts = [_HEAD.format(height=82 + 60 * len(bars), title=f"{caption}: {title}")]
    for at, (api, what, ours, theirs) in enumerate(bars):
        y = 62 + 60 * at + 16 * (api == "v3")
        if what == "write":
            parts.append(f'<text class="api" x="16" y="{y + 56}">{api}</text>')
        parts.append(f'<text x="66" y="{y + 28}">{what}</text>')
        for kind, count, top in (("ours", ours, y), ("theirs", theirs, y + 22)):
            width = round(316 * count / longest)
            parts.append(f'<rect class="{kind}" x="116" y="{top}" width="{width}" height="20"/>')
            more = f' <tspan class="more">{ours / theirs:.1f} x</tspan>' if kind == "ours" else ""
            parts.append(f'<text x="{124 + width}" y="{top + 16}">{count:,}{more}</text>')
    return "\n".join([*parts, "</svg>\n"])


if __name__ == "__main__":
    PICTURE.write_text(draw((DOCS / "benchmarks.md").read_text()))
