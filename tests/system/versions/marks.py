# SPDX-License-Identifier: Apache-2.0
"""The marks in the metadata keep their meaning; see docs/design/formats.md. The archive has the
data directory that 0.6.0 has written in the case test_write_archive, with SHMBUS_ARCHIVE=FILE.

The mark of a solo segment does not outlast a reboot, so tests/upgrade/upgrade.py checks that."""

import os
import shutil
import struct
import sys

import harness
import pytest
import release_sample

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
import meta_reader  # noqa: E402
import reader  # noqa: E402

ARCHIVE = release_sample.DIRECTORY / "marks/0.6.0.tar.xz"
DEFINITIONS = """
[topic defined]
writers = user:nobody
readers = user:nobody

[service shared]
servers = user:root
callers = user:nobody, user:daemon
replies = shared

[service private]
servers = user:root
callers = user:nobody, user:daemon
"""


def apply(bus, text):
    path = bus.directory / "marks.conf"
    path.write_text(text)
    return bus.busctl("apply", path).stdout


def publish(bus, topic, size):
    extra = {"BUS_SOCKET": str(bus.socket), "PYTHONPATH": f"{harness.BUILD}/bindings/python"}
    program = f"import shmbus\nwith shmbus.Publisher('{topic}') as p: p.publish(bytes({size}))"
    return bus.run(sys.executable, "-c", program, env=bus.environment(extra=extra))


def write_minutes(bus):
    """Leaves a record with the duration 77M in the metadata log, which busd has yet to apply. Only
    0.5.0 has written such records, and 0.6.0 has kept them."""
    shutil.copytree(bus.data / "meta", bus.directory / "meta")
    bus.start(preexec=harness.bind_mount(bus.directory / "boot_id", harness.BOOT_ID))
    bus.busctl("config", "set", "-t", "minutes", "retention.ms=4620000")
    assert bus.stop() == 0, bus.busd.tail()
    shutil.copytree(bus.directory / "meta", bus.data / "meta", dirs_exist_ok=True)

    path = bus.data / "raft/data.mdb"
    log = meta_reader.Environment(path).tables["log"]
    ((key, value),) = ((key, value) for key, value in log.items() if b"4620000" in value)
    content = value[4:].replace(b"4620000", b"000077M")
    crc = struct.pack(">I", reader.crc32c(key + content))
    path.write_bytes(path.read_bytes().replace(value, crc + content))


def test_write_archive():
    """Writes the archive of this version."""
    with harness.Bus(settings={"offsets.topic.num.partitions": 1}) as bus:
        bus.start(preexec=harness.fake_reboot(bus.directory))
        apply(bus, DEFINITIONS)
        bus.busctl("topic", "create", "manual", "-c", "access.write=self,user:nobody")
        bus.busctl("topic", "create", "minutes")
        bus.busctl("topic", "create", "sized", "--memory", "4m")
        for topic in "published", "extended", "reduced":
            publish(bus, topic, 1).check_returncode()
        bus.busctl("config", "set", "-t", "extended", "retention.ms=1h")
        bus.busctl("config", "unset", "-t", "reduced", "cleanup.policy")
        assert bus.stop() == 0, bus.busd.tail()

        write_minutes(bus)
        bus.remove_shared_memory()
        release_sample.pack(os.environ["SHMBUS_ARCHIVE"], bus.directory, "data")


test_write_archive.__test__ = "SHMBUS_ARCHIVE" in os.environ  # it is collected only on request


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        release_sample.unpack(ARCHIVE, shared.directory)
        shared.start()
        yield shared


def setting(bus, topic, name):
    (row,) = (row for row in bus.json("config", "list", "-t", topic) if row["name"] == name)
    return row["value"]


def test_defined_lists(bus):
    """A section without roles closes the lists that `apply` has written, and no others."""
    assert setting(bus, "defined", "access.write") == setting(bus, "manual", "access.write")
    apply(bus, "[topic defined]\n[topic manual]\n")
    assert "nobody" not in setting(bus, "defined", "access.write")
    assert "nobody" in setting(bus, "manual", "access.write")


@pytest.mark.root
@pytest.mark.parametrize("service, has_private_topic", [("shared", False), ("private", True)])
def test_shared_replies(bus, service, has_private_topic):
    """The service with {service} replies keeps them."""
    busctl = bus.program("busctl"), "--socket", bus.socket
    server = bus.spawn([*busctl, "reply", service, "--", "cat"], "server")
    done = bus.run(*busctl, "request", "--timeout", "60s", service, "hi", preexec=harness.drop_root)
    assert done.stdout.strip() == "hi", (done, server.tail())
    server.stop()

    topics = [row["topic"] for row in bus.json("topic", "list")]
    assert (f"{service}.replies.nobody" in topics) == has_private_topic, topics


def test_topic_of_publishers(bus):
    """A publisher's topic grows unless an operator has added or removed a setting."""
    publish(bus, "published", 2_000_000).check_returncode()
    for topic in "sized", "extended", "reduced":
        done = publish(bus, topic, 2_000_000)
        harness.expect_failure(done, 1, "does not change the settings of an operator")


def test_minutes(bus):
    """The suffix M in a record of the metadata log means minutes."""
    assert setting(bus, "minutes", "retention.ms") == str(77 * 60_000)
