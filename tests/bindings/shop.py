# SPDX-License-Identifier: Apache-2.0
"""Runs the tests of examples/shop. Then deploys it on `busd --system`, as a user who is only in the
group shmbus, and restarts each part while customers place orders."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import os
import re
import select
import shutil
import signal
import socket
import socketserver
import sqlite3
import subprocess
import threading
import uuid

import harness
import pytest
import toolchain

PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
DAEMON_UID, ADMIN_UID, SHOP_UID = 61001, 61002, 61003
GROUPS = {"shmbus": 61010, "shmbus-direct": 61011, "shmbus-admin": 61012}
CUSTOMERS = 4
ORDERS_PER_STEP = 20

# In the order of their start, so the client of the stock service comes before its server.
PROGRAMS = {
    "web": ["uvicorn", "shop.web:app", "--uds", "web.sock", "--no-access-log"],
    "mailer": ["shop.mailer"],
    "ledger": ["shop.ledger"],
    "stock": ["shop.stock"],
}


def has_module(name):
    code = f"import importlib.util, sys; sys.exit(not importlib.util.find_spec({name!r}))"
    return os.path.exists(PYTHON) and subprocess.run([PYTHON, "-c", code]).returncode == 0


pytestmark = [
    toolchain.UNSANITIZED,
    toolchain.NEEDS_PYTHON,
    *(
        pytest.mark.needs(f"python3-{name}", found=has_module(name))
        for name in ("fastapi", "httpx", "pytest", "uvicorn")
    ),
]


def become(uid, group):
    os.setgroups([GROUPS[group]])
    os.setgid(uid)
    os.setuid(uid)


class MailSession(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError):  # the mailer was killed
            self.wfile.write(b"220\r\n")
            for line in self.rfile:
                verb = line[:4].upper()
                if verb == b"RCPT":
                    order = re.search("<(.*)@", line.decode())[1]
                    self.server.begin(order, self.connection)
                elif verb == b"DATA":
                    self.wfile.write(b"354\r\n")
                    if b".\r\n" in self.rfile:  # reads up to that line
                        self.server.delivered.add(order)
                self.wfile.write(b"221\r\n" if verb == b"QUIT" else b"250\r\n")


class MailServer(socketserver.ThreadingTCPServer):
    """Observes the jobs from outside: a job runs for as long as its connection is open."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", 0), MailSession)
        self.runs, self.delivered, self.overlaps = collections.Counter(), set(), []
        self._lock = threading.Lock()
        self._connections = {}  # of the latest run of each order
        self._gate = None  # an event for which the next job must wait

    def close_request(self, request):
        with self._lock:
            request.close()

    def _is_running(self, order):
        connection = self._connections.get(order)
        if not connection or connection.fileno() < 0:
            return False
        hangup = select.poll()
        hangup.register(connection, select.POLLRDHUP)
        return not hangup.poll(0)

    def begin(self, order, connection):
        with self._lock:
            if self._is_running(order):
                self.overlaps.append(order)
            self._connections[order] = connection
            self.runs[order] += 1
            gate, self._gate = self._gate, None
        if gate:
            gate.wait()

    @contextlib.contextmanager
    def holding_a_job(self):
        """Keeps one job running for the duration of the block."""
        with self._lock:
            gate = self._gate = threading.Event()
        try:
            harness.until(lambda: not self._gate, "a job to hold")
            yield
        finally:
            gate.set()


def install(bus):
    """Copies the shop and its libraries to where any user can read them. Returns the directory of
    the shop, and its environment."""
    home, libraries = bus.directory / "shop", bus.directory / "lib"
    ignored = shutil.ignore_patterns("*.db")
    shutil.copytree(harness.SOURCE / "examples/shop", home, ignore=ignored)
    shutil.copytree(harness.BUILD / "bindings/python/shmbus", libraries / "shmbus")
    shutil.copy(toolchain.LIBRARY / "libbus.so.0", libraries)
    subprocess.run(["chmod", "-R", "u+w,a+rX", bus.directory], check=True)
    variables = {"PYTHONPATH": libraries, "LD_LIBRARY_PATH": libraries, "BUS_SOCKET": bus.socket}
    return home, bus.environment(extra=variables)


