# SPDX-License-Identifier: Apache-2.0
"""Checks that each link in a Markdown file leads to a file and a heading that exist, and that each
mention of one of our manuals is a link to it. Links to other sites are not followed."""

import collections
import functools
import re
import subprocess
import urllib.parse
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
MANUALS = TOP / "docs/reference/man"

FENCED_CODE = r"(?ms)^ *(```+|~~~+).*?^ *\1"
INDENTED_CODE = r"(?m)^[^-*\d\s].*\n(\n(?: {4}.*\n|\n)+)"  # after a paragraph that is in no list
INLINE_CODE = r"(?s)(?<![\\`])(`+)(?!`).+?(?<!`)\1(?!`)"
LINK = r"(?<!\\)\[((?:[^\[\]]|\[[^\[\]]*\])*)\](?:\(([^)\s]*)[^)]*\)|\[([^\[\]]*)\])"
DEFINITION = r"(?m)^\[([^\]^]+)\]: +(\S+)"
HTML_LINK = r'\b(?:href|src|srcset)="([^"]*)"'


def blank(pattern, text, group=0):
    """Replaces each match with spaces, so that the remaining text keeps its positions."""
    for match in re.finditer(pattern, text):
        start, end = match.span(group)
        text = text[:start] + re.sub(r".", " ", match[group]) + text[end:]
    return text


def read_prose(path):
    return blank(INDENTED_CODE, blank(FENCED_CODE, path.read_text("utf-8")), 1)


@functools.cache
def anchors(path):
    """Returns the anchors that GitHub gives the headings of a file."""
    seen, found = collections.Counter(), set()
    for heading in re.findall(r"(?m)^#+ +(.*\S)", read_prose(path)):
        name = re.sub(r"[^\w -]", "", re.sub(LINK, r"\1", heading).lower()).replace(" ", "-")
        found.add(f"{name}-{seen[name]}" if seen[name] else name)
        seen[name] += 1
    return found


def find_links(prose):
    """Yields the match and the target of each link."""
    text = blank(INLINE_CODE, prose)
    labels = {label.lower(): target for label, target in re.findall(DEFINITION, text)}

    for match in re.finditer(LINK, text):
        label = (match[3] or match[1]).lower()
        yield match, match[2] or labels.get(label, f"[{label}]")
    for pattern in DEFINITION, HTML_LINK:
        for match in re.finditer(pattern, text):
            yield match, match.groups()[-1]


def check_target(path, target):
    """Returns what is wrong with a link in the file `path`, or None."""
    url = urllib.parse.urlsplit(target)
    if url.scheme:
        return None

    file = (path.parent / urllib.parse.unquote(url.path)).resolve() if url.path else path
    if not file.exists() or not file.is_relative_to(TOP) or file.is_relative_to(TOP / "build"):
        return f"{target}: no such file in the source tree"

    if file.is_dir():
        file /= "README.md"
    if url.fragment and file.suffix == ".md" and url.fragment not in anchors(file):
        return f"{target}: no such heading"
    return None


def find_problems(path):
    """Yields the position and the description of each problem."""
    prose = read_prose(path)
    links = list(find_links(prose))
    for match, target in links:
        if problem := check_target(path, target):
            yield match.start(), problem

    for mention in re.finditer(r"([\w.-]+)`?\(([1-8])\)", blank(r"(?m)^# .*", prose)):
        page = f"{mention[1].replace('shmbusctl', 'busctl')}.{mention[2]}.md"
        targets = [target for link, target in links if link.start() < mention.start() < link.end()]
        if (MANUALS / page).exists() and not any(page in target for target in targets):
            yield mention.start(), f"make {mention[0]} a link to docs/reference/man/{page}"


def test_links():
    """All links lead to a file and a heading."""
    listing = ["bash", "-c", '. "$0" && files "*.md"', TOP / "tests/lint/files.sh"]
    paths = {TOP / name for name in subprocess.check_output(listing, text=True).splitlines()}

    problems = []
    for path in sorted(paths | set(TOP.glob("*.md"))):
        for position, problem in find_problems(path):
            line = path.read_text("utf-8").count("\n", 0, position) + 1
            problems.append(f"{path.relative_to(TOP)}:{line}: {problem}")
    assert not problems, "\n".join(problems)
