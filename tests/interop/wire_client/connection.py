# SPDX-License-Identifier: Apache-2.0
"""A connection to a broker over a Unix socket or TCP. It sends requests and validates responses."""

import socket
import struct

from . import codec

PATIENCE_S = 60.0


class Closed(Exception):
    """The broker closed the connection."""


def dial(address):
    """Connects to `address`, which is the path of a Unix socket or (host, port)."""
    if isinstance(address, tuple):
        return socket.create_connection(address, PATIENCE_S)
    link = socket.socket(socket.AF_UNIX)
    link.settimeout(PATIENCE_S)
    link.connect(str(address))
    return link


class Client:
    driven = set()  # (transport, key, version) of every response decoded so far

    def __init__(self, address, name="wire", transport="unix"):
        self.address, self.name, self.transport = address, name, transport
        self.link = dial(address)
        self.sent = []  # (api, version, correlation id) of pending requests
        self.correlation = 1000
        self.strange = False  # whether to send unknown tagged fields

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

    def take(self, count):
        raw = b""
        while len(raw) < count:
            try:
                piece = self.link.recv(count - len(raw))
            except ConnectionError:
                piece = b""
            if not piece:
                raise Closed(f"after {len(raw)} of {count} bytes")
            raw += piece
        return raw

    def receive_frame(self):
        (count,) = struct.unpack(">i", self.take(4))
        codec.expect(count >= 4, f"a frame of {count} bytes")
        return self.take(count)

    def header(self, key, version, correlation, flexible):
        """Returns request header v1 or v2. The client id is never a compact string."""
        name = struct.pack(">h", -1) if self.name is None else (
            struct.pack(">h", len(self.name.encode())) + self.name.encode()
        )
        return struct.pack(">hhi", key, version, correlation) + name + (b"\0" if flexible else b"")

    # ---- requests ----

    def send(self, name, version, **values):
        api = codec.APIS[name]
        self.correlation += 1
        body = codec.encode(api, version, values, self.strange and api.flexible(version))
        self.send_frame(self.header(api.key, version, self.correlation, api.flexible(version)) + body)
        self.sent.append((api, version, self.correlation))

    def receive(self):
        """Returns the response to the oldest pending request."""
        api, version, correlation = self.sent.pop(0)
        frame = self.receive_frame()
        (told,) = struct.unpack_from(">i", frame)
        codec.expect(told == correlation, f"correlation id {told}, not {correlation}")
        at = 4
        # ApiVersions responses always use header v0, because the client may not know later ones.
        if api.flexible(version) and api.name != "ApiVersions":
            codec.expect(frame[4] == 0, "tags in the header of a response")
            at = 5
        try:
            values = codec.decode(api, version, frame[at:])
        except codec.Broken as broken:
            raise codec.Broken(f"{api.name} v{version}: {broken}; {frame.hex()}") from None
        Client.driven.add((self.transport, api.key, version))
        return values

    def call(self, name, version, **values):
        self.send(name, version, **values)
        return self.receive()

    def is_closed(self):
        """Waits for the connection to close. Fails if a response arrives instead."""
        try:
            raw = self.take(1)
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
