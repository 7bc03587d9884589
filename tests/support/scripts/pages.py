"""Reads the manual, for the tests that run its examples."""

from purlin_cluster import ROOT


def section(link: str) -> str:
    """Returns the page at this path. With `#anchor`, returns only the text under that second-level heading."""
    path, _, anchor = link.partition("#")
    page = (ROOT / path).read_text()
    if not anchor:
        return page
    parts = (part.partition("\n") for part in page.split("\n## "))
    [text] = [text for heading, _, text in parts if heading.lower().replace(" ", "-") == anchor]
    return text
