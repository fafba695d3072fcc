# SPDX-License-Identifier: Apache-2.0
"""Configures Sphinx for `make site`, which runs it in the build directory.

The source directory is the top of the tree, so the links that work on GitHub work here too.
"""

import os
import re
from pathlib import Path

project = "shmbus"
extensions = ["myst_parser", "breathe", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]

root_doc = "README"
include_patterns = ["*.md", "docs/**", "bindings/*/README.md", "examples/**", "tests/bench/*.md"]
exclude_patterns = ["build", ".git"]

myst_heading_anchors = 4
highlight_language = "text"
smartquotes = False  # would turn --help into a dash

html_theme = "furo"
html_title = "shmbus"
html_favicon = "../../busd/console/web/icon.svg"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
html_search_scorer = str(Path(__file__).with_name("scorer.js"))
html_show_search_summary = False  # needs fetch(), which browsers deny to a file:// page

breathe_projects = {name: f"{os.environ['SITE_WORK']}/{name}/xml" for name in ("c", "cpp")}
breathe_domain_by_extension = {"h": "c", "def": "c"}
breathe_show_define_initializer = True
breathe_show_include = False

autodoc_default_options = {"members": True}
autodoc_member_order = "bysource"
napoleon_use_ivar = True  # for the sections "Attributes:"
default_role = "code"  # the docstrings use Markdown's single backticks
toc_object_entries_show_parents = "hide"

# A search for one of these terms lists its guide first. Other terms are ranked by scorer.js.
KEYWORDS = {
    "docs/publish-subscribe": "pubsub, pub/sub, publish/subscribe",
    "docs/queues": "queues, jobs, workers, retry, retries, dead letters, "
    "delay, later, schedule, cron, recurring",
    "docs/transactions": "transactions, exactly once",
    "docs/tables": "tables, key-value store, kv, presence, ttl, "
    "locks, leader election, mutex, lease, fencing token, standby",
    "docs/services": "services, rpc, request/reply",
    "docs/kafka-clients": "kafka, node.js, nodejs, javascript, typescript, go, golang, java",
    "docs/one-host": "production, deploy, definitions, permissions, systemd, "
    "console, web interface, dashboard, prometheus, backup, restore",
    "docs/containers": "containers, docker, podman, compose",
}

# Debian's web servers map /javascript to this directory.
SYSTEM_SCRIPTS = Path("/usr/share/javascript")


def adapt_markdown(app, name, source):
    """Adds the navigation, and replaces links to directories, which only GitHub can list."""
    directory = Path(app.srcdir, name).parent

    def replace(link):
        text, target = link.groups()
        if (directory / target / "README.md").exists():
            return f"[{text}]({target}/README.md)"
        return text if (directory / target).is_dir() else link[0]

    source[0] = re.sub(r"\[([^\[\]]+)\]\(([\w./-]+?)/?\)", replace, source[0])
    source[0] = re.sub(r"(?m)^```rust,.*", "```rust", source[0])  # without rustdoc's attributes

    if name == root_doc:
        navigation = Path(app.confdir, "navigation.txt").read_text("utf-8")
        source[0] += f"\n```{{eval-rst}}\n{navigation}```\n"


def add_keywords(app, name, source):
    """Makes each keyword of a page a main entry of the index, which the search reads."""
    if name in KEYWORDS:
        entries = "".join(f"   ! {term}\n" for term in KEYWORDS[name].split(", "))
        source[0] = f"```{{eval-rst}}\n.. index::\n{entries}```\n\n{source[0]}"


def repair_theme(app, exception):
    """Corrects two faults in Debian's build of the theme's style sheet."""
    if exception:
        return
    path = Path(app.outdir, "_static/styles/furo.css")
    css = path.read_text("utf-8")

    # It imports a file by an absolute URL, which exists only on a web server that runs Debian.
    def include(found):
        return (SYSTEM_SCRIPTS / found[1]).read_text("utf-8")

    css = re.sub(r"""@import url\(["']?/javascript/([^"')]+)["']?\);""", include, css)

    # It has the dark colors only for a theme that the user selects, not for the browser's
    # preference. The diagrams and the code blocks do follow that preference.
    dark = re.search(r"""body\[data-theme="?dark"?\] ?(\{[^}]*\})""", css)[1]
    css += "\n@media screen and (prefers-color-scheme: dark) {\n"
    css += f'  body:not([data-theme="light"]) {dark}\n}}\n'
    path.write_text(css, "utf-8")


def mark_examples(app, kind, name, value, options, lines):
    """Makes each indented block of a docstring a block of code, as it would be in Markdown."""
    text = re.sub(r"(?m)^(\S.*\n\n)(?= {4})", r"\1.. code-block:: python\n\n", "\n".join(lines))
    lines[:] = text.split("\n")


def setup(app):
    app.connect("source-read", adapt_markdown)
    app.connect("source-read", add_keywords)
    app.connect("build-finished", repair_theme)
    app.connect("autodoc-process-docstring", mark_examples)
