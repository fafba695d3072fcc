# SPDX-License-Identifier: Apache-2.0
"""A minimal group member that speaks the Kafka protocol on the Unix socket, one request at a time."""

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

    def number(self, form):
        (value,) = struct.unpack_from(">" + form, self.raw, self.at)
        self.at += struct.calcsize(">" + form)
        return value

    def bytes(self, form="h"):
        n = max(self.number(form), 0)
        self.at += n
        return self.raw[self.at - n : self.at]

    def text(self):
        return self.bytes().decode()


class Member:
    def __init__(self, bus, name, group="g", topic="t", session_ms=SESSION_MS):
        self.bus, self.name = bus, name
        self.group, self.topic, self.session_ms = group, topic, session_ms
        self.id, self.generation, self.share, self.note = "", -1, None, None
        self.subscription = subscription([topic])
        self.connect()

    def connect(self):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(harness.PATIENCE_S)
        self.socket.connect(str(self.bus.socket))

    def send(self, key, version, body):
        header = struct.pack(">hhi", key, version, 1) + text(self.name)
        self.socket.sendall(blob(header + body))

    def receive(self):
        def take(n):
            raw = b""
            while len(raw) < n:
                piece = self.socket.recv(n - len(raw))
                if not piece:
                    raise ConnectionError(f"{self.name}: busd closed the connection")
                raw += piece
            return raw

        (n,) = struct.unpack(">i", take(4))
        answer = Reader(take(n))
        answer.number("i")  # correlation id
        return answer

    def ask(self, key, version, body):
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
        answer = self.receive()
        answer.number("i")  # throttle time
        error, self.generation = answer.number("h"), answer.number("i")
        answer.text()  # protocol
        answer.text()  # leader
        self.id = answer.text() or self.id
        members = []
        for _ in range(answer.number("i")):
            members.append(answer.text())
            answer.bytes()
            answer.bytes("i")
        return error, members

    def start_join(self):
        """Obtains a member id if needed, then sends the JoinGroup that waits for the other
        members."""
        self.send_join()
        if not self.id:
            assert self.read_join()[0] == MEMBER_ID_REQUIRED
            self.send_join()

    def send_sync(self, shares):
        body = self.claim()
        body += struct.pack(">h", -1) + struct.pack(">i", len(shares))
        for member, share in shares.items():
            body += text(member) + blob(share.encode())
        self.send(SYNC, 3, body)

    def read_sync(self):
        answer = self.receive()
        answer.number("i")
        error = answer.number("h")
        self.share = answer.bytes("i").decode()
        return error

    def claim(self):
        return text(self.group) + struct.pack(">i", self.generation) + text(self.id)

    def beat(self):
        answer = self.ask(HEARTBEAT, 3, self.claim() + struct.pack(">h", -1))
        answer.number("i")
        return answer.number("h")

    def commit(self, offset, note="note"):
        row = struct.pack(">iqi", 0, offset, -1) + text(note)
        body = self.claim() + struct.pack(">h", -1) + struct.pack(">i", 1) + text(self.topic)
        answer = self.ask(COMMIT, 7, body + struct.pack(">i", 1) + row)
        answer.number("i"), answer.number("i"), answer.text(), answer.number("i")
        answer.number("i")
        return answer.number("h")

    def committed(self):
        body = text(self.group) + struct.pack(">i", 1) + text(self.topic) + struct.pack(">ii", 1, 0)
        answer = self.ask(FETCH, 5, body)
        answer.number("i"), answer.number("i"), answer.text(), answer.number("i")
        answer.number("i")
        offset, _, self.note = answer.number("q"), answer.number("i"), answer.text()
        return offset
