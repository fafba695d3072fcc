# SPDX-License-Identifier: Apache-2.0
"""busd opens the data directory of each release, in data/, and does not touch a newer one.

With SHMBUS_ARCHIVE=FILE, writes the archive of this version instead. Never replace the archive of a
release, and keep the checks true for all of them."""

import contextlib
import os
import re
import struct
import subprocess
import sys
import time

import harness
import tap

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, txn  # noqa: E402

ARCHIVES = sorted((harness.SOURCE / "tests/system/versions/data").glob("*.tar.xz"))


def fill(bus):
    bus.busctl("topic", "create", "events", "ledger", "-c", "retention.ms=30d")
    bus.busctl("produce", "events", stdin="a\nb\n")
    bus.busctl("consume", "-G", "billing", "-e", "events")
    bus.busctl("produce", "--compression", "zstd", "events", stdin="c" * 1000 + "\n")
    bus.busctl("topic", "create", "prices", "-c", "cleanup.policy=compact")
    bus.busctl("produce", "-k", ":", "prices", stdin="tea:2\ncake:4\ntea:3\n")
    bus.busctl("topic", "compact", "prices")
    bus.busctl("queue", "create", "jobs", "-c", "share.delivery.count.limit=1")
    bus.busctl("produce", "jobs", stdin="done\ndead\n")
    bus.busctl("work", "-c", 2, "jobs", "--", "grep", "done")
    bus.busctl("consume", "-c", 1, "jobs.dead")
    bus.busctl("produce", "jobs", stdin="waiting\n")
    bus.busctl("user", "add", "anna", stdin="a long secret\n")
    bus.busctl("acl", "add", "-x", "anna", "-t", "events", "-o", "read")
    with connection.Client(bus.socket) as client:
        producers = [txn.start(client, name, txn.V2) for name in ("committed", "aborted", "open")]
        for producer in producers:
            producer.send("ledger", producer.name)
        assert producers[0].commit() == producers[1].abort() == 0


def write_archive(path):
    with harness.Bus(settings={"offsets.topic.num.partitions": 1}) as bus:
        bus.start(preexec=harness.fake_reboot(bus.directory))  # so no test runs in the same boot
        fill(bus)
        assert bus.stop() == 0, bus.busd.tail()
        bus.remove_shared_memory()
        options = "--numeric-owner", "--sort=name", "--sparse"
        subprocess.run(["tar", "-C", bus.directory, *options, "-cJf", path, "data"], check=True)


@contextlib.contextmanager
def unpacked(archive):
    with harness.Bus() as bus:
        subprocess.run(["tar", "-C", bus.directory, "--no-same-owner", "-xf", archive], check=True)
        yield bus


def opens(archive):
    with unpacked(archive) as bus:
        # The clocks show two minutes after the archive was begun, so that nothing ever expires.
        clock, made_s = bus.directory / "clock", (bus.data / "format").stat().st_mtime
        clock.write_bytes(struct.pack("=q", int(made_s + 120 - time.time())))
        env = bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"

        def words(*arguments, stdin=None):
            return bus.busctl(*arguments, stdin=stdin, env=env).stdout.split()

        bus.start(env=env)
        assert words("consume", "-e", "events") == ["a", "b", "c" * 1000]
        assert words("consume", "-G", "billing", "-e", "events") == ["c" * 1000]
        assert words("consume", "-e", "-f", "%o:%k:%s\n", "prices") == ["1:cake:4", "2:tea:3"]
        assert words("work", "-c", 1, "jobs", "--", "cat") == ["waiting"]
        assert words("consume", "-e", "jobs.dead") == ["dead"]
        assert "anna" in words("user", "list") and "events" in words("acl", "list")
        states = {row["transactional_id"]: row["state"] for row in bus.json("transaction", "list")}
        expected = {"committed": "CompleteCommit", "aborted": "CompleteAbort", "open": "Ongoing"}
        assert states == expected, states
        with connection.Client(bus.socket) as client:
            txn.start(client, "open", txn.V2)  # aborts the open transaction
        words("produce", "ledger", stdin="new\n")
        assert words("consume", "-c", 2, "ledger") == ["committed", "new"]
        checks = [problem["check"] for problem in bus.json("status")[0]["problems"]]
        assert not any(harness.NOT_LOADED.search(check) for check in checks), checks
        assert bus.stop() == 0, bus.busd.tail()


def snapshot(directory):
    paths = directory, *directory.rglob("*")
    return {path: (path.stat().st_ctime_ns, path.is_file() and path.read_bytes()) for path in paths}


def rejects_newer_format():
    with unpacked(ARCHIVES[-1]) as bus:
        path = bus.data / "format"
        path.write_text(re.sub(r"\d+", "999", path.read_text(), count=1) + "an unknown line\n")
        before = snapshot(bus.data)
        harness.expect_failure(bus.run(*bus.command()), 1, str(bus.data), "999", "upgrade busd")
        changed = {path for path, _ in before.items() ^ snapshot(bus.data).items()}
        assert not changed, changed


if "SHMBUS_ARCHIVE" in os.environ:
    tap.run("write the archive", write_archive, os.environ["SHMBUS_ARCHIVE"])
else:
    for each in ARCHIVES:
        tap.run(f"busd opens {each.name}", opens, each)
    tap.run("a newer format is rejected, and left unchanged", rejects_newer_format)
tap.done()
