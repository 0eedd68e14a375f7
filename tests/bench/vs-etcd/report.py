"""Formats the samples, given as {figure: {system: [value]}}, as a Markdown table and an SVG plot."""

from html import escape
from statistics import median
from typing import NamedTuple

COLORS = {"Holdfast": "#1f6fb5", "Previous": "#8fb8dc", "etcd": "#9aa3ad"}


class Figure(NamedTuple):
    title: str
    unit: str
    better: str = "lower"


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def table(samples):
    """Has a column for each system, and one for Holdfast's ratio to each of the others."""
    names = [name for name in COLORS if any(name in systems for systems in samples.values())]
    head = ["Median (range)", *names, *(f"Ratio to {name.lower()}" for name in names[1:])]
    lines = [f"| {' | '.join(head)} |", "|---" * len(head) + "|"]
    for figure, systems in samples.items():
        ours, *others = (systems.get(name) for name in names)
        cells = [
            f"{number(median(it))}{figure.unit} ({number(min(it))}–{number(max(it))})" if it else ""
            for it in (ours, *others)
        ]
        ratios = [
            f"{median(ours) / median(it):.2f}" if ours and it and median(it) else ""
            for it in others
        ]
        lines.append(f"| {' | '.join([figure.title, *cells, *ratios])} |")
    return "\n".join(lines) + "\n"


def plot(samples):
    """Draws the bars of each comparison with etcd. Each group has its own scale, starting at zero."""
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
            if name not in systems:
                continue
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
