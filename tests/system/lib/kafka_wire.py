# SPDX-License-Identifier: Apache-2.0
"""A minimal Kafka protocol client: a few requests in old versions, and hand-made frames.

The client in tests/interop covers every version. This one is for testing connection handling."""

import contextlib
import gzip
import socket
import struct
import time

import harness

PRODUCE, FETCH, METADATA, FIND_COORDINATOR, API_VERSIONS, DELETE_TOPICS, DESCRIBE_CLUSTER = (
    0,
    1,
    3,
    10,
    18,
    20,
    60,
)


def text(value):
    raw = value.encode()
    return struct.pack(">h", len(raw)) + raw


def _crc_table():
    table = []
    for n in range(256):
        for _ in range(8):
            n = n >> 1 ^ (0x82F63B78 if n & 1 else 0)
        table.append(n)
    return table


_CRC = _crc_table()


def crc32c(raw):
    crc = 0xFFFFFFFF
    for byte in raw:
        crc = crc >> 8 ^ _CRC[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF


def varint(n):
    n = n << 1 ^ n >> 63
    raw = bytearray()
    while n > 0x7F:
        raw.append(n & 0x7F | 0x80)
        n >>= 7
    return bytes(raw) + bytes([n])


def batch(values, producer=(-1, -1, -1)):
    """Returns a record batch with these values and no keys. `producer` is its id, epoch and
    sequence number."""
    records = b""
    for i, value in enumerate(values):
        record = b"\0\0" + varint(i) + varint(-1) + varint(len(value)) + value + varint(0)
        records += varint(len(record)) + record

    return _seal(records, len(values), producer=producer)


def batch_with_headers(value, headers, is_compressed=False):
    """Returns a batch of one record with the current time. `headers` has pairs of a name and a
    value, which is a string or None."""

    def field(raw):
        return varint(-1) if raw is None else varint(len(raw.encode())) + raw.encode()

    record = b"\0\0\0" + field(None) + field(value) + varint(len(headers))
    record += b"".join(field(name) + field(content) for name, content in headers)
    records = varint(len(record)) + record

    codec, records = (1, gzip.compress(records)) if is_compressed else (0, records)
    return _seal(records, 1, codec=codec, timestamp=int(time.time() * 1000))


def _seal(records, count, producer=(-1, -1, -1), codec=0, timestamp=1000):
    tail = struct.pack(">hiqqqhii", codec, count - 1, timestamp, timestamp, *producer, count)
    tail += records
    return struct.pack(">qiibI", 0, 9 + len(tail), -1, 2, crc32c(tail)) + tail


def attach(topic, access, layout=1):
    """Returns the fields of an AttachPartition request for partition 0, with ChecksCaller."""
    name = bytes([len(topic) + 1]) + topic.encode()
    return name + struct.pack(">ibi", 0, access, layout) + bytes([1, 20, 1, 1])


def produce(topic, records, acks=-1, partition=0):
    """Returns the body of a Produce v3 request."""
    body = struct.pack(">hhii", -1, acks, 30000, 1) + text(topic)
    return body + struct.pack(">iii", 1, partition, len(records)) + records


def fetch(topic, offset, wait_ms, max_bytes=1 << 20, partition=0, min_bytes=1):
    """Returns the body of a Fetch v4 request."""
    body = struct.pack(">iiiibi", -1, wait_ms, min_bytes, max_bytes, 0, 1) + text(topic)
    return body + struct.pack(">iiqi", 1, partition, offset, max_bytes)


class Response:
    """Reads the fields of a response in order."""

    def __init__(self, raw):
        self.raw, self.at = raw, 0
        self.correlation = self.number("i")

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

    def compact_text(self):
        n = self.number("B") - 1
        self.at += max(n, 0)
        return self.raw[self.at - max(n, 0) : self.at].decode()


class Client:
    def __init__(self, address, receive_bytes=None, segment_bytes=None, source=None):
        """Connects to a host and port, or to the path of a Unix socket."""
        if isinstance(address, tuple):
            self.socket = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
        else:
            self.socket, address = socket.socket(socket.AF_UNIX), str(address)

        self.socket.settimeout(harness.TIMEOUT_S)
        if receive_bytes:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
        if segment_bytes:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, segment_bytes)
        if source:
            self.socket.bind(source)

        self.socket.connect(address)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def reset(self):
        """Aborts the connection with a TCP reset."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()

    def name(self):
        """Returns this client's address as it appears in the busd log."""
        host, port = self.socket.getsockname()[:2]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @staticmethod
    def frame(key, version, body, correlation=1, name="test"):
        raw = struct.pack(">hhi", key, version, correlation) + text(name) + body
        return struct.pack(">i", len(raw)) + raw

    def send(self, key, version, body, correlation=1):
        self.socket.sendall(self.frame(key, version, body, correlation))

    def read_exactly(self, n):
        raw = bytearray()
        while len(raw) < n:
            chunk = self.socket.recv(n - len(raw))
            if not chunk:
                raise ConnectionError("busd closed the connection")
            raw += chunk
        return bytes(raw)

    def receive(self):
        (n,) = struct.unpack(">i", self.read_exactly(4))
        return Response(self.read_exactly(n))

    def request(self, key, version, body):
        self.send(key, version, body)
        return self.receive()

    def closed(self):
        """Waits for data or end of file. Returns true if busd closed the connection without
        sending more."""
        try:
            return not self.socket.recv(1)
        except ConnectionResetError:
            return True

    def read_to_end(self):
        """Reads until busd closes the connection and returns the number of bytes received."""
        n = 0
        with contextlib.suppress(ConnectionResetError):
            while chunk := self.socket.recv(1 << 16):
                n += len(chunk)
        return n

    # ---- requests ----

    def api_versions(self, name="test"):
        """Returns the supported API keys."""
        self.socket.sendall(self.frame(API_VERSIONS, 0, b"", name=name))
        response = self.receive()
        assert response.number("h") == 0
        return [
            (response.number("h"), response.at, response.number("i"))[0]
            for _ in range(response.number("i"))
        ]

    def brokers(self):
        """Returns the node id, host and port of each broker, from Metadata."""
        response = self.request(METADATA, 1, struct.pack(">i", 0))
        brokers = []
        for _ in range(response.number("i")):
            brokers.append((response.number("i"), response.text(), response.number("i")))
            response.text()  # rack
        return brokers

    def coordinator(self, group):
        response = self.request(FIND_COORDINATOR, 0, text(group))
        assert response.number("h") == 0
        return response.number("i"), response.text(), response.number("i")

    def described_brokers(self):
        """Returns the node id, host and port of each broker, from DescribeCluster."""
        response = self.request(DESCRIBE_CLUSTER, 0, b"\0" + b"\0" + b"\0")
        response.number("b")  # tagged fields of the header
        response.number("i")  # throttle time
        assert response.number("h") == 0
        response.compact_text()  # error
        response.compact_text()  # cluster
        response.number("i")  # controller

        brokers = []
        for _ in range(response.number("B") - 1):
            brokers.append((response.number("i"), response.compact_text(), response.number("i")))
            response.compact_text()  # rack
            response.number("b")  # tagged fields
        return brokers

    def produce(self, topic, records):
        """Appends a batch with acks=1 and returns its offset."""
        response = self.request(PRODUCE, 3, produce(topic, records, acks=1))
        assert response.number("i") == 1 and response.text() == topic and response.number("i") == 1
        partition, error, offset = (response.number(fmt) for fmt in "ihq")
        assert (partition, error) == (0, 0), error
        return offset

    def produce_headers(self, topic, value, headers, is_compressed=False):
        """Sends a record with any headers, even those that libbus would drop. Returns None, or the
        message with which busd has rejected it."""
        records = batch_with_headers(value, headers, is_compressed)
        response = self.request(PRODUCE, 8, produce(topic, records))
        assert response.number("i") == 1 and response.text() == topic and response.number("i") == 1

        _partition, error, *_offsets_and_time = (response.number(fmt) for fmt in "ihqqq")
        for _ in range(response.number("i")):  # the errors of single records
            response.number("i")
            response.text()
        return f"error {error}: {response.text()}" if error else None

    def fetch(self, topic, offset):
        """Sends a Fetch that does not wait and returns the unparsed response."""
        return self.request(FETCH, 4, fetch(topic, offset, 0, max_bytes=1 << 30))
