# SPDX-License-Identifier: Apache-2.0
"""A connection to a broker over a Unix socket or TCP. It sends requests and validates responses."""

import socket
import struct

from . import codec

TIMEOUT_S = 60.0


class Closed(Exception):
    """The broker closed the connection."""


def open_socket(address):
    """Connects to `address`, which is the path of a Unix socket or (host, port)."""
    if isinstance(address, tuple):
        return socket.create_connection(address, TIMEOUT_S)
    link = socket.socket(socket.AF_UNIX)
    link.settimeout(TIMEOUT_S)
    link.connect(str(address))
    return link


class Client:
    driven = set()  # (transport, key, version) of every response decoded so far

    def __init__(self, address, name="wire", transport="unix"):
        self.address, self.name, self.transport = address, name, transport
        self.link = open_socket(address)
        self.sent = []  # (api, version, correlation id) of pending requests
        self.correlation = 1000
        self.unknown_tags = False  # whether to send unknown tagged fields

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.link.close()

    def where(self):
        """Returns this client's name in the busd log, or a prefix of it."""
        return "%s:%d" % self.link.getsockname()[:2] if isinstance(self.address, tuple) else "uid "

    # ---- frames ----

    def send_frame(self, raw):
        self.link.sendall(struct.pack(">i", len(raw)) + raw)

    def read_exactly(self, count):
        raw = b""
        while len(raw) < count:
            try:
                chunk = self.link.recv(count - len(raw))
            except ConnectionError:
                chunk = b""
            if not chunk:
                raise Closed(f"after {len(raw)} of {count} bytes")
            raw += chunk
        return raw

    def receive_frame(self):
        (count,) = struct.unpack(">i", self.read_exactly(4))
        codec.expect(count >= 4, f"a frame of {count} bytes")
        return self.read_exactly(count)

    def header(self, key, version, correlation, flexible):
        """Returns request header v1 or v2. The client id is never a compact string."""
        name = (
            struct.pack(">h", -1)
            if self.name is None
            else (struct.pack(">h", len(self.name.encode())) + self.name.encode())
        )
        return struct.pack(">hhi", key, version, correlation) + name + (b"\0" if flexible else b"")

    # ---- requests ----

    def send(self, name, version, **values):
        api = codec.APIS[name]
        self.correlation += 1
        body = codec.encode(api, version, values, self.unknown_tags and api.flexible(version))
        self.send_frame(
            self.header(api.key, version, self.correlation, api.flexible(version)) + body
        )
        self.sent.append((api, version, self.correlation))

    def receive(self):
        """Returns the response to the oldest pending request."""
        api, version, correlation = self.sent.pop(0)
        frame = self.receive_frame()
        (received,) = struct.unpack_from(">i", frame)
        codec.expect(received == correlation, f"correlation id {received}, not {correlation}")
        at = 4
        # ApiVersions responses always use header v0, because the client may not know later ones.
        if api.flexible(version) and api.name != "ApiVersions":
            codec.expect(frame[4] == 0, "tags in the header of a response")
            at = 5
        try:
            values = codec.decode(api, version, frame[at:])
        except codec.DecodeError as error:
            raise codec.DecodeError(f"{api.name} v{version}: {error}; {frame.hex()}") from None
        Client.driven.add((self.transport, api.key, version))
        return values

    def call(self, name, version, **values):
        self.send(name, version, **values)
        return self.receive()

    def is_closed(self):
        """Waits for the connection to close. Fails if a response arrives instead."""
        try:
            raw = self.read_exactly(1)
        except Closed:
            return True
        raise AssertionError(f"unexpected response starting with {raw.hex()}")


def missing(names, transport):
    """Returns the versions of these APIs that no client has used over this transport."""
    return [
        f"{name} v{version}"
        for name in names
        for version in codec.APIS[name].versions()
        if (transport, codec.APIS[name].key, version) not in Client.driven
    ]
