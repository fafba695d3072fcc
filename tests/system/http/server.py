# SPDX-License-Identifier: Apache-2.0
"""Tests the HTTP server: bad requests, its limits, and the principals of its clients."""

import contextlib
import os
import pathlib
import pwd
import select
import signal
import socket
import ssl

import certificates
import harness
import pytest
import web

SELF = f"User:{pwd.getpwuid(os.geteuid()).pw_name}\n"
ANNA = "anna", "pass:wörd"
CONNECTIONS_MAX = 64
GET = b"GET /principal HTTP/1.1\r\nHost: localhost\r\n"

CAN_ISOLATE = os.geteuid() == 0 and harness.has_mount_namespaces()
ISOLATED = pytest.mark.skipif(not CAN_ISOLATE, reason="requires root and namespaces")


@pytest.fixture(scope="module", autouse=True)
def private_network():
    if CAN_ISOLATE:
        harness.private_network()


@contextlib.contextmanager
def running_bus(settings, *arguments, preexec=None):
    with harness.Bus(settings=settings) as bus:
        bus.start(*arguments, preexec=preexec)
        yield bus
        bus.expect_restart()


def add_anna(bus):
    bus.busctl("user", "add", ANNA[0], stdin=ANNA[1] + "\n")


def connect(bus, source="127.0.0.1"):
    return socket.create_connection(web.address(bus), harness.TIMEOUT_S, (source, 0))


@pytest.fixture(scope="module")
def bus(private_network):
    with running_bus(web.LISTENER) as shared:
        add_anna(shared)
        yield shared
        waiting = connect(shared)  # must not delay the shutdown
    waiting.close()


def exchange(bus, *parts):
    """Sends raw bytes, and returns all that busd sends until it closes the connection."""
    with connect(bus) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for part in parts:
            client.sendall(part)
        return client.makefile("rb").read().decode()


def expect(response, status, words):
    assert response.status == status and words in response.text, response


def open_files(bus):
    return len(os.listdir(f"/proc/{bus.busd.pid}/fd"))


# ---- the protocol -------------------------------------------------------------------------------


def test_serves_requests(bus):
    """GET and HEAD work on one connection."""
    with contextlib.closing(web.connect(bus)) as connection:
        first = connection.sock
        head = web.request(connection, "/principal", "HEAD")
        assert (head.body, head.headers["Content-Length"]) == (b"", str(len(SELF)))
        expect(web.request(connection, "/none%1b[2J"), 404, "no page /none?[2J: try /")
        expect(web.request(connection, "/principal/"), 404, "no page")
        response = web.request(connection, "/%70rincipal?a=b&c")
        assert response.text == SELF and connection.sock is first
        assert response.headers["X-Content-Type-Options"] == "nosniff"
        assert "Access-Control-Allow-Origin" not in response.headers


def test_reassembles_requests(bus):
    """Pipelined and fragmented requests are served."""
    requests = (GET + b"\r\n") * 2 + GET + b"Connection: close\r\n\r\n"
    assert exchange(bus, requests).count(SELF) == 3
    assert exchange(bus, *(bytes([byte]) for byte in requests)).count(SELF) == 3
    assert exchange(bus, b"GET /principal HTTP/1.0\n\n").endswith(SELF)


def test_rejects_bad_requests(bus):
    """Malformed and huge requests are rejected."""
    for request, status, words in (
        (b"hello\r\n\r\n", 400, "malformed request line"),
        (b"\n", 400, "malformed request line"),
        (b"\x16\x03\x01", 400, "not HTTP"),
        (b"GET /a\rb HTTP/1.1\r\n\r\n", 400, "not HTTP"),
        (b"GET / HTTP/1.1\r\n\r\n", 400, "requires the header Host"),
        (b"GET /%0 HTTP/1.0\r\n\r\n", 400, "invalid escape"),
        (b"GET /?a=%00 HTTP/1.0\r\n\r\n", 400, "invalid escape"),
        (b"GET http://a/ HTTP/1.0\r\n\r\n", 400, "not a proxy"),
        (GET + b"Host: other\r\n\r\n", 400, "repeated"),
        (GET + b"Content-Length : 1\r\n\r\n", 400, "malformed header"),
        (b"POST / HTTP/1.0\r\n\r\n", 405, "read-only"),
        (GET + b"Content-Length: 1000000\r\n\r\n" + bytes(1000000), 413, "no request body"),
        (GET + b"Transfer-Encoding: chunked\r\n\r\n", 413, "no request body"),
        (b"GET /" + b"a" * 1000000, 414, "URL is longer"),
        (b"GET /?" + b"a&" * 17 + b" HTTP/1.0\r\n\r\n", 414, "too many query parameters"),
        (GET + b"a: b\r\n" * 100000, 431, "headers are longer"),
        (b"PRI * HTTP/2.0\r\n\r\n", 505, "use HTTP/1.1"),
    ):
        response = exchange(bus, request)
        assert response.startswith(f"HTTP/1.1 {status} ") and words in response, response
        assert response.count("Content-Length") == 1 and "Connection: close" in response, response


