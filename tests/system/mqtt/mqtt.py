# SPDX-License-Identifier: Apache-2.0
"""Runs the real Mosquitto with the plug-in, and has a client that shows each acknowledgement.

To test another version of Mosquitto, put it first in PATH."""

import contextlib
import itertools
import os
import pwd
import random
import re
import shutil
import socket
import struct
import subprocess

import harness
import pytest

# ./quickstart unpacks Mosquitto there, because installing its package would start a service.
os.environ["PATH"] += f":/usr/sbin:{harness.BUILD}/tests/mosquitto/usr/sbin"

PLUGIN = harness.BUILD / "tools/mosquitto/.libs/shmbus_mosquitto.so"
USER = pwd.getpwuid(harness.unprivileged_uid()).pw_name
PORT = 18830
PATIENT = "plugin_opt_timeout_ms 60000"  # so that a busy machine causes no failure
CONNECT, PUBLISH, PUBACK, SUBSCRIBE, PINGREQ = 0x10, 0x30, 0x40, 0x82, 0xC0

# The markers of a case that runs the plug-in.
NEEDS = [
    pytest.mark.needs("mosquitto-dev", found=PLUGIN.exists()),
    pytest.mark.needs("mosquitto", "mosquitto_pub"),
]


def sanitizer_environment():
    """Mosquitto is built without a sanitizer, so the plug-in's runtime must be preloaded."""
    compiler, flags = os.environ.get("CC", "cc").split(), os.environ.get("MODE_CFLAGS", "")
    kind = "asan" if "=address" in flags else "tsan" if "=thread" in flags else None
    if not kind:
        return {}
    is_clang = "clang" in compiler[-1]
    name = f"libclang_rt.{kind}-{os.uname().machine}.so" if is_clang else f"lib{kind}.so"
    path = subprocess.check_output([*compiler, f"-print-file-name={name}"], text=True)
    return {"LD_PRELOAD": path.strip()}


class Mosquitto:
    """A Mosquitto beside a harness.Bus. As root, it runs as USER, like the packaged one."""

    def __init__(self, bus, *lines, first=(), leaks=False):
        """`leaks` says that Mosquitto itself leaks memory in this test."""
        self.bus, self.process, self.leaks = bus, None, leaks
        self.host = "127." + ".".join(str(random.randrange(1, 255)) for _ in range(3))
        self.options = "-h", self.host, "-p", PORT
        bus.directory.chmod(0o755)
        self.plugin = shutil.copy(PLUGIN, bus.directory / f"{self.host}.so")
        self.lines = [*first, f"listener {PORT} {self.host}", "allow_anonymous true"]
        self.lines += [f"plugin {self.plugin}", f"plugin_opt_socket {bus.socket}", *lines]

    def launch(self, **variables):
        path = self.bus.directory / f"{self.host}.conf"
        path.write_text("\n".join([*self.lines, f"user {USER}", "connection_messages false\n"]))
        env = self.bus.environment(extra={**sanitizer_environment(), **variables})
        env = harness.without_leak_check(env) if self.leaks else env
        self.process = self.bus.spawn(["mosquitto", "-c", path], "mosquitto", env=env)
        return self.process

    def start(self, **variables):
        self.launch(**variables).wait_for_line("mosquitto version .* running")
        return self

    def stop(self):
        assert self.process.stop() == 0, self.process.tail()

    def __enter__(self):
        return self.start()

    def __exit__(self, failure, *_):
        if failure:
            print(f"# Mosquitto:\n{self.process.tail()}".replace("\n", "\n# "))
        else:
            self.stop()

    def wait_log(self, pattern):
        return self.process.wait_for_line(f"shmbus: {pattern}")

    def publish(self, *arguments, version=4, **options):
        """Like Client.publish(), on a new connection."""
        with contextlib.closing(Client(self, version)) as client:
            return client.publish(*arguments, **options)

    def deliver(self, topic, payload):
        """Repeats a message until it is acknowledged, as a sensor does."""
        harness.until(lambda: self.publish(topic, payload) == 0, f"an acknowledgement on {topic}")

    def subscribe(self, pattern, user=None):
        client = Client(self, user=user)
        client.send(SUBSCRIBE, b"\0\1" + string(pattern) + b"\1")
        assert client.read()[1] == b"\0\1\1"
        return client


