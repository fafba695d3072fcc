# SPDX-License-Identifier: Apache-2.0
"""A producer without direct access outlives busd.

The program is tests/system/client/scripted/program.c."""

import signal
import sys

import cluster
import harness
import pytest
from scripted_client import Client

sys.path.append(str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection  # noqa: E402

NO_BACKGROUND_FLUSH = {"flush.interval.ms": 3600000}


def send_unflushed(bus):
    """Returns a client whose record busd has acknowledged, but not flushed."""
    client = Client(bus)
    assert client.run("send", 0, 1) == 0
    harness.until(lambda: bus.busctl("consume", "-e", "t").stdout, "the record")
    assert not bus.busctl("consume", "-e", "--durable", "t").stdout
    return client


@pytest.fixture
def bus():
    with harness.Bus(settings=NO_BACKGROUND_FLUSH) as own:
        failing = own.environment(fault="before:fdatasync@t-0:1+:EIO", when=own.directory / "fail")
        own.start(env=failing)
        own.busctl("topic", "create", "t", "-p", 2, "-c", "max.message.bytes=3000000")
        yield own


def test_orderly_stop(bus):
    """Stored records need no busd for a flush or a close, even if their client was paused."""
    client = send_unflushed(bus)
    client.process.signal(signal.SIGSTOP)
    client.process.wait_stopped()
    assert bus.stop() == 0, bus.busd.tail()
    client.process.signal(signal.SIGCONT)

    assert client.run("flush", -1) == 0
    assert client.run("close", -1) == 0


def test_orderly_stop_in_cluster():
    """A broker confirms its unreplicated records after it has left the cluster."""
    with cluster.Cluster(3, settings=NO_BACKGROUND_FLUSH) as brokers:
        brokers.node(1).busctl("topic", "create", "t", "-p", 1, "-r", 1)
        leader = brokers.leader("t")
        client = send_unflushed(leader)
        assert leader.stop() == 0, leader.busd.tail()
        assert client.run("close", -1) == 0


@pytest.mark.parametrize("end", ["a crash", "a failed flush"])
def test_no_confirmation(bus, end):
    """After {end}, a flush does not succeed without busd."""
    client = send_unflushed(bus)
    if end == "a crash":
        bus.kill()
    else:
        (bus.directory / "fail").touch()
        bus.stop()

    client.wait_connected(False)
    assert client.run("flush", 300) < 0


def test_later_connection(bus):
    """The confirmation of one busd does not cover the records of the next."""
    client = send_unflushed(bus)
    assert bus.stop() == 0, bus.busd.tail()
    bus.start()
    assert client.run("send", 1, 1) == 0
    harness.until(lambda: bus.busctl("consume", "-e", "-p", 1, "t").stdout, "the second record")
    bus.kill()

    client.wait_connected(False)
    assert client.run("flush", 300) < 0


@pytest.mark.parametrize("wants_notice", [False, True])
def test_notice_on_request(bus, wants_notice):
    """Only a client that requests the stop notice gets it: {wants_notice}."""
    partitions = [{"Index": 0, "Records": batches.build([(0, None, b"a", [])])}]
    request = {"TopicData": [{"Name": "t", "PartitionData": partitions}], "TimeoutMs": 60000}
    with connection.Client(bus.socket) as client:
        client.call(
            "Produce", 11, Acks=-1, AllowsEarlyAck=True, WantsStopNotice=wants_notice, **request
        )
        assert bus.stop() == 0, bus.busd.tail()
        assert client.link.recv(100) == (b"\0\0\0\4\xff\xff\xff\xff" if wants_notice else b"")


def test_first_record_of_partition(bus):
    """A partition's first record waits in memory, and has the limits of its topic."""
    client = Client(bus)
    assert client.run("send", 0, 1) == client.run("flush", -1) == 0
    assert bus.stop() == 0, bus.busd.tail()
    client.wait_connected(False)

    assert client.run("send", 1, 2000000) == 0
    bus.start()
    assert client.run("flush", -1) == 0
    assert len(bus.busctl("consume", "-e", "-p", 1, "t").stdout) == 2000001
