# SPDX-License-Identifier: Apache-2.0
"""Upgrades a data directory of format 1, with a kill at each step.

The test writes the metadata of format 1 itself, as a backup, next to logs that busd has written."""

import itertools
import pathlib
import shutil
import struct
import sys
import uuid

import harness
import tap

sys.path.append(str(pathlib.Path(__file__).parents[2] / "interop"))
import meta_reader  # noqa: E402
import reader  # noqa: E402

NODE, BOOTS, NEXT_PRODUCER_ID = 1, 3, 5000


def string(text):
    return struct.pack(">H", len(text)) + text.encode()


def downgrade(bus):
    """Replaces the metadata with that of format 1 for the topic t."""
    identity, rows = meta_reader.backup(bus.data / "meta/backup")
    (topic,) = (key for key in rows if key[:1] == b"t")
    node = struct.pack(">i", NODE)
    boot = uuid.UUID(pathlib.Path(harness.BOOT_ID).read_text().strip()).bytes
    partition = struct.pack(">iiibibi", NODE, 0, 0, 1, NODE, 1, NODE)
    settings = struct.pack(">i", 1) + string("retention.ms") + string("86400001")
    rows = {
        b"n" + node: string("") + struct.pack(">i", 0),
        b"p": struct.pack(">q", NEXT_PRODUCER_ID),
        b"r" + node: boot + struct.pack(">i", BOOTS),
        topic: string("t") + struct.pack(">i", 1) + partition + settings,
    }
    text = "".join(f"{name} {value}\n" for name, value in identity.items())
    text += "".join(f"row {key.hex()} 01{value.hex()}\n" for key, value in rows.items())
    for directory in ("meta", "raft"):
        shutil.rmtree(bus.data / directory)
    (bus.data / "meta").mkdir(mode=0o700)
    (bus.data / "meta/backup").write_text(f"{text}end {reader.crc32c(text.encode()):08x}\n")
    path = bus.data / "format"
    path.write_text(path.read_text().replace("shmbus-data 2", "shmbus-data 1"))
    return identity


def is_killed(bus, rule):
    """Starts busd with a fault. Returns true if it was killed before it was ready."""
    try:
        bus.start(env=bus.environment(fault=rule))
    except (AssertionError, RuntimeError):
        assert bus.busd.wait() == -9, bus.busd.tail()
        return True
    bus.kill()
    return False


def expect_upgraded(bus, identity):
    bus.start()
    assert bus.busctl("consume", "t", "-c", "1").stdout == "kept\n"
    assert bus.json("cluster", "status")[0]["cluster_id"] == identity["cluster"]
    bus.busctl("topic", "alter", "t", "-c", "segment.ms=999999")
    assert bus.stop() == 0, bus.busd.tail()
    assert (bus.data / "format").read_text().startswith("shmbus-data 2\n")
    rows = meta_reader.Metadata(bus.data / "meta").rows
    (topic,) = (row for key, row in rows.items() if key[:1] == b"t")
    assert topic["settings"] == {"retention.ms": "86400001", "segment.ms": "999999"}, topic
    assert topic["partitions"][0]["leader epoch"] == BOOTS == rows[b"l"]["boots"], rows
    assert rows[b"p"] == NEXT_PRODUCER_ID, rows


def killed(bus, call):
    for nth in itertools.count(1):
        identity = downgrade(bus)
        was_killed = is_killed(bus, f"before:{call}:{nth}:kill")
        if (bus.data / "raft").exists():
            assert (bus.data / "format").read_text().startswith("shmbus-data 2\n")
        expect_upgraded(bus, identity)
        if not was_killed:
            break
    assert nth > 1, "the fault was never injected"


with harness.Bus() as old:
    old.start()
    old.busctl("topic", "create", "t", "-p", "1")
    old.busctl("produce", "t", stdin="kept\n")
    assert old.stop() == 0, old.busd.tail()
    for step in ("rename", "fsync", "fdatasync@data.mdb", "pwrite@data.mdb"):
        tap.run(f"a kill before each {step}", killed, old, step)
tap.done()
