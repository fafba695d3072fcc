# SPDX-License-Identifier: Apache-2.0
"""Reads the metadata as shmbus-format(7) describes it. Written from that manual page alone.

Python's library does not support LMDB, so this module walks the pages itself (LMDB 0.9, 64 bits,
little-endian). No process may be writing the file."""

import struct

import reader
from reader import CorruptError, expect

PAGE_BYTES, HEAD_BYTES = 4096, 16
META = struct.Struct("<IIQQ48s48sQQ")
BRANCH, LEAF = 1, 2
BIG, TREE = 1, 2
NO_PAGE = (1 << 64) - 1


# ---- LMDB ---------------------------------------------------------------------------------------


class Environment:
    def __init__(self, path):
        self.data = path.read_bytes()
        metas = [META.unpack_from(self.data, n * PAGE_BYTES + HEAD_BYTES) for n in (0, 1)]
        expect(all(meta[0] == 0xBEEFC0DE for meta in metas), "not an LMDB file")
        main = max(metas, key=lambda meta: meta[7])[5]
        self.tables = {name.decode(): dict(self._tree(tree)) for name, tree in self._tree(main)}

    def _tree(self, tree):
        return self._pairs(struct.unpack_from("<Q", tree, 40)[0])

    def _pairs(self, number):
        """Yields the keys and values of the subtree at a page."""
        if number == NO_PAGE:
            return
        start = number * PAGE_BYTES
        flags, lower = struct.unpack_from("<HH", self.data, start + 10)
        for i in range((lower - HEAD_BYTES) // 2):
            (at,) = struct.unpack_from("<H", self.data, start + HEAD_BYTES + 2 * i)
            low, high, kind, key_bytes = struct.unpack_from("<HHHH", self.data, start + at)
            key_at = start + at + 8
            if flags & BRANCH:
                yield from self._pairs(low | high << 16 | kind << 32)
                continue
            expect(flags & LEAF and kind in (0, BIG, TREE), "unknown page type")
            size, value_at = low | high << 16, key_at + key_bytes
            if kind == BIG:
                (first,) = struct.unpack_from("<Q", self.data, value_at)
                value_at = first * PAGE_BYTES + HEAD_BYTES
            yield self.data[key_at : key_at + key_bytes], self.data[value_at : value_at + size]


def content(key, value):
    """Verifies a value's checksum and returns the value without it."""
    expect(len(value) >= 4, "a value without a checksum")
    (crc,) = struct.unpack_from(">I", value)
    expect(crc == reader.crc32c(key + value[4:]), f"wrong CRC for {key.hex()}")
    return value[4:]


# ---- fields -------------------------------------------------------------------------------------


class Fields:
    def __init__(self, data):
        self.data, self.at = data, 0

    def number(self, fmt):
        expect(
            self.at + struct.calcsize(">" + fmt) <= len(self.data), "a field extends past the end"
        )
        (value,) = struct.unpack_from(">" + fmt, self.data, self.at)
        self.at += struct.calcsize(">" + fmt)
        return value

    def take(self, count):
        expect(self.at + count <= len(self.data), "a field extends past the end")
        self.at += count
        return self.data[self.at - count : self.at]

    def rest(self):
        return self.take(len(self.data) - self.at)

    def uuid(self):
        return self.take(16)

    def string(self):
        length = self.number("H")
        return None if length == 65535 else self.take(length).decode()

    def length(self, fmt):
        return self.number(fmt)

    def tags(self):
        return {}

    def text(self):
        length = self.length("h")
        return None if length == -1 else self.take(length).decode()

    def format_version(self, version=1):
        expect(self.number("b") == version, "unknown format version")

    def array(self, fmt, each):
        return [each() for _ in range(self.length(fmt))]

    def node(self):
        return self.number("i")

    def setting(self):
        return self.string(), self.string()

    def end(self):
        expect(self.at == len(self.data), f"{len(self.data) - self.at} trailing bytes")


def parse_all(data, read):
    fields = Fields(data)
    result = read(fields)
    fields.end()
    return result


# ---- tables -------------------------------------------------------------------------------------


def identity(f):
    f.format_version()
    return {"node": f.node(), "instance": f.uuid(), "cluster": f.take(22).decode()}


def acl(f):
    row = {name: f.number("b") for name in ("resource", "pattern")}
    row.update({name: f.string() for name in ("name", "principal", "host")})
    return {**row, "operation": f.number("b"), "permission": f.number("b")}


def credential(f):
    mechanism, iterations = f.number("b"), f.number("i")
    expect(mechanism in (1, 2), "unknown mechanism")
    size = 32 * mechanism
    row = {"mechanism": mechanism, "iterations": iterations, "salt": f.take(f.number("B"))}
    return {**row, "stored key": f.take(size), "server key": f.take(size)}


def metadata_record(f):
    row = record_header(f)
    more = {8: acl, 10: credential}.get(row["type"])
    return {**row, "more": more(f)} if more else row


def addresses(f):
    return {"key": f.take(32), "host": f.string(), "port": f.number("i"), "listeners": f.string()}


def partition_change(f):
    row = {"topic": f.uuid(), "partition": f.number("i"), "epoch": f.number("i")}
    row.update({"leader": f.node(), "in sync": f.array("b", f.node)})
    return {**row, "node epochs": [f.number("i") for _ in row["in sync"]]}


def record_header(f):
    f.format_version(2)
    row = {
        "type": f.number("b"),
        "name": f.string(),
        "topic": f.uuid(),
        "node": f.node(),
        "count": f.number("i"),
        "limit": f.number("q"),
        "factor": f.number("i"),
        "replicas": f.array("b", f.node),
        "assignments": f.array("i", lambda: f.array("b", f.node)),
        "changes": f.array("i", lambda: partition_change(f)),
        "addresses": f.array("b", lambda: addresses(f)),
    }
    if row["type"] in (13, 14):
        row.update({"invitation": f.take(32), "time": f.number("q")})
    return {**row, "settings": f.array("i", lambda: (f.number("b"), *f.setting()))}


def partition(f):
    row = {name: f.number("i") for name in ("leader", "leader epoch", "epoch", "truncation")}
    lists = ("replicas", "in sync", "eligible", "adding")
    return {**row, **{name: f.array("b", f.node) for name in lists}}


def state_entry(key, f):
    f.format_version(2)
    if key[:1] == b"t" and len(key) == 17:
        return {
            "name": f.string(),
            "partitions": f.array("i", lambda: partition(f)),
            "settings": dict(f.array("i", f.setting)),
        }
    if key[:1] == b"n" and len(key) == 5:
        row = {"raft id": f.number("q"), "epoch": f.number("i"), "fenced": f.number("b")}
        return {**row, "boot": f.uuid(), "boots": f.number("i"), **addresses(f)}
    if key == b"i":
        return {
            "last raft id": f.number("q"),
            "invitations": f.array("i", lambda: (f.take(32), f.number("i"), f.number("q"))),
        }
    if key == b"e":
        return f.number("q")
    if key in (b"V", b"d"):
        return f.number("i")
    if key == b"l":
        return {"boot": f.uuid(), "boots": f.number("i")}
    if key == b"x":
        return {"applied": f.number("q"), "raft id": f.number("q")}
    if key == b"s":
        return dict(f.array("i", f.setting))
    if key[:1] == b"a" and len(key) == 17:
        return acl(f)
    if key[:1] == b"u":
        row = credential(f)
        expect(key[1] == row["mechanism"] and len(key) > 2, f"invalid key {key.hex()}")
        return row
    raise CorruptError(f"invalid key {key.hex()}")


def stored(data, read):
    """Parses a stored message."""
    f = FlexibleFields(data)
    expect(f.number("h") == 0, "unknown version")
    row = read(f)
    f.tags()
    f.end()
    return row


def arrival(f):
    return (f.number("q"), f.number("q"), f.tags())[:2]


def checkpoint(f):
    row = {"topic": f.uuid(), "partition": f.number("i"), "generation": f.number("I")}
    names = ("base", "position", "durable", "start", "high_watermark", "truncate")
    row.update({name: f.number("q") for name in names}, boot=f.uuid())
    row.update({name: f.number("I") for name in ("flags", "sequence", "clock")})
    return {**row, "arrivals": f.array("i", lambda: arrival(f))}


def pending_deletion(f):
    f.format_version(2)
    return {"name": f.string(), "partitions": f.number("i"), "memory": f.number("b")}


class FlexibleFields(Fields):
    def varint(self):
        byte = self.number("B")
        return byte if byte < 128 else byte - 128 + (self.varint() << 7)

    def length(self, _):
        return self.varint() - 1

    def tags(self):
        return {self.varint(): self.take(self.varint()) for _ in range(self.varint())}


def member(f):
    row = {name: f.text() for name in ("id", "instance", "client", "host")}
    row.update({name: f.number("i") for name in ("rebalance", "session")})
    row.update({name: f.take(f.length("i")) for name in ("subscription", "assignment")})
    return {**row, **f.tags()}


def group_metadata(f):
    version = f.number("h")
    expect(version in (3, 4), "version")
    f = (FlexibleFields if version == 4 else Fields)(f.rest())
    row = {
        "type": f.text(),
        "generation": f.number("i"),
        "protocol": f.text(),
        "leader": f.text(),
        "since": f.number("q"),
        "members": f.array("i", lambda: member(f)),
        **f.tags(),
    }
    f.end()
    return row


def offsets_entry(key, f):
    kind = key[:1]
    expect(len(key) == (13 if kind == b"4" else 5), f"invalid key {key.hex()}")
    if kind == b"0":
        return {"now": f.number("q"), "reference": f.number("q")}
    if kind == b"1":
        return {"topic": f.uuid(), "end": f.number("q")}
    if kind == b"2":
        return {"topic": f.uuid(), "name": f.text()}
    if kind == b"3":
        row = {"since": f.number("q"), "name": f.text()}
        metadata = f.take(f.length("i"))
        return {**row, "metadata": parse_all(metadata, group_metadata) if metadata else None}
    expect(kind == b"4", f"invalid key {key.hex()}")
    row = {"offset": f.number("q"), "leader epoch": f.number("i")}
    row.update({name: f.number("q") for name in ("committed", "age", "retention")})
    return {**row, "read epoch": f.number("i"), "metadata": f.text()}


def producer(f):
    row = {"id": f.number("q"), "epoch": f.number("h"), "silent": f.number("q")}
    names = (("sequence", "i"), ("delta", "i"), ("base", "q"), ("time", "q"))
    return {**row, "batches": f.array("b", lambda: {name: f.number(fmt) for name, fmt in names})}


def producers(f):
    end, durable, saved = f.number("q"), f.number("q"), f.number("q")
    f.format_version()
    return {
        "end": end,
        "durable": durable,
        "saved": saved,
        "producers": f.array("I", lambda: producer(f)),
    }


class Metadata:
    """The decoded metadata, with one attribute per table."""

    def __init__(self, directory):
        self.raw = {
            table: {key: content(key, value) for key, value in pairs.items()}
            for table, pairs in Environment(directory / "data.mdb").tables.items()
        }
        decode = {
            "identity": lambda _, data: parse_all(data, identity),
            "rows": lambda key, data: parse_all(data, lambda f: state_entry(key, f)),
            "checkpoints": lambda _, data: stored(data, checkpoint),
            "removals": lambda _, data: parse_all(data, pending_deletion),
            "offsets": lambda key, data: stored(data, lambda f: offsets_entry(key, f)),
            "producers": lambda _, data: parse_all(data, producers),
        }
        expect(set(self.raw) == set(decode), f"unexpected tables {sorted(self.raw)}")
        for table, pairs in self.raw.items():
            rows = {key: decode[table](key, data) for key, data in pairs.items()}
            setattr(self, table, rows)


def log_state(f):
    f.format_version()
    names = ("term", "vote", "commit", "first", "last", "snapshot bytes", "revision")
    row = {**{name: f.number("q") for name in names}, "rollback": f.number("b")}
    return {**row, "peers": [raft_peer(f) for _ in range((len(f.data) - f.at) // 21)]}


def raft_peer(f):
    row = {"raft id": f.number("q"), "node": f.number("i")}
    return {**row, "revision": f.number("q"), "rollback": f.number("b")}


def raft_member(f):
    return {"raft id": f.number("q"), "node": f.node(), "voter": f.number("b")}


def log_entry(f):
    row = {"term": f.number("q"), "type": f.number("b")}
    row.update({"incarnation": f.number("q"), "sequence": f.number("q")})
    if row["type"] == 3:
        return {**row, "members": [raft_member(f) for _ in range((len(f.data) - f.at) // 13)]}
    return {**row, "record": metadata_record(f)} if row["type"] == 1 else row


def snapshot(f):
    row = {name: f.number("q") for name in ("index", "term", "members index")}
    row.update({"members": f.array("B", lambda: raft_member(f)), "rows": {}})
    while f.at < len(f.data):
        key_bytes, value_bytes = f.number("I"), f.number("I")
        key = f.take(key_bytes)
        row["rows"][key] = parse_all(f.take(value_bytes), lambda f, key=key: state_entry(key, f))
    return row


class Log:
    """The decoded metadata log: its owner, state, snapshot and entries."""

    def __init__(self, directory):
        tables = Environment(directory / "data.mdb").tables
        expect(set(tables) == {"owner", "log"}, f"unexpected tables {sorted(tables)}")
        self.owner = content(b"owner", tables["owner"][b"owner"])
        values = {struct.unpack(">q", k)[0]: content(k, v) for k, v in tables["log"].items()}
        self.state = parse_all(values[0], log_state)
        self.entries = {k: parse_all(v, log_entry) for k, v in values.items() if k > 0}
        chunks = b"".join(values[key] for key in sorted(values, reverse=True) if key < 0)
        expect(len(chunks) == self.state["snapshot bytes"], "wrong snapshot size")
        self.snapshot = parse_all(chunks, snapshot)


def backup(path):
    """Parses the backup file. Returns its identity fields and its entries."""
    text = path.read_bytes()
    trailer = text.rindex(b"end ")
    expect(text[trailer:] == b"end %08x\n" % reader.crc32c(text[:trailer]), "wrong backup CRC")
    lines = [line.split(" ") for line in text[:trailer].decode().splitlines()]
    expect(lines[0] == ["shmbus-metadata", "1"], "wrong first line")
    if any(len(line) != (3 if line[0] == "row" else 2) for line in lines):
        raise CorruptError("invalid line in the backup")
    rows = {bytes.fromhex(line[1]): bytes.fromhex(line[2]) for line in lines if line[0] == "row"}
    return dict(line for line in lines if line[0] != "row"), rows
