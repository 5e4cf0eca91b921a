"""Reads the tables of a Markdown page, and replaces the figures in one."""

import re
import sys
from pathlib import Path

BEGIN, END = "<!-- Written by scripts/figures.sh. -->", "<!-- End of the figures. -->"

# The cells by the first cell of their row, and by the heading of their column.
Table = dict[str, dict[str, str]]


def table_below(heading: str, document: str) -> Table:
    """The first table after a heading."""
    found = re.search(rf"^#+ {re.escape(heading)}$.*?^((?:\|[^\n]*\n)+)", document, re.MULTILINE | re.DOTALL)
    if not found:
        sys.exit(f"there is no table below the heading '{heading}'")
    headings, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in found[1].splitlines())
    return {row[0]: dict(zip(headings, row, strict=True)) for row in rows}


def replace_figures(page: Path, *paragraphs: str) -> None:
    """Replaces what stands between the markers."""
    before, begin, rest = page.read_text().partition(BEGIN)
    _, end, after = rest.partition(END)
    if not (begin and end):
        sys.exit(f"{page} needs the lines {BEGIN} and {END}")
    page.write_text(before + "\n\n".join([BEGIN, *paragraphs, END]) + after)
    print(f"written to {page}")
