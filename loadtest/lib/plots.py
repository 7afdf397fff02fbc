"""Draws line charts as SVG, for the documentation."""

import math
import pathlib
from collections.abc import Mapping, Sequence
from xml.sax.saxutils import escape

WIDTH, LEFT, RIGHT = 720, 150, 90
COLOURS = ("#2f6fb0", "#c2571a", "#3a8a4d", "#7a4fa3", "#8a8a2e")
STYLE = "font: 13px sans-serif"


def _svg(height: float, parts: Sequence[str]) -> str:
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height:.0f}" style="{STYLE}">'
    return "\n".join(
        [head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"]
    )


def _text(x: float, y: float, text: str, anchor: str = "start") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}">{escape(text)}</text>'


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def lines(
    path: pathlib.Path,
    title: str,
    xs: Sequence[float],
    series: Mapping[str, Sequence[float]],
) -> None:
    """Series over `xs`; both axes are logarithmic."""
    height, top = 320, 40
    values = [value for one in series.values() for value in one]
    low, high = math.floor(math.log10(min(values))), math.ceil(math.log10(max(values)))
    first, last = math.log10(xs[0]), math.log10(xs[-1])

    def at(x: float, y: float) -> str:
        across = LEFT + (math.log10(x) - first) / (last - first) * (
            WIDTH - LEFT - RIGHT
        )
        up = (
            height
            - 30
            - (math.log10(y) - low) / max(high - low, 1) * (height - 30 - top)
        )
        return f"{across:.1f} {up:.1f}"

    parts = [_text(10, 20, title)]
    for power in range(low, high + 1):
        x, y = map(float, at(xs[0], 10**power).split())
        parts += [
            _text(x - 8, y + 4, _number(10**power), "end"),
            f'<path d="M{x} {y}H{WIDTH - RIGHT}" stroke="#ddd"/>',
        ]
    parts += [
        _text(float(at(x, 10**low).split()[0]), height - 10, _number(x), "middle")
        for x in xs
    ]
    lowest = float(height)
    # From the bottom up, so that the names of two close lines do not cover each other.
    rising = sorted(series.items(), key=lambda one: one[1][-1])
    for colour, (name, ys) in zip(COLOURS, rising, strict=False):
        points = [at(x, y) for x, y in zip(xs, ys, strict=True)]
        x, y = map(float, points[-1].split())
        lowest = min(y + 4, lowest - 14)
        parts += [
            f'<path d="M{" L".join(points)}" fill="none" stroke="{colour}"/>',
            _text(x + 6, lowest, name),
        ]
    path.write_text(_svg(height, parts))


def percentages(
    path: pathlib.Path, title: str, series: Mapping[str, Sequence[float]]
) -> None:
    """Series with one percentage for each second."""
    height, left = 300, 60
    seconds = max(map(len, series.values())) - 1

    def across(second: int) -> float:
        return left + second / seconds * (WIDTH - left - RIGHT)

    def up(percent: float) -> float:
        return height - 30 - percent / 100 * (height - 70)

    parts = [_text(10, 20, title)]
    for percent in range(0, 101, 25):
        parts += [
            _text(left - 8, up(percent) + 4, f"{percent} %", "end"),
            f'<path d="M{left} {up(percent)}H{WIDTH - RIGHT}" stroke="#ddd"/>',
        ]
    for second in range(0, seconds + 1, 10):
        parts.append(_text(across(second), height - 10, f"{second} s", "middle"))
    for colour, (name, values) in zip(COLOURS, series.items(), strict=False):
        points = " L".join(f"{across(x):.1f} {up(y):.1f}" for x, y in enumerate(values))
        parts += [
            f'<path d="M{points}" fill="none" stroke="{colour}" stroke-width="2"/>',
            _text(across(seconds) + 6, up(values[-1]) + 4, name),
        ]
    path.write_text(_svg(height, parts))
