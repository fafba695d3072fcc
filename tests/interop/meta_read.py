# SPDX-License-Identifier: Apache-2.0
"""Reads the metadata with meta_reader.py, which is written from shmbus-format(7) alone.

The test creates topics, settings, a group with offsets and idempotent producers, and deletes a
topic. After busd exits, every value must match both the manual page and what happened."""

import hashlib
import hmac
import socket
import struct
import subprocess
import time

import harness
import pytest

import meta_reader
import reader

CREATE, DELETE, ADD_PARTITIONS, ALTER, NODE_SETTINGS, REGISTER = range(1, 7)
ACL_ADD, ACL_REMOVE, USER_SET, USER_REMOVE = range(8, 12)
PASSWORD = "pencil"
PARTITIONS = 3
SENT = 40
MANY = 60  # topics; enough for the table to span several LMDB pages
COMMIT, JOIN, SYNC = 8, 11, 14
SESSION_MS, REBALANCE_MS = 30000, 61000
COMMITTED, METADATA = 4711, "a note"
# Keeps the files of a deleted topic from being removed.
BLOCK_DELETION = "before:rename@/deleted/:1+:EIO"


def text(value):
    raw = value.encode()
    return struct.pack(">h", len(raw)) + raw


def blob(value):
    return struct.pack(">i", len(value)) + value


class Stored:
    """A bus that runs once, and its decoded metadata."""

    def __init__(self):
        self.bus = harness.Bus(settings={"group.initial.rebalance.delay.ms": 0})

    def fill(self):
        bus = self.bus
        bus.start(env=bus.environment(fault=BLOCK_DELETION))
        bus.busctl("topic", "create", "t", "-p", "1", "-c", "retention.ms=86400000")
        bus.busctl("topic", "alter", "t", "-p", str(PARTITIONS))
        bus.busctl("topic", "alter", "t", "-c", "segment.bytes=1048576")
        bus.busctl("topic", "create", *(f"many-{i}" for i in range(MANY)))
        bus.busctl("topic", "create", "gone")
        bus.busctl("topic", "delete", "-y", "gone")
        worker = bus.worker("script", "t", 1, 0, "direct=never", stdin=subprocess.PIPE)
        worker.popen.stdin.write(b"1 - 00\n\n" * SENT)
        worker.popen.stdin.flush()
        worker.until(lambda _: sum(p["end_offset"] for p in bus.partitions("t")) == SENT, "records")
        worker.kill()  # busd would forget a producer that closes
        self.commit()
        self.join()
        self.add_acls_and_users()
        assert bus.stop() == 0, bus.busd.tail()
        self.meta = meta_reader.Metadata(bus.data / "meta")
        self.log = meta_reader.Log(bus.data / "raft")
        self.records = [entry["record"] for entry in self.log.entries.values()]

    def add_acls_and_users(self):
        bus = self.bus
        bus.busctl("acl", "add", "-x", "anna", "-t", "orders-*", "-o", "read", "-H", "10.0.0.1")
        bus.busctl("acl", "add", "-x", "*", "-d", "-g", "g", "-o", "delete")
        bus.busctl("acl", "remove", "--open", "*", "-d", "-g", "g")
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        bus.busctl("user", "add", "gone", "-m", "scram-sha-256", stdin="x\n")
        bus.busctl("user", "delete", "gone")

    def request(self, key, version, body):
        """Sends a request and returns the bytes of the response after the correlation id."""
        frame = struct.pack(">hhi", key, version, 1) + text("me") + body
        with socket.socket(socket.AF_UNIX) as wire:
            wire.settimeout(harness.TIMEOUT_S)
            wire.connect(str(self.bus.socket))
            wire.sendall(blob(frame))
            response = wire.makefile("rb")
            (size,) = struct.unpack(">i", response.read(4))
            return response.read(size)[4:]

    def commit(self):
        """Commits an offset as a consumer without a generation."""
        row = struct.pack(">iqi", 1, COMMITTED, -1) + text(METADATA)
        body = text("g") + struct.pack(">i", -1) + text("") + struct.pack(">hi", -1, 1)
        body += text("t") + struct.pack(">i", 1) + row
        assert self.request(COMMIT, 7, body)[-2:] == b"\0\0", "the commit was rejected"

    def join(self):
        """Creates a group with one member and its assignment."""
        body = text("h") + struct.pack(">ii", SESSION_MS, REBALANCE_MS) + text("")
        body += text("consumer") + struct.pack(">i", 1) + text("range") + blob(b"subscription")
        response = meta_reader.Fields(self.request(JOIN, 3, body))
        assert response.number("i") == 0 and response.number("h") == 0, response.data
        generation, _, leader = response.number("i"), response.text(), response.text()
        self.member = response.text()
        assert self.member == leader, (self.member, leader)
        body = text("h") + struct.pack(">i", generation) + text(self.member)
        body += struct.pack(">i", 1) + text(self.member) + blob(b"assignment")
        assert self.request(SYNC, 1, body)[4:6] == b"\0\0", "the assignment was rejected"

    def topics(self):
        rows = self.meta.rows.items()
        return {row["name"]: (key[1:], row) for key, row in rows if key[:1] == b"t"}


