# SPDX-License-Identifier: Apache-2.0
"""Builds, sends and decodes any request of kafka.messages, for the tests that generate theirs."""

import collections
import struct
import sys

import harness
import kafka_wire as wire

sys.path.append(str(harness.SOURCE / "libbus/protocol"))
import gen

APIS = {api.name: api for api in gen.parse(harness.SOURCE / "libbus/protocol/kafka.messages")[0]}

FORMATS = {"b": "B", "i8": "b", "i16": "h", "u16": "H", "i32": "i", "i64": "q", "f64": "d"}
FORMATS["uuid"] = "16s"

Length = collections.namedtuple("Length", "n")  # only the length of a string or an array
Twice = collections.namedtuple("Twice", "value")  # a tagged field that is sent twice
ABSENT = object()  # a tagged field that is not sent

# The values of CreateTopics for a topic that GrowTopic can enlarge.
PUBLISHER_TOPIC = {
    "may_grow": 1,
    "configs": [
        {"name": "storage.type", "value": "memory"},
        {"name": "cleanup.policy", "value": "delete"},
        {"name": "retention.bytes", "value": "131072"},
        {"name": "segment.bytes", "value": "65536"},
        {"name": "max.message.bytes", "value": "65536"},
    ],
}


def uvarint(n):
    return bytes([n]) if n < 0x80 else bytes([n & 0x7F | 0x80]) + uvarint(n >> 7)


def is_nullable_struct(field):
    return not field.array and field.null[0] == 0


class Codec:
    """Encodes and decodes one version of an API. A struct is a dict, and None is null."""

    def __init__(self, api, version):
        self.version, self.flexible = version, version >= api.flexible
        self.raw, self.at = b"", 0

    def present(self, fields):
        return [f for f in fields if f.versions[0] <= self.version <= f.versions[1]]

    def put_length(self, n, fmt):
        return uvarint((n + 1) % 2**32) if self.flexible else struct.pack(fmt, n)

    def put_value(self, field, value, is_array):
        if not is_array and field.type in FORMATS:
            return struct.pack(">" + FORMATS[field.type], value)
        if not is_array and field.type == "struct":
            if value is None:
                return b"\xff"
            marker = b"\1" if is_nullable_struct(field) else b""
            return marker + self.put_struct(field.fields, value)

        fmt = ">h" if field.type == "str" and not is_array else ">i"
        if value is None or isinstance(value, Length):
            return self.put_length(value.n if value else -1, fmt)
        if is_array:
            items = b"".join(self.put_value(field, item, False) for item in value)
            return self.put_length(len(value), fmt) + items
        raw = value.encode() if isinstance(value, str) else value
        return self.put_length(len(raw), fmt) + raw

    def put_struct(self, fields, values):
        raw, tags = b"", []
        for field in self.present(fields):
            value = values[field.name]
            if value is ABSENT:
                continue
            for copy in [value.value] * 2 if isinstance(value, Twice) else [value]:
                encoded = self.put_value(field, copy, field.array)
                if field.tag < 0:
                    raw += encoded
                else:
                    tags.append(uvarint(field.tag) + uvarint(len(encoded)) + encoded)

        return raw + uvarint(len(tags)) + b"".join(tags) if self.flexible else raw

    def get_fixed(self, fmt):
        (value,) = struct.unpack_from(">" + fmt, self.raw, self.at)
        self.at += struct.calcsize(fmt)
        return value

    def get_uvarint(self):
        byte = self.get_fixed("B")
        return byte if byte < 0x80 else byte & 0x7F | self.get_uvarint() << 7

    def get_value(self, field, is_array):
        if not is_array and field.type in FORMATS:
            return self.get_fixed(FORMATS[field.type])
        if not is_array and field.type == "struct":
            is_null = is_nullable_struct(field) and self.get_fixed("b") < 0
            return None if is_null else self.get_struct(field.fields)

        fmt = "h" if field.type == "str" and not is_array else "i"
        n = self.get_uvarint() - 1 if self.flexible else self.get_fixed(fmt)
        if n < 0:
            return None
        if is_array:
            return [self.get_value(field, False) for _ in range(n)]
        return self.get_fixed(f"{n}s")

    def get_struct(self, fields):
        """Skips the tagged fields."""
        values = {f.name: self.get_value(f, f.array) for f in self.present(fields) if f.tag < 0}
        for _ in range(self.get_uvarint() if self.flexible else 0):
            self.get_uvarint()
            self.get_fixed(f"{self.get_uvarint()}s")
        return values


def send(client, api, version, request, client_id="test"):
    codec = Codec(api, version)
    raw = struct.pack(">hhi", api.key, version, 1)
    raw += struct.pack(">h", -1) if client_id is None else wire.text(client_id)
    raw += b"\0" * codec.flexible + codec.put_struct(api.request.fields, request)
    client.socket.sendall(struct.pack(">i", len(raw)) + raw)


def receive(client, api, version):
    codec = Codec(api, version)
    codec.raw = client.receive().raw
    # Skip the correlation id and the tagged fields, which the header of ApiVersions never has.
    codec.at = 5 if codec.flexible and api.name != "ApiVersions" else 4
    response = codec.get_struct(api.response.fields)
    assert codec.at == len(codec.raw), "the response has trailing bytes"
    return response


def errors_in(value):
    """Returns the set of error codes anywhere in a response."""
    if isinstance(value, dict):
        return ({value.get("error_code", 0)} | errors_in(list(value.values()))) - {0}
    return set().union(*map(errors_in, value)) if isinstance(value, list) else set()


def valid_struct(fields, values, parent=""):
    """Returns a struct with one element in each array. A field gets the entry of `values` for
    "parent.field" or "field", or else its default."""
    result = {}
    for field in fields:
        if field.type == "struct":
            value = valid_struct(field.fields, values, field.name)
        else:
            value = {"uuid": bytes(16), "str": "x", "bytes": b"x"}.get(field.type, field.value)
        result[field.name] = [value] if field.array else value
        for key in (field.name, f"{parent}.{field.name}"):
            result[field.name] = values.get(key, result[field.name])
    return result
