"""Draws ratios by a count as lines on a logarithmic scale: an SVG for light and dark pages."""

import math
from dataclasses import dataclass
from xml.sax.saxutils import escape

from measure.bar_chart import STYLE

WIDTH, HEIGHT = 880, 560
LEFT, RIGHT, TOP, BOTTOM = 56, 570, 72, 516
LABEL_HEIGHT = 16
COLORS = ("#2f81f7", "#2da44e", "#d4751a", "#a371f7", "#e5534b", "#1b9aaa", "#bf8700", "#db61a2", "#768390")


@dataclass(frozen=True)
class Series:
    """A line. With only one ratio, it is drawn as a square."""

    name: str
    # Those of one group have the same color.
    group: str
    ratios: dict[int, float]
    is_dashed: bool = False


def text(x: float, y: float, words: str, attributes: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(words)}</text>'


def draw(title: str, subtitle: str, counts: dict[int, str], series: list[Series]) -> str:
    """The SVG file. The `counts` come with their labels."""
    logarithms = [0.0, *(math.log2(ratio) for each in series for ratio in each.ratios.values())]
    low, high = math.floor(min(logarithms)), math.floor(max(logarithms)) + 1
    xs = {count: LEFT + (RIGHT - LEFT) * (count - min(counts)) / (max(counts) - min(counts)) for count in counts}

    def y(ratio: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * (math.log2(ratio) - low) / (high - low)

    lines = [text(16, 28, title, 'class="title"'), text(16, 48, subtitle, 'class="faint"')]
    for ratio in (2.0**exponent for exponent in range(low, high + 1)):
        lines.append(f'<line x1="{LEFT}" y1="{y(ratio):.1f}" x2="{RIGHT}" y2="{y(ratio):.1f}" class="{"one" if ratio == 1 else "grid"}"/>')
        lines.append(text(LEFT - 8, y(ratio) + 4, f"{ratio:g}", 'class="faint" text-anchor="end"'))
    lines += [text(xs[count], BOTTOM + 22, label, 'class="faint" text-anchor="middle"') for count, label in counts.items()]
    label_y, groups = 0.0, list(dict.fromkeys(each.group for each in series))
    for each in sorted(series, key=lambda each: -each.ratios[max(each.ratios)]):
        color, points = COLORS[groups.index(each.group) % len(COLORS)], [(xs[count], y(ratio)) for count, ratio in each.ratios.items()]
        stroke = f'fill="none" stroke="{color}" stroke-width="2"' + ' stroke-dasharray="5 4"' * each.is_dashed
        if len(points) == 1:
            lines += [f'<rect x="{x - 5:.1f}" y="{height - 5:.1f}" width="10" height="10" {stroke}/>' for x, height in points]
        else:
            path = " ".join(f"{x:.1f},{height:.1f}" for x, height in points)
            lines.append(f'<polyline points="{path}" {stroke}/>')
            lines += [f'<circle cx="{x:.1f}" cy="{height:.1f}" r="3" fill="{color}"/>' for x, height in points]
        label_y = max(label_y + LABEL_HEIGHT, points[-1][1] + 4)
        lines.append(text(RIGHT + 14, label_y, each.name, f'style="fill: {color}"'))
    body, size = "\n  ".join(lines), f'width="{WIDTH}" height="{HEIGHT}"'
    return f"""<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{escape(title)}">
  <style>{STYLE}  </style>
  <rect class="page" {size}/>
  {body}
</svg>
"""