def string(text):
    return struct.pack(">H", len(text.encode())) + text.encode()


def sized(data):
    """Returns the data after its length, as a variable byte integer."""
    length, prefix = len(data), b""
    while length > 127:
        length, prefix = length >> 7, prefix + bytes([length & 127 | 128])
    return prefix + bytes([length]) + data


class Client:
    """A client of MQTT 3.1.1 (version 4) or 5 that never repeats anything."""

    def __init__(self, mosquitto, version=4, user=None, client_id=""):
        self.socket = socket.create_connection((mosquitto.host, PORT), harness.TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.properties = b"\0" if version == 5 else b""
        head = string("MQTT") + bytes([version, 0x82 if user else 2, 4, 0]) + self.properties
        self.send(CONNECT, head + string(client_id) + (string(user) if user else b""))
        assert self.read()[1][1] == 0

    def close(self):
        self.input.close()
        self.socket.close()

    def send(self, kind, body):
        self.socket.sendall(bytes([kind]) + sized(body))

    def read(self):
        """Returns the first byte and the body of a packet."""
        kind, length = self.input.read(1), 0
        if not kind:
            raise ConnectionError("Mosquitto has closed the connection")
        for shift in itertools.count(0, 7):
            (byte,) = self.input.read(1)
            length |= (byte & 127) << shift
            if byte < 128:
                return kind[0], self.input.read(length)

    def publish(self, topic, payload, qos=1, retain=False):
        """Returns 0, the reason code of a failure, or None if the connection was closed."""
        head = string(topic) + (b"\0\1" if qos else b"") + self.properties
        try:
            self.send(PUBLISH | qos << 1 | retain, head + payload.encode())
            if qos == 0:
                self.send(PINGREQ, b"")
            kind, body = self.read()
        except ConnectionError:
            return None
        assert kind == (0xD0, PUBACK, 0x50)[qos], kind
        return body[2] if body[2:3] >= b"\x80" else 0

    def receive(self, qos=1):
        """Returns the topic and the payload of the next message, which must not be retained."""
        kind, body = self.read()
        assert kind == PUBLISH | qos << 1, kind
        end = 2 + int.from_bytes(body[:2], "big")
        if qos:
            self.send(PUBACK, body[end : end + 2])
        return body[2:end].decode(), body[end + 2 * qos :].decode()


def prepare(bus, *topics, direct=True):
    """Lets the plug-in report its status, and creates topics."""
    bus.busctl("acl", "add", "-x", USER, "-t", "shmbus-mosquitto.*", "-o", "create,read")
    for topic in topics:
        create(bus, topic, direct=direct)


def create(bus, topic, *options, direct=True):
    if not direct and os.geteuid() != 0:
        pytest.skip("switching users requires root")
    access = f"access.direct=self,user:{USER}" if direct else "access.direct=self"
    bus.busctl("topic", "create", topic, "-c", access, *options)


@contextlib.contextmanager
def started_bus(*topics, direct=True):
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as bus:
        bus.start()
        prepare(bus, *topics, direct=direct)
        yield bus


def values(bus, topic):
    return [row["value"] for row in bus.json("consume", "-e", topic)]


def wait_health(bus, **patterns):
    """Waits until exactly these health checks of links fail, with matching messages."""

    def problems():
        found = bus.json("status")[0]["problems"]
        return {p["check"]: p["message"] for p in found if p["check"].startswith("link_")}

    def matches(found):
        return found.keys() == patterns.keys() and all(
            re.search(patterns[check], found[check]) for check in found
        )

    harness.until(lambda: matches(problems()), f"the problems {patterns}", detail=problems)
