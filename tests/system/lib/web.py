# SPDX-License-Identifier: Apache-2.0
"""An HTTP client for system tests.

    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        assert web.get(bus, "/metrics").status == 200"""

import base64
import encodings.idna  # noqa: F401 (socket loads it lazily, which may fail in harness.as_user())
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


def fetch_pages(fetch, path):
    """Returns all pages of a view. A page is limited in time, so it can end after any item.
    `fetch` returns the response for a path."""
    found = [fetch(path).json()]
    while "next" in found[-1]:
        found.append(fetch(f"{path}?{urllib.parse.urlencode(found[-1]['next'])}").json())
    return found


def pages(bus, path, **options):
    """Works like fetch_pages(), with the options of get()."""
    return fetch_pages(lambda page: get(bus, page, **options), path)


def topic_ids(fetch):
    """Returns the ids by name. `fetch` is as for fetch_pages()."""
    found = fetch_pages(fetch, "/api/topics")
    return {topic["name"]: topic["id"] for page in found for topic in page["topics"]}


def get(bus, path, tls=None, **options):
    """Sends one request on a new connection. The options are those of request()."""
    connection = connect(bus, tls)
    try:
        return request(connection, path, **options)
    finally:
        connection.close()


def count_requests(bus, api):
    """Returns how many requests of one kind busd has answered."""
    pattern = rf'(?m)^shmbus_request_duration_seconds_count\S*api="{api}"\S* (\d+)'
    return sum(map(int, re.findall(pattern, get(bus, "/metrics").text)))