@pytest.fixture(scope="module")
def stored():
    new = Stored()
    with new.bus:
        new.fill()
        yield new


def test_identity(stored):
    """The identity matches that of the backup."""
    (row,) = stored.meta.identity.values()
    lines, _ = meta_reader.backup(stored.bus.data / "meta/backup")
    assert lines["cluster"] == row["cluster"] and lines["node"] == str(row["node"]), lines
    assert lines["instance"] == row["instance"].hex(), lines


def test_log(stored):
    """The metadata log has a record for each change."""
    state, snapshot = stored.log.state, stored.log.snapshot
    (node,) = stored.meta.identity.values()
    assert stored.log.owner == node["instance"] + node["cluster"].encode(), stored.log.owner
    assert list(stored.log.entries) == list(range(2, state["last"] + 1)), state
    assert stored.meta.rows[b"x"] == {"applied": state["last"], "raft id": 1}, state
    assert state["first"] == 2 and snapshot["index"] == snapshot["term"] == 1, (state, snapshot)
    assert snapshot["members"] == [{"raft id": 1, "node": node["node"], "voter": 1}], snapshot
    assert sorted(key[:1] for key in snapshot["rows"]) == [b"V", b"i", b"n", b"s"], snapshot
    actual = [(row["type"], row["name"]) for row in stored.records]
    assert (
        (CREATE, "t") in actual and (DELETE, None) in actual and (REGISTER, None) in actual
    ), actual
    create = next(row for row in stored.records if row["name"] == "t")
    assert create["count"] == 1 and create["limit"] > 0, create
    add, alter = (row for row in stored.records if row["type"] in (ADD_PARTITIONS, ALTER))
    assert add["topic"] == alter["topic"] == create["topic"], (add, alter)
    assert add["count"] == PARTITIONS and add["assignments"] == [], add
    assert alter["settings"] == [(0, "segment.bytes", "1048576")], alter
    assert create["settings"] == [(0, "retention.ms", "86400000")], create
    deleted_topic = next(row for row in stored.records if row["name"] == "gone")
    deleted = next(row for row in stored.records if row["type"] == DELETE)
    assert deleted["topic"] == deleted_topic["topic"], (deleted, deleted_topic)


