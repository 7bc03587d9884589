"""Pictures as files, and the page that shows them beside their tables."""

import html
import subprocess

import machine


def prepare():
    """Has what draws them there before hours are measured."""
    machine.need("rsvg-convert", "librsvg2-bin")


def keep(folder, name, svg):
    """Writes a picture as PNG."""
    words = ["rsvg-convert", "--background-color", "white", "--zoom", "1.25", "--output", folder / f"{name}.png"]
    subprocess.run(words, input=svg, text=True, check=True)


def page(folder, heading, tables):
    """Writes `report.html`: tables that are given in Markdown, and all pictures of the folder."""
    def line(text, tag):
        return "<tr>" + "".join(f"<{tag}>{html.escape(cell)}" for cell in text[2:-2].split(" | "))

    parts = [f'<!doctype html><meta charset="utf-8"><title>{heading}</title>',
             "<style>body{font:14px sans-serif}table{border-collapse:collapse;margin:2em 0}"
             "td,th{border:1px solid #ddd;padding:.2em .5em;text-align:left}</style>", f"<h1>{heading}</h1>"]
    for table in tables:
        header, _, *rows = table.splitlines()
        parts += ["<table>", line(header, "th"), *(line(row, "td") for row in rows), "</table>"]
    parts += [f'<p><img src="{file.name}" alt="{file.stem}">' for file in sorted(folder.glob("*.png"))]
    (folder / "report.html").write_text("\n".join(parts) + "\n")
