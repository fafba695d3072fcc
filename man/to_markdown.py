# SPDX-License-Identifier: Apache-2.0
"""Converts a manual to Markdown, for reference.py.

mandoc parses the manual, and this module rewrites the elements of its HTML. mandoc's own Markdown
has no tables, and no links between sections or manuals.
"""

import re
import subprocess
import textwrap
from xml.etree import ElementTree

BLOCK_TAGS = {"section", "div", "p", "pre", "dl", "ul", "ol", "table", "h1", "h2"}


def parse(mdoc):
    """Returns the element that contains the sections of a manual."""
    command = ["mandoc", "-mdoc", "-Kutf-8", "-Thtml", "-Ofragment"]
    html = subprocess.check_output(command, input=mdoc, encoding="utf-8")

    # Markdown shows a literal as code, so it needs no quotation marks.
    html = re.sub(r"&#x2018;(<code[^>]*>[^<]*</code>)&#x2019;", r"\1", html)
    html = html.replace("</code>()", "()</code>")
    return ElementTree.fromstring(f"<body>{html}</body>").find("div")


def anchor(heading):
    """Returns the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def plain_text(element):
    return " ".join("".join(element.itertext()).split())


def escape(text):
    return re.sub(r"[\\`*<\[\]$~]|&(?=\w+;)|\b_|_\b", r"\\\g<0>", text or "")


def code(text):
    return f"`` {text} ``" if "`" in text else f"`{text}`"


def fenced(text, language="text"):
    return f"```{language}\n{text}\n```"


def table(rows):
    """Formats rows of Markdown. The first has the titles."""
    rows = [rows[0], ["---"] * len(rows[0]), *rows[1:]]
    escaped = ([cell.replace("|", "\\|") for cell in row] for row in rows)
    return "\n".join(f"| {' | '.join(row)} |" for row in escaped)


def inline(element):
    """Converts an element within a paragraph. reference.py adds the links."""
    if element.tag == "code" or element.get("class") == "Pa":
        return code(plain_text(element))
    if element.get("class") == "Sx":
        return f"[{plain_text(element)}](#{anchor(plain_text(element))})"

    text = escape(element.text) + "".join(inline(child) + escape(child.tail) for child in element)
    mark = {"var": "*", "i": "*", "b": "**"}.get(element.tag, "")
    return mark + " ".join(text.split()) + mark


def paragraph(text):
    """Puts each sentence on a line of its own, so that versions differ in few lines."""
    text = " ".join(text.split())
    text = re.sub(r"(?<=[^` ])``(?=[^` ])", "", text)  # joins adjacent pieces of code
    return re.sub(r"(?<=[a-z)`*]\.) (?=[A-Z])", "\n", text)


def list_item(marker, text):
    return marker + textwrap.indent(text, " " * len(marker)).lstrip()


def definitions(element):
    """Returns the terms of a list, each with its description. Both are elements."""
    return zip(element.findall("dt"), element.findall("dd"))


def convert_definition(term, description):
    label = code(plain_text(term)) if len(term) > 0 else f"**{inline(term)}**"
    text = convert(description)
    separator = "\n\n" if text.startswith(("```", "- ", "1. ")) else ": "
    return list_item("- ", label + separator + text if text else label)


def is_prototype(element):
    return element.tag == "p" and element.find("var[@class='Ft']") is not None


def convert_block(element):
    kind = element.get("class", "")

    if element.tag in ("h1", "h2"):
        return f"{'##' if element.tag == 'h1' else '###'} {escape(plain_text(element))}"
    if element.tag == "pre":
        return fenced("".join(element.itertext()).strip("\n"))
    if is_prototype(element):
        text = plain_text(element).replace("* ", "*")
        return fenced(textwrap.fill(text, 84, subsequent_indent="    "), "c")
    if kind in ("Nm", "Bd Bd-indent"):  # a synopsis, or a display of one line
        return fenced(plain_text(element))

    if element.tag == "table":
        return table([[inline(cell) for cell in row] for row in element])
    if element.tag == "dl":
        return "\n\n".join(convert_definition(*pair) for pair in definitions(element))
    if element.tag in ("ul", "ol"):
        marker = "- " if element.tag == "ul" else "1. "
        return "\n".join(list_item(marker, convert(item)) for item in element)
    return convert(element)


def convert(element):
    """Returns the contents of an element as Markdown."""
    blocks, text = [], escape(element.text)
    for child in element:
        if child.tag in BLOCK_TAGS or child.tag == "br":
            blocks += [paragraph(text), convert_block(child)]
            text = ""
        else:
            text += inline(child)
        text += escape(child.tail)
    blocks.append(paragraph(text))

    # Consecutive prototypes share one block of code.
    return "\n\n".join(filter(None, blocks)).replace(");\n```\n\n```c\n", ");\n")
