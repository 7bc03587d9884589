"""How numbers change with a size: tables and curves."""

import math

COLOURS = ("#2a6f97", "#e07a5f", "#6a994e", "#8a5a9e", "#8a8a8a", "#c9a227", "#444444")
WIDTH, HEIGHT, LEFT, TOP = 420, 240, 50, 30


def brief(point):
    """One size on one line."""
    return ", ".join(f"{what} {value:.2f}" for what, value in point.items())


def table(name, points):
    """Markdown: a line for each size, and how the last compares with the first."""
    columns = list(next(iter(points.values())))
    rows = [[f"{size:,}", *(f"{point[column]:,.2f}" for column in columns)] for size, point in points.items()]
    first, last = next(iter(points.values())), list(points.values())[-1]
    grown = [f"{last[column] / first[column]:.2f}" if first[column] else "" for column in columns]
    sizes = list(points)
    rows.append([f"last : first, {sizes[-1] / sizes[0]:,.0f}", *grown])
    lines = [[name, *columns], ["---"] * (1 + len(columns)), *rows]
    return "\n".join("| " + " | ".join(line) + " |" for line in lines)


def relative(points, column):
    """A number at each size, as a multiple of what it is at the first."""
    values = [point[column] for point in points.values()]
    # Nothing can be no multiple of nothing.
    least = min((value for value in values if value > 0), default=1)
    return [max(value, least) / max(values[0], least) for value in values]


def picture(name, points, is_time=False):
    """One curve for each number, as multiples of what it is at first; as SVG.

    Sizes are far apart, so both scales are logarithmic, and a dashed line shows what grows as they do. Time is even.
    """
    sizes = list(points)
    scale = float if is_time else math.log
    curves = {column: relative(points, column) for column in points[sizes[0]]}
    proportion = 1 if is_time else sizes[-1] / sizes[0]
    most = max(1.1, proportion, *map(max, curves.values()))
    left, right = scale(sizes[0]), scale(max(sizes[-1], sizes[0] + 1))
    low, high = 0 if is_time else scale(min(map(min, curves.values()))), scale(most)
    bottom = TOP + HEIGHT

    def across(size):
        return LEFT + WIDTH * (scale(size) - left) / (right - left)

    def up(value):
        return bottom - HEIGHT * (scale(value) - low) / (high - low)

    heading = f"{name}, as multiples of the first" + ("" if is_time else "; dashed: in proportion")
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{LEFT + WIDTH + 260}" height="{bottom + 40}" '
             f'font-family="sans-serif" font-size="11"><text x="4" y="16" font-size="13">{heading}</text>'
             f'<path d="M{LEFT} {TOP}V{bottom}H{LEFT + WIDTH}" stroke="#ccc" fill="none"/>'
             f'<text x="{LEFT - 6}" y="{up(1) + 4:.0f}" text-anchor="end">1</text>'
             f'<text x="{LEFT - 6}" y="{TOP + 4}" text-anchor="end">{most:,.1f}</text>']
    if not is_time:
        parts.append(f'<path d="M{LEFT} {up(1):.1f}L{across(sizes[-1]):.1f} {up(proportion):.1f}" '
                     f'stroke="#999" stroke-dasharray="4" fill="none"/>')
    # Labels that would lie on one another are left out.
    taken = -math.inf
    for size in sizes:
        if across(size) - taken >= 30:
            parts.append(f'<text x="{across(size):.0f}" y="{bottom + 16}" text-anchor="middle">{size:,}</text>')
            taken = across(size)
    first, last = points[sizes[0]], points[sizes[-1]]
    for place, (column, values) in enumerate(curves.items()):
        colour = COLOURS[place % len(COLOURS)]
        line = " ".join(f"{across(size):.1f},{up(value):.1f}" for size, value in zip(sizes, values))
        parts.append(f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2"/>'
                     f'<text x="{LEFT + WIDTH + 12}" y="{TOP + 14 + 16 * place}" fill="{colour}">'
                     f'{column}: {first[column]:,.2f} to {last[column]:,.2f}</text>')
    return "".join(parts) + "</svg>\n"
