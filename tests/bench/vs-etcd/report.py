"""Formats the samples, given as {figure: {system: [value]}}, as a Markdown table and an SVG plot."""

from html import escape
from statistics import median
from typing import NamedTuple

COLORS = {"Holdfast": "#1f6fb5", "etcd": "#9aa3ad"}


class Figure(NamedTuple):
    title: str
    unit: str
    better: str = "lower"


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def table(samples):
    lines = ["| Median (range) | Holdfast | etcd | Ratio |", "|---|---|---|---|"]
    for figure, systems in samples.items():
        ours, theirs = systems["Holdfast"], systems.get("etcd")
        cells = [
            f"{number(median(it))}{figure.unit} ({number(min(it))}–{number(max(it))})" if it else ""
            for it in (ours, theirs)
        ]
        ratio = f"{median(ours) / median(theirs):.2f}" if theirs else ""
        lines.append(f"| {' | '.join([figure.title, *cells, ratio])} |")
    return "\n".join(lines) + "\n"


def plot(samples):
    """Draws a pair of bars for each comparison. Each pair has its own scale, starting at zero."""
    shapes, y = [], 0
    for figure, systems in samples.items():
        if "etcd" not in systems:
            continue
        y += 26
        shapes.append(
            f'<text x="16" y="{y}"><tspan font-weight="bold">{escape(figure.title)}</tspan>'
            f" ({figure.better} is better)</text>"
        )
        for name, color in COLORS.items():
            value = median(systems[name])
            width = 460 * value / max(map(median, systems.values()))
            y += 21
            shapes += [
                f'<text x="16" y="{y}">{name}</text>',
                f'<rect x="84" y="{y - 13}" width="{width:.1f}" height="17" fill="{color}"/>',
                f'<text x="{90 + width:.1f}" y="{y}">{number(value)}{figure.unit}</text>',
            ]
        y += 8
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="640" height="{y + 12}" role="img"'
        ' font-family="sans-serif" font-size="13" fill="#1f2328">\n'
        "<title>Holdfast compared with etcd</title>\n"
        '<rect width="100%" height="100%" fill="white"/>'
    )
    return "\n".join([head, *shapes, "</svg>\n"])
