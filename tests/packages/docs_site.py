# SPDX-License-Identifier: Apache-2.0
"""Tests the documentation's site, which `./quickstart docs` has built, in headless Chromium."""

import re
import urllib.parse

import browser
import harness
import pytest

SITE = harness.BUILD / "site"

pytestmark = browser.NEEDS


@pytest.fixture(scope="module")
def page():
    with browser.Browser() as new_page:
        new_page.emulate(1280, 900)
        yield new_page


def test_no_missing_file():
    """Each script, style sheet and image that a page loads is part of the site."""
    patterns = {
        ".html": r'<(?:script|img|link)\b[^>]*\b(?:src|href)="([^"]+)"',
        ".css": r"""(?:url\(|@import (?!url))\s*["']?([^"')]+)""",
    }
    loads = [
        (path, urllib.parse.urlsplit(url))
        for path in SITE.rglob("*")
        if path.suffix in patterns
        for url in re.findall(patterns[path.suffix], path.read_text("utf-8"))
    ]
    assert any(url.path.endswith("furo.css") for _, url in loads)

    for path, url in loads:
        if url.scheme != "data" and url.path:
            target = (path.parent / url.path).resolve()
            assert not url.netloc and SITE.resolve() in target.parents, (path, url)
            assert target.is_file(), (path, url)


def test_links_from_rust():
    """The first page of the Rust crate, which is its README, leads to the guides."""
    path = SITE / "rust/shmbus/index.html"
    links = re.findall(r'href="(\.\./\.\./[^"#]+)', path.read_text("utf-8"))
    assert links and [link for link in links if not (path.parent / link).is_file()] == []


def test_c_headers():
    """Each public header has a page with its functions."""
    for header in (harness.SOURCE / "libbus/bus").glob("*.h"):
        html = (SITE / f"docs/site/c/{header.stem}.html").read_text("utf-8")
        for function in re.findall(r"(?m)^(?!typedef)\w[\w *]*\b(bus_\w+)\(", header.read_text()):
            assert f'id="c.{function}"' in html, (header, function)


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_colors(page, scheme):
    """The text, the code and the background follow the browser's preference."""

    def is_dark(selector, style):
        script = f"getComputedStyle(document.querySelector('{selector}')).{style}"
        return max(map(int, re.findall(r"\d+", page.evaluate(script))[:3])) < 128

    page.emulate(1280, 900, scheme)
    page.open((SITE / "docs/queues.html").as_uri())
    for background, text in ("body", "article p"), (".highlight", ".highlight pre"):
        assert is_dark(background, "backgroundColor") == (scheme == "dark"), background
        assert is_dark(text, "color") == (scheme == "light"), text
    assert page.evaluate("getComputedStyle(document.body).margin") == "0px"
    assert not page.errors


@pytest.mark.parametrize(
    "query, first",
    [
        ("queue", "docs/queues"),
        ("retry", "docs/queues"),
        ("Node.js", "docs/kafka-clients"),
        ("golang", "docs/kafka-clients"),
        ("containers", "docs/containers"),
        ("docker", "docs/containers"),
        ("backup", "docs/one-host"),
        ("cron", "docs/queues"),
        ("pubsub", "docs/publish-subscribe"),
        ("bus_send_async", "docs/site/c/producer"),
    ],
)
def test_search(page, query, first):
    """A search lists the right page first."""
    page.open(f"{(SITE / 'search.html').as_uri()}?q={query}")
    script = "document.querySelector('ul.search a')?.getAttribute('href')"
    assert page.until(lambda: page.evaluate(script), "a result").split(".html")[0] == first