def test_limits_connections(bus):
    """Connections that never complete a request displace only those of the same client."""
    before, target = open_files(bus), web.address(bus)
    with contextlib.ExitStack() as stack:
        other = stack.enter_context(contextlib.closing(web.connect(bus)))
        is_root = os.geteuid() == 0
        with harness.as_user(harness.NOBODY) if is_root else contextlib.nullcontext():
            for number in range(3 * CONNECTIONS_MAX):
                source = f"127.0.1.{number + 1}", 0
                client = socket.create_connection(target, harness.TIMEOUT_S, source)
                stack.enter_context(client).sendall(GET)
        assert web.get(bus, "/principal").text == SELF
        assert open_files(bus) <= before + CONNECTIONS_MAX + 1
        assert not is_root or web.request(other, "/principal").text == SELF
    bus.busd.wait_for_line("HTTP client .* too many connections")
    harness.until(lambda: open_files(bus) <= before, "the connections to close")


def test_keeps_admitted_connections(bus):
    """Admitted connections are counted apart.

    Idle connections do not displace one that was admitted, even if they have the same user."""
    with contextlib.ExitStack() as stack:
        admitted = stack.enter_context(contextlib.closing(web.connect(bus)))
        assert web.request(admitted, "/principal").text == SELF
        idle = [stack.enter_context(connect(bus)) for _ in range(CONNECTIONS_MAX + 1)]
        assert select.select(idle, [], [], harness.TIMEOUT_S)[0]
        assert web.request(admitted, "/principal").text == SELF


# ---- logins -------------------------------------------------------------------------------------


def test_rejects_foreign_host_names(bus):
    """A foreign host name needs a login, which prevents DNS rebinding."""

    def get(host, **options):
        return web.get(bus, "/principal", headers={"Host": host}, **options)

    for host in "localhost:1", "127.0.0.1", "[::1]:1", "broker1", socket.gethostname():
        assert get(host).text == SELF
    for host in "example.com", "localhost.example.com:1", "127.0.0.1.example.com", "example.":
        expect(get(host), 421, "does not know the host name")
    assert get("example.com", login=ANNA).text == "User:anna\n"


def test_verifies_a_password_once(bus):
    """A client that repeats its password does not queue behind the attempts of others."""

    def verifier_activity():
        tasks = pathlib.Path(f"/proc/{bus.busd.pid}/task").iterdir()
        (task,) = (task for task in tasks if (task / "comm").read_text() == "busd-auth\n")
        harness.until(lambda: ") S " in (task / "stat").read_text(), "the thread to sleep")
        return int((task / "schedstat").read_text().split()[0])

    with contextlib.closing(web.connect(bus)) as connection:

        def cost(login, status=200, count=1):
            before = verifier_activity()
            for _ in range(count):
                assert web.request(connection, "/principal", login=login).status == status
            return verifier_activity() - before

        first = cost(ANNA)
        assert cost(ANNA, count=20) < first / 2
        cost(("anna", "wrong"), 401)
        assert cost(ANNA) > 0, "a wrong guess must not leave a faster way to guess"
        bus.busctl("user", "delete", "anna")
        bus.busctl("user", "add", "anna", stdin="another password\n")
        cost(ANNA, 401)
        bus.busctl("user", "delete", "anna")
        add_anna(bus)


def test_checks_passwords(bus):
    """Each request needs the right password."""
    with contextlib.closing(web.connect(bus)) as connection:

        def get(**options):
            return web.request(connection, "/principal", **options)

        assert get(login=ANNA).text == "User:anna\n"
        assert get().text == SELF, "a login lasts for one request"
        for login in ("anna", "wrong"), ("bert", ANNA[1]):
            response = get(login=login)
            expect(response, 401, "invalid user name or password")
            assert response.headers["WWW-Authenticate"].startswith("Basic ")
        for value in "Bearer x", "Basic", "Basic !", "Basic YW5uYQ==", "Basic AGFubmE6eA==":
            expect(get(headers={"Authorization": value}), 401, "scheme Basic")
        bus.busctl("user", "delete", "anna")
        expect(get(login=ANNA), 401, "invalid user name or password")


