# SPDX-License-Identifier: Apache-2.0
"""A client requests file descriptors but never reads them from its socket. busd stops serving it
at client.max.fds, without affecting other clients, and resumes once it reads."""

import os
import re
import socket
import struct

import harness
import kafka_wire

ATTACH, READ = 1000, 1
LIMIT = 64
REQUESTS = 150
LAYOUT = int(
    re.search(
        r"SHM_LAYOUT_VERSION = (\d+)", (harness.SOURCE / "libbus/shm/control.h").read_text()
    ).group(1)
)


def attach(topic, correlation):
    """Returns an AttachPartition frame for reading partition 0."""
    header = struct.pack(">hhih", ATTACH, 0, correlation, 1) + b"x\0"
    body = kafka_wire.attach(topic, READ, LAYOUT)
    return struct.pack(">i", len(header) + len(body)) + header + body


class Client:
    def __init__(self, bus):
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.socket.settimeout(harness.TIMEOUT_S)
        self.socket.connect(str(bus.socket))
        self.bytes = b""
        self.fds = self.responses = 0

    def receive(self):
        """Reads once from the socket and closes the descriptors that arrive."""
        data, control, _, _ = self.socket.recvmsg(65536, socket.CMSG_SPACE(64 * 4))
        for level, kind, payload in control:
            assert (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS)
            for (fd,) in struct.iter_unpack("i", payload):
                os.close(fd)
                self.fds += 1
        assert data, "busd has closed the connection"
        self.bytes += data
        while (
            len(self.bytes) >= 4 and len(self.bytes) - 4 >= struct.unpack(">i", self.bytes[:4])[0]
        ):
            self.bytes = self.bytes[4 + struct.unpack(">i", self.bytes[:4])[0] :]
            self.responses += 1

    def drain(self):
        self.socket.settimeout(0)
        try:
            while True:
                self.receive()
        except BlockingIOError:
            self.socket.settimeout(harness.TIMEOUT_S)


def test_unread():
    """Unread descriptors are limited."""
    with harness.Bus(settings={"client.max.fds": LIMIT}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "1")
        client = Client(bus)
        client.socket.sendall(b"".join(attach("t", number) for number in range(REQUESTS)))
        # After two more event loop iterations, busd has sent all that it is going to send.
        for _ in range(2):
            bus.busctl("topic", "list")
        other = bus.worker("produce", "t", 1, 100)
        assert other.wait() == 0, other.tail()
        bus.busd.signal(harness.signal.SIGSTOP)
        bus.busd.wait_stopped()
        client.drain()
        assert 0 < client.fds <= LIMIT, client.fds
        bus.busd.signal(harness.signal.SIGCONT)
        while client.responses < REQUESTS:
            client.receive()
        assert client.fds >= 3 * REQUESTS, client.fds
        client.socket.close()
        assert bus.stop() == 0, bus.busd.tail()