def test_rows(stored):
    """The rows describe the topics and the broker."""
    topics = stored.topics()
    names = {"t", "__consumer_offsets", *(f"many-{i}" for i in range(MANY))}
    assert set(topics) == names, sorted(set(topics) ^ names)
    key, topic = topics["t"]
    create = next(row for row in stored.records if row["name"] == "t")
    settings = {"retention.ms": "86400000", "segment.bytes": "1048576"}
    assert key == create["topic"] and topic["settings"] == settings, topic
    assert len(topic["partitions"]) == PARTITIONS, topic
    (node,) = stored.meta.identity.values()
    for partition in topic["partitions"]:
        assert partition["leader"] == node["node"], partition
        assert partition["replicas"] == partition["in sync"] == [node["node"]], partition
    row = stored.meta.rows[b"n" + struct.pack(">i", node["node"])]
    assert (row["raft id"], row["fenced"], row["host"], row["port"]) == (1, 0, "", 0), row
    assert stored.meta.rows[b"l"] == {"boot": row["boot"], "boots": 0} and any(row["boot"]), row
    assert stored.meta.rows[b"e"] > 0
    assert (stored.meta.rows[b"V"], stored.meta.rows[b"d"]) == (2, 1)


def test_acls(stored):
    """ACLs are stored as rows and as records."""
    ((key, row),) = ((key, row) for key, row in stored.meta.rows.items() if key[:1] == b"a")
    expected = {"resource": 2, "pattern": 4, "name": "orders-", "principal": "User:anna"}
    assert row == {**expected, "host": "10.0.0.1", "operation": 3, "permission": 3}, row
    added = [c for c in stored.records if c["type"] == ACL_ADD]
    removed = [c for c in stored.records if c["type"] == ACL_REMOVE]
    assert [c["topic"] for c in added] == [key[1:], removed[0]["topic"]] and len(removed) == 1
    assert added[0]["more"] == row and added[1]["more"]["permission"] == 2, added


def test_users(stored):
    """The stored keys of a user verify the password as in RFC 5802."""
    rows = {key: row for key, row in stored.meta.rows.items() if key[:1] == b"u"}
    assert sorted(rows) == [b"u\1anna", b"u\2anna"], rows
    for key, row in rows.items():
        digest = "sha256" if key[1] == 1 else "sha512"
        salted = hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), row["salt"], row["iterations"])
        key_hash = hashlib.new(digest, hmac.digest(salted, b"Client Key", digest)).digest()
        assert row["stored key"] == key_hash and len(row["salt"]) == 32, row
        assert row["server key"] == hmac.digest(salted, b"Server Key", digest), row
    types = (USER_SET, USER_REMOVE)
    actual = [(c["type"], c["name"]) for c in stored.records if c["type"] in types]
    assert actual == [(USER_SET, "anna")] * 2 + [(USER_SET, "gone"), (USER_REMOVE, "gone")], actual


def test_backup(stored):
    """The backup has the same rows."""
    _, found = meta_reader.backup(stored.bus.data / "meta/backup")
    assert found == stored.meta.raw["rows"] and list(found) == sorted(found), len(found)


def test_checkpoints(stored):
    """The checkpoints match the ends of the logs."""
    topic, _ = stored.topics()["t"]
    total = 0
    for key, row in stored.meta.checkpoints.items():
        assert key == row["topic"] + struct.pack(">i", row["partition"]), key.hex()
        if row["topic"] != topic:
            continue
        partition = reader.Partition(stored.bus.partition_dir("t", row["partition"]))
        last = partition.segments[-1]
        size = last.batches[-1].position + last.batches[-1].size if last.batches else 0
        expected = {
            "base": last.base_offset,
            "position": size,
            "durable": partition.end,
            "start": 0,
        }
        assert {name: row[name] for name in expected} == expected, (row, expected)
        total += row["durable"]
    assert total == SENT, total


def test_pending_deletions(stored):
    """A deletion is stored until the files are removed."""
    deleted_topic = next(row for row in stored.records if row["name"] == "gone")
    expected = {
        deleted_topic["topic"]: {"name": "gone", "partitions": deleted_topic["count"], "memory": 0}
    }
    assert stored.meta.removals == expected, stored.meta.removals