class Shop:
    def __init__(self, bus, mail):
        self.bus, self.mail = bus, mail
        self.processes, self.accepted = {}, set()
        self.home, self.env = install(bus)
        self.env["SHOP_SMTP"] = "%s:%d" % mail.server_address

        bus.daemon = bus.program("busd")
        os.chown(bus.directory, DAEMON_UID, -1)
        os.chown(self.home, SHOP_UID, -1)
        self.groups = bus.directory / "group"
        self.groups.write_text("".join(f"{name}:x:{gid}:\n" for name, gid in GROUPS.items()))
        self.groups.chmod(0o644)

    def spawn(self, name, arguments, uid=SHOP_UID, group="shmbus"):
        command = ["env", "-C", self.home, PYTHON, "-m", *arguments]
        return self.bus.spawn(command, name, env=self.env, preexec=lambda: become(uid, group))

    def start(self, part):
        def enter_service():
            harness.bind_mount(self.groups, "/etc/group")()
            become(DAEMON_UID, "shmbus")

        if part == "busd":
            process = self.bus.start("--system", "--config", "/dev/null", preexec=enter_service)
        else:
            process = self.spawn(part, PROGRAMS[part])
        self.processes[part] = process

    def deploy(self):
        self.start("busd")
        denied = self.spawn("denied", ["shop.declare"])
        assert denied.wait() == 1 and "not authorized" in denied.err(), denied.tail()
        admin = self.spawn("declare", ["shop.declare"], ADMIN_UID, "shmbus-admin")
        assert admin.wait() == 0, admin.tail()

        for part in PROGRAMS:
            self.start(part)
            self.processes["web"].wait_for_line("startup complete")

    def place_order(self):
        """Returns true if the shop has accepted a new order. A failed order is not repeated, so
        each has at most one job."""
        order = str(uuid.uuid4())
        body = json.dumps({"email": f"{order}@example.com", "item": "tea", "quantity": 1})
        with contextlib.closing(http.client.HTTPConnection("shop")) as web:
            web.sock = socket.socket(socket.AF_UNIX)
            web.sock.settimeout(harness.TIMEOUT_S)
            try:
                web.sock.connect(str(self.home / "web.sock"))
                web.request("PUT", f"/orders/{order}", body, {"Content-Type": "application/json"})
                status = web.getresponse().status
            except (ConnectionError, FileNotFoundError):
                return False

        assert status in (202, 503), status
        if status == 202:
            self.accepted.add(order)
        return status == 202

    @contextlib.contextmanager
    def under_load(self):
        ending = threading.Event()

        def customer():
            while not ending.is_set():
                harness.until(lambda: ending.is_set() or self.place_order(), "an accepted order")

        with concurrent.futures.ThreadPoolExecutor(CUSTOMERS) as pool:
            customers = [pool.submit(customer) for _ in range(CUSTOMERS)]
            try:
                yield
            finally:
                ending.set()
        for each in customers:
            each.result()

    def rows(self, file, table):
        """Returns the orders in a table, or none while it is missing or locked."""
        address = f"file:{self.home / file}?mode=ro"
        try:
            with contextlib.closing(sqlite3.connect(address, uri=True)) as database:
                return {order for (order,) in database.execute(f"SELECT id FROM {table}")}
        except sqlite3.OperationalError:
            return set()

    def completed(self):
        """Returns the accepted orders that have been mailed and recorded."""
        return self.accepted & self.mail.delivered & self.rows("ledger.db", "orders")

    def until(self, predicate, what):
        def check():
            assert all(process.alive() for process in self.processes.values()), self.logs()
            return predicate()

        harness.until(check, what, detail=self.logs)

    def logs(self):
        return "".join(f"{each.name}:\n{each.tail()}" for each in self.processes.values())

    def await_progress(self):
        earlier = set(self.accepted)
        self.until(lambda: len(self.completed() - earlier) >= ORDERS_PER_STEP, "more orders")

    def restart(self, part, number):
        old = self.processes[part]
        with self.mail.holding_a_job():
            old.signal(number)
            if part != "mailer":  # that waits for its job, while its successor could take it
                old.wait()
            self.start(part)
            self.await_progress()
        if number == signal.SIGTERM:
            expect_clean_exit(old)

    def is_idle(self):
        (queue,) = self.bus.json("queue", "describe", "mail")
        return not any(queue[state] for state in ("waiting", "running", "delayed", "dead"))


def expect_clean_exit(process):
    status = process.wait()
    if process.name.startswith("web"):  # newer versions of uvicorn end by raising the signal again
        assert "Application shutdown complete" in process.err(), process.tail()
    else:
        assert status == 0, (process.name, status, process.tail())
    assert "Traceback" not in process.err(), process.err()


@contextlib.contextmanager
def deployed_shop():
    settings = {**harness.SMALL_SEGMENTS, "listeners": None, "socket.mode": None}
    with MailServer() as mail, harness.Bus(settings=settings) as bus:
        threading.Thread(target=mail.serve_forever).start()
        try:
            shop = Shop(bus, mail)
            shop.deploy()
            yield shop
        finally:
            mail.shutdown()


def restarts(number):
    with deployed_shop() as shop:
        with shop.under_load():
            shop.await_progress()
            for part in *PROGRAMS, "busd":
                shop.restart(part, number)

        shop.until(lambda: shop.completed() == shop.accepted, "all accepted orders")
        shop.until(shop.is_idle, "the end of all jobs")
        assert shop.accepted <= shop.rows("stock.db", "reservations")
        assert not shop.mail.overlaps, shop.mail.overlaps

        repeated = [order for order, runs in shop.mail.runs.items() if runs > 1]
        print(f"# {len(shop.accepted)} orders, {len(repeated)} repeated jobs")
        if number == signal.SIGTERM:
            assert not repeated, shop.logs()
            shop.bus.busctl("health")
        else:
            assert repeated, "the job of the killed mailer has not run again"

        for part in *PROGRAMS, "busd":
            shop.processes[part].signal(signal.SIGTERM)
            expect_clean_exit(shop.processes[part])


def test_own_tests():
    """The shop's own tests."""
    env = {**os.environ, "PYTHONPATH": str(harness.BUILD / "bindings/python")}
    command = [PYTHON, "-B", "-m", "pytest", "-q", "-p", "no:cacheprovider"]
    subprocess.run(command, cwd=harness.SOURCE / "examples/shop", env=env, check=True)


@pytest.mark.root
def test_terminated():
    """After SIGTERM for each part, no order is lost and no job repeats."""
    restarts(signal.SIGTERM)


@pytest.mark.root
def test_killed():
    """After SIGKILL, no order is lost and no job runs twice at once."""
    restarts(signal.SIGKILL)
