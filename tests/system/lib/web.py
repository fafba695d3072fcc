# SPDX-License-Identifier: Apache-2.0
"""An HTTP client for system tests.

    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        assert web.get(bus, "/metrics").status == 200"""

import base64
import encodings.idna  # socket loads it lazily, which may fail within harness.as_user()
import http.client
import json
import re
import urllib.parse

import harness

LISTENER = {"http.listener": "127.0.0.1:0"}


class Response:
    def __init__(self, response):
        self.status = response.status
        self.headers = response.headers
        self.body = response.read()
        self.text = self.body.decode(errors="replace")

    def json(self):
        assert self.status == 200, self
        return json.loads(self.body)

    def __repr__(self):
        return f"{self.status} {self.text[:2000]}"


def url(bus):
    """Returns the URL of the running busd, such as "http://127.0.0.1:4711"."""
    found = bus.busd.wait_for_line(r"listening for HTTP on (\S+)\n")
    return re.sub(r"0\.0\.0\.0|\[::\]", "127.0.0.1", found.group(1))


def address(bus):
    parts = urllib.parse.urlsplit(url(bus))
    return parts.hostname, parts.port


def connect(bus, tls=None):
    """Returns an open connection. `tls` is an ssl.SSLContext."""
    options = {"timeout": harness.TIMEOUT_S, **({"context": tls} if tls else {})}
    kind = http.client.HTTPSConnection if tls else http.client.HTTPConnection
    connection = kind(*address(bus), **options)
    connection.connect()
    return connection


def request(connection, path, method="GET", login=None, headers=None):
    """Sends a request on a connection. `login` is a user and a password."""
    headers = dict(headers or {})
    if login:
        headers["Authorization"] = "Basic " + base64.b64encode(":".join(login).encode()).decode()
    connection.request(method, path, headers=headers)
    return Response(connection.getresponse())


def topic_ids(fetch):
    """Returns the ids by name from all pages of /api/topics, since a page is limited in time.
    `fetch` returns the response for a path."""
    pages = [fetch("/api/topics").json()]
    while "next" in pages[-1]:
        path = "/api/topics?entry={entry}&item={item}".format(**pages[-1]["next"])
        pages.append(fetch(path).json())
    return {topic["name"]: topic["id"] for page in pages for topic in page["topics"]}


def get(bus, path, tls=None, **options):
    """Sends one request on a new connection. The options are those of request()."""
    connection = connect(bus, tls)
    try:
        return request(connection, path, **options)
    finally:
        connection.close()
