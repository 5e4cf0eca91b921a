"""Draws ratios by a count as lines on a logarithmic scale: an SVG for light and dark pages."""

import math
from xml.sax.saxutils import escape

from measure.bar_chart import STYLE

WIDTH, HEIGHT = 820, 460
LEFT, RIGHT, TOP, BOTTOM = 56, 590, 72, 416
LABEL_HEIGHT = 16
COLORS = ("#2f81f7", "#2da44e", "#d4751a", "#a371f7", "#e5534b", "#1b9aaa", "#bf8700", "#db61a2", "#768390")


def text(x: float, y: float, words: str, attributes: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(words)}</text>'


def draw(title: str, subtitle: str, counts: dict[int, str], series: dict[str, list[float]]) -> str:
    """The SVG file. Each series has a ratio for each of the `counts`, which come with their labels."""
    logarithms = [0.0, *(math.log2(ratio) for ratios in series.values() for ratio in ratios)]
    low, high = math.floor(min(logarithms)), math.floor(max(logarithms)) + 1
    xs = [LEFT + (RIGHT - LEFT) * (count - min(counts)) / (max(counts) - min(counts)) for count in counts]

    def y(ratio: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * (math.log2(ratio) - low) / (high - low)

    lines = [text(16, 28, title, 'class="title"'), text(16, 48, subtitle, 'class="faint"')]
    for ratio in (2.0**exponent for exponent in range(low, high + 1)):
        lines.append(f'<line x1="{LEFT}" y1="{y(ratio):.1f}" x2="{RIGHT}" y2="{y(ratio):.1f}" class="{"one" if ratio == 1 else "grid"}"/>')
        lines.append(text(LEFT - 8, y(ratio) + 4, f"{ratio:g}", 'class="faint" text-anchor="end"'))
    lines += [text(x, BOTTOM + 22, label, 'class="faint" text-anchor="middle"') for x, label in zip(xs, counts.values(), strict=True)]
    label_y = 0.0
    for number, (name, ratios) in enumerate(sorted(series.items(), key=lambda item: -item[1][-1])):
        color, points = COLORS[number % len(COLORS)], list(zip(xs, map(y, ratios), strict=True))
        path = " ".join(f"{x:.1f},{height:.1f}" for x, height in points)
        lines.append(f'<polyline points="{path}" fill="none" stroke="{color}" stroke-width="2"/>')
        lines += [f'<circle cx="{x:.1f}" cy="{height:.1f}" r="3" fill="{color}"/>' for x, height in points]
        label_y = max(label_y + LABEL_HEIGHT, points[-1][1] + 4)
        lines.append(text(RIGHT + 10, label_y, name, f'style="fill: {color}"'))
    body, size = "\n  ".join(lines), f'width="{WIDTH}" height="{HEIGHT}"'
    return f"""<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{escape(title)}">
  <style>{STYLE}  </style>
  <rect class="page" {size}/>
  {body}
</svg>
"""