def test_offsets(stored):
    """A committed offset is stored with its group and its topic."""
    table = stored.meta.offsets
    topics = {key[1:]: row for key, row in table.items() if key[:1] == b"2"}
    groups = {key[1:]: row for key, row in table.items() if key[:1] == b"3"}
    ((key, entry),) = ((key, row) for key, row in table.items() if key[:1] == b"4")
    assert topics[key[5:9]] == {"topic": stored.topics()["t"][0], "name": "t"}, topics
    assert groups[key[1:5]]["name"] == "g" and groups[key[1:5]]["metadata"] is None, groups
    assert sorted(row["name"] for row in groups.values()) == ["g", "h"], groups
    assert struct.unpack(">i", key[9:])[0] == 1, key.hex()
    assert (entry["offset"], entry["metadata"], entry["retention"]) == (
        COMMITTED,
        METADATA,
        -1,
    ), entry
    assert entry["leader epoch"] == -1 and 0 <= entry["age"] <= table[b"0" + bytes(4)]["now"], entry
    own, row = stored.topics()["__consumer_offsets"]
    ends = {key: row for key, row in table.items() if key[:1] == b"1"}
    assert len(ends) == len(row["partitions"]) and all(e["topic"] == own for e in ends.values())
    # Java's hash of a single letter is its character code.
    written = {b"1" + struct.pack(">i", ord(group) % len(ends)) for group in "gh"}
    assert {key for key, e in ends.items() if e["end"] > 0} == written, ends


def test_group(stored):
    """A group is stored with its member."""
    table = stored.meta.offsets
    row = next(r for key, r in table.items() if key[:1] == b"3" and r["name"] == "h")
    metadata = row["metadata"]
    (member,) = metadata.pop("members")
    assert 0 <= row["since"] <= table[b"0" + bytes(4)]["now"] and metadata.pop("since") > 0, row
    expected = {"type": "consumer", "generation": 1, "protocol": "range", "leader": stored.member}
    assert metadata == expected, metadata
    assert member.pop("host") is not None and len(member.pop(1001)) == 16
    assert member == {
        **{"id": stored.member, "instance": None, "client": "me"},
        **{"rebalance": REBALANCE_MS, "session": SESSION_MS},
        **{"subscription": b"subscription", "assignment": b"assignment"},
    }, member


def test_producers(stored):
    """The state of each producer matches its last batches."""
    topic, _ = stored.topics()["t"]
    written = 0
    for key, row in stored.meta.producers.items():
        if key[:16] != topic:  # the deleted topic, which was opened but had no producers
            assert row["producers"] == [], row
            continue
        log = reader.Partition(stored.bus.partition_dir("t", struct.unpack(">i", key[16:])[0]))
        assert row["end"] == log.end and 0 <= row["durable"] <= row["end"], (row, log.end)
        assert 0 < row["saved"] <= time.monotonic() * 1000, row
        batches = [b for b in log.batches() if b.producer_id >= 0]
        for producer in row["producers"]:
            own = [b for b in batches if b.producer_id == producer["id"]]
            actual = [
                (b["sequence"], b["delta"], b["base"], b["time"]) for b in producer["batches"]
            ]
            expected = [(b.base_sequence, b.last_delta, b.base_offset, -1) for b in own[-5:]]
            assert actual == expected and producer["epoch"] == own[-1].producer_epoch, (
                actual,
                expected,
            )
            assert producer["silent"] >= 0
            written += 1
    assert written > 0, "no producer"


def test_detects_corruption(stored):
    """The reader detects a flipped bit in any value."""
    for table, pairs in meta_reader.Environment(stored.bus.data / "meta/data.mdb").tables.items():
        for key, value in pairs.items():
            for position in {0, 4, len(value) - 1}:
                flipped = bytearray(value)
                flipped[position] ^= 4
                try:
                    meta_reader.content(key, bytes(flipped))
                except reader.CorruptError:
                    continue
                raise AssertionError(f"{table}: a flipped bit was not detected")
