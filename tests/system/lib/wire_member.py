# SPDX-License-Identifier: Apache-2.0
"""A minimal group member that uses the Kafka protocol on the Unix socket, step by step."""

import socket
import struct

import harness

SESSION_MS = 1500
COMMIT, FETCH, JOIN, HEARTBEAT, LEAVE, SYNC = 8, 9, 11, 12, 13, 14
OFFSET_METADATA_TOO_LARGE, REBALANCE_IN_PROGRESS, MEMBER_ID_REQUIRED = 12, 27, 79
SETTINGS = {"group.min.session.timeout.ms": 500, "group.initial.rebalance.delay.ms": 0}


def text(value):
    raw = value.encode()
    return struct.pack(">h", len(raw)) + raw


def blob(value):
    return struct.pack(">i", len(value)) + value


def subscription(topics, version=0):
    """Returns a subscription with the fields of version 0."""
    names = b"".join(text(topic) for topic in topics)
    return struct.pack(">hi", version, len(topics)) + names + struct.pack(">i", -1)


class Reader:
    """Reads the fields of a response in order."""

    def __init__(self, raw):
        self.raw, self.at = raw, 0

    def number(self, fmt):
        (value,) = struct.unpack_from(">" + fmt, self.raw, self.at)
        self.at += struct.calcsize(">" + fmt)
        return value

    def bytes(self, fmt="h"):
        n = max(self.number(fmt), 0)
        self.at += n
        return self.raw[self.at - n : self.at]

    def text(self):
        return self.bytes().decode()


class Member:
    def __init__(self, bus, name, group="g", topic="t", session_ms=SESSION_MS):
        self.bus, self.name = bus, name
        self.group, self.topic, self.session_ms = group, topic, session_ms
        self.id, self.generation, self.assignment, self.metadata = "", -1, None, None
        self.subscription = subscription([topic])
        self.connect()

    def connect(self):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(harness.TIMEOUT_S)
        self.socket.connect(str(self.bus.socket))

    def send(self, key, version, body):
        header = struct.pack(">hhi", key, version, 1) + text(self.name)
        self.socket.sendall(blob(header + body))

    def receive(self):
        def read_exactly(n):
            raw = b""
            while len(raw) < n:
                chunk = self.socket.recv(n - len(raw))
                if not chunk:
                    raise ConnectionError(f"{self.name}: busd closed the connection")
                raw += chunk
            return raw

        (n,) = struct.unpack(">i", read_exactly(4))
        response = Reader(read_exactly(n))
        response.number("i")  # correlation id
        return response

    def request(self, key, version, body):
        self.send(key, version, body)
        return self.receive()

    def send_join(self):
        self.send(
            JOIN,
            5,
            text(self.group)
            + struct.pack(">ii", self.session_ms, 60000)
            + text(self.id)
            + struct.pack(">h", -1)  # no instance id
            + text("consumer")
            + struct.pack(">i", 1)
            + text("range")
            + blob(self.subscription),
        )

    def read_join(self):
        """Returns the error code and, if this member is the leader, the member ids."""
        response = self.receive()
        response.number("i")  # throttle time
        error, self.generation = response.number("h"), response.number("i")
        response.text()  # protocol
        response.text()  # leader
        self.id = response.text() or self.id

        members = []
        for _ in range(response.number("i")):
            members.append(response.text())
            response.bytes()
            response.bytes("i")
        return error, members

    def start_join(self):
        """Obtains a member id if needed, then sends the JoinGroup that waits for the other
        members."""
        self.send_join()
        if not self.id:
            assert self.read_join()[0] == MEMBER_ID_REQUIRED
            self.send_join()

    def send_sync(self, assignments):
        body = self.member_ref()
        body += struct.pack(">h", -1) + struct.pack(">i", len(assignments))
        for member, assignment in assignments.items():
            body += text(member) + blob(assignment.encode())
        self.send(SYNC, 3, body)

    def read_sync(self):
        response = self.receive()
        response.number("i")
        error = response.number("h")
        self.assignment = response.bytes("i").decode()
        return error

    def member_ref(self):
        return text(self.group) + struct.pack(">i", self.generation) + text(self.id)

    def heartbeat(self):
        response = self.request(HEARTBEAT, 3, self.member_ref() + struct.pack(">h", -1))
        response.number("i")
        return response.number("h")

    def commit(self, offset, metadata="note"):
        partition = struct.pack(">iqi", 0, offset, -1) + text(metadata)
        body = self.member_ref() + struct.pack(">h", -1) + struct.pack(">i", 1) + text(self.topic)
        response = self.request(COMMIT, 7, body + struct.pack(">i", 1) + partition)
        response.number("i"), response.number("i"), response.text(), response.number("i")
        response.number("i")
        return response.number("h")

    def committed(self, partition=0):
        body = text(self.group) + struct.pack(">i", 1) + text(self.topic)
        response = self.request(FETCH, 5, body + struct.pack(">ii", 1, partition))
        response.number("i"), response.number("i"), response.text(), response.number("i")
        response.number("i")
        offset, _, self.metadata = response.number("q"), response.number("i"), response.text()
        self.fetch_error = response.number("h")
        return offset