def test_port_in_use(bus):
    """A port that is in use is logged."""
    with running_bus({"http.listener": web.url(bus)}) as other:
        other.busd.wait_for_line("cannot listen for HTTP on .*in use")


def test_off_by_default():
    """There is no HTTP listener by default."""
    with running_bus({}) as bus:
        assert "HTTP" not in bus.busd.err()


def test_invalid_listeners():
    """An invalid listener is rejected."""
    for listener, words in (
        ("0.0.0.0:0", "set http.anonymous.access"),
        ("https://127.0.0.1:0", "needs a certificate"),
        ("SSL://127.0.0.1:0", "expected [https://]HOST:PORT"),
        ("9644", "expected [https://]HOST:PORT"),
    ):
        with harness.Bus(settings={"http.listener": listener}) as bus:
            done = bus.run(*bus.command())
            assert done.returncode != 0 and words in done.stderr, done


def test_anonymous_from_the_network():
    """Anonymous clients from the network can be admitted."""
    with running_bus({"http.listener": ":0", "http.anonymous.access": "describe"}) as bus:
        assert web.get(bus, "/principal").text == "User:ANONYMOUS\n"
        expect(web.get(bus, "/principal", login=ANNA), 403, "without TLS")
        expect(web.get(bus, "/principal", headers={"Host": "example.com"}), 421, "host name")


def test_tls_from_the_network():
    """Clients from the network log in with TLS."""
    with certificates.temporary_directory() as directory:
        settings = {"http.listener": "https://0.0.0.0:0", "ssl.client.auth": "requested"}
        with running_bus(certificates.Authority(directory).settings(**settings)) as bus:
            add_anna(bus)
            tls = ssl.create_default_context(cafile=directory / "ca.pem")
            expect(web.get(bus, "/principal", tls), 401, "a login is required")

            # wget needs a challenge to send a password, and Java needs one after a wrong password.
            # Only the console gets none, since a browser would hold its request for a dialog.
            for login in None, ("anna", "wrong"):
                for sender in "XMLHttpRequest", "shmbus-console":
                    headers = {"X-Requested-With": sender}
                    response = web.get(bus, "/api/topics", tls, login=login, headers=headers)
                    assert response.status == 401, response
                    is_challenged = "WWW-Authenticate" in response.headers
                    assert is_challenged == (sender != "shmbus-console"), (login, sender)

            assert web.get(bus, "/principal", tls, login=ANNA).text == "User:anna\n"
            with contextlib.suppress(ConnectionError):
                assert "200" not in exchange(bus, GET + b"\r\n")
            bus.busd.wait_for_line("HTTP client .* TLS")
            tls.load_cert_chain(directory / "anna.pem", directory / "anna.key")
            assert web.get(bus, "/principal", tls).text == "User:CN=anna,O=there\n"

            def subject():
                with contextlib.closing(web.connect(bus, tls)) as connection:
                    return str(connection.sock.getpeercert()["subject"])

            certificates.certificate(directory, "server", "/CN=renewed")
            bus.busd.signal(signal.SIGHUP)
            harness.until(lambda: "renewed" in subject(), "the new certificate")


def get_as(bus, uid):
    target = web.address(bus)
    with harness.as_user(uid):
        client = socket.create_connection(target, harness.TIMEOUT_S)
    with contextlib.closing(web.http.client.HTTPConnection(*target)) as connection:
        connection.sock = client
        return web.request(connection, "/principal")


@ISOLATED
def test_personal_daemon():
    """A personal daemon admits only its user."""
    with harness.Bus(settings={**web.LISTENER, "socket.mode": None}) as bus:
        command = [bus.program("busd"), *bus.command()[1:]]
        os.chown(bus.directory, harness.NOBODY, harness.NOBODY)
        bus.busd = bus.spawn(command, "busd", env=bus.environment(), preexec=harness.drop_root)
        assert get_as(bus, harness.NOBODY).text == "User:nobody\n"
        expect(get_as(bus, 61001), 401, "uid 61001 may not use this busd")
        expect(get_as(bus, 0), 401, "root needs a login")


@ISOLATED
def test_system_service():
    """The system service admits only its groups."""
    with harness.Bus(settings={**web.LISTENER, "socket.mode": None}) as bus:
        groups, config = bus.directory / "group", bus.directory / "busd.conf"
        groups.write_text("shmbus:x:61010:nobody\n")
        config.write_text("")
        bus.start("--system", "--config", config, preexec=harness.bind_mount(groups, "/etc/group"))
        assert get_as(bus, harness.NOBODY).text == "User:nobody\n"
        expect(get_as(bus, 1), 401, "add it to the group shmbus")
