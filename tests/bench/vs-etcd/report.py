"""Formats the samples, given as {figure: {system: [value]}}, as a Markdown table and an SVG plot."""

from collections.abc import Collection
from html import escape
from statistics import median
from typing import NamedTuple

COLORS = {"Holdfast": "#1f6fb5", "Previous": "#8fb8dc"}
ETCD_COLOR = "#9aa3ad"


class Figure(NamedTuple):
    title: str
    unit: str
    better: str = "lower"


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def best_etcd(figure: Figure, systems: dict[str, list[float]]) -> list[float] | None:
    """Returns the samples of the etcd that does best in this figure."""
    candidates = [values for name, values in systems.items() if name not in COLORS]
    return (max if figure.better == "higher" else min)(candidates, key=median, default=None)


def in_order(names: Collection[str]) -> list[str]:
    return [*(it for it in COLORS if it in names), *sorted(set(names) - set(COLORS))]


def table(samples):
    """Has a column for each system, and Holdfast's ratios to its previous release and to etcd."""
    names = in_order({name for systems in samples.values() for name in systems})
    has_previous = "Previous" in names
    head = ["Median (range)", *names, *["Ratio to previous"] * has_previous, "Ratio to best etcd"]
    lines = [f"| {' | '.join(head)} |", "|---" * len(head) + "|"]
    for figure, systems in samples.items():
        ours = systems.get("Holdfast")
        cells = [
            f"{number(median(it))}{figure.unit} ({number(min(it))}–{number(max(it))})" if it else ""
            for it in map(systems.get, names)
        ]
        ratios = [
            f"{median(ours) / median(it):.2f}" if ours and it and median(it) else ""
            for it in (*[systems.get("Previous")] * has_previous, best_etcd(figure, systems))
        ]
        lines.append(f"| {' | '.join([figure.title, *cells, *ratios])} |")
    return "\n".join(lines) + "\n"


def plot(samples):
    """Draws the bars of each comparison with etcd. Each group has its own scale, starting at zero."""
    shapes, y = [], 0
    for figure, systems in samples.items():
        if not best_etcd(figure, systems):
            continue
        y += 26
        shapes.append(
            f'<text x="16" y="{y}"><tspan font-weight="bold">{escape(figure.title)}</tspan>'
            f" ({figure.better} is better)</text>"
        )
        for name in in_order(systems):
            value, color = median(systems[name]), COLORS.get(name, ETCD_COLOR)
            width = 440 * value / max(map(median, systems.values()))
            y += 21
            shapes += [
                f'<text x="16" y="{y}">{name}</text>',
                f'<rect x="104" y="{y - 13}" width="{width:.1f}" height="17" fill="{color}"/>',
                f'<text x="{110 + width:.1f}" y="{y}">{number(value)}{figure.unit}</text>',
            ]
        y += 8
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="640" height="{y + 12}" role="img"'
        ' font-family="sans-serif" font-size="13" fill="#1f2328">\n'
        "<title>Holdfast compared with etcd</title>\n"
        '<rect width="100%" height="100%" fill="white"/>'
    )
    return "\n".join([head, *shapes, "</svg>\n"])
