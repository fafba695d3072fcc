# SPDX-License-Identifier: Apache-2.0
"""Follows the how-to guides that need only one broker, and compares the output that they show.

tests/packages/week.py follows those that need systemd."""

import os
import re
import struct
import sys

import group_member
import harness
import how_to
import pytest


@pytest.mark.needs("kcat")
def test_kafka_clients():
    """Kafka programs on the same host."""
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus:
        bus.start()
        text = how_to.read("kafka-clients").replace(":9092", f":{bus.kafka()[0][1]}")
        how_to.follow(bus, text, bus.environment())


def test_queues():
    """A queue and a job for later in the shell."""
    sections = how_to.sections(how_to.read("queues"))
    del sections["Workers in any language"]  # followed by tests/system/group/line_workers.py

    with harness.Bus() as bus:
        bus.start()
        how_to.follow(bus, "".join(sections.values()), bus.environment())


@pytest.mark.needs("jq")
def test_scheduled_jobs_from_a_backup(bus):
    """Only the jobs that were waiting come back from a backup."""

    def send(*jobs):
        bus.busctl("produce", "-k", ":", "-Z", "invoices.later", stdin="\n".join(jobs) + "\n")

    def stored():
        return [(job["key"], job["value"]) for job in bus.json("consume", "-e", "invoices.later")]

    bus.start()
    bus.busctl("topic", "create", "invoices")
    past, future = 1577836800000, 4102444800000
    send(f"{past}/done:a", f"{future}/cancelled:b", f"{future}/replaced:c")
    send(f"{future}/cancelled:", f"{future}/replaced:d")
    harness.until(lambda: (f"{past}/done", None) in stored(), "the delivery of the due job")

    bus.busctl("backup", bus.directory / "monday")
    bus.busctl("topic", "delete", "--yes", "invoices")
    bus.busctl("topic", "create", "invoices")

    section = how_to.sections(how_to.read("one-host"))["Getting one topic back from a backup"]
    (recipe,) = re.findall(r"(?s)```sh\n(.*?)```", section)
    line = recipe.replace("/mnt/backup/", "").replace("\n", " ")
    how_to.follow(bus, f"    $ {line}\n", bus.environment())
    assert stored() == [(f"{future}/replaced", "d")]


def test_recordings():
    """An export and its replay."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "robot.scan", "robot.cmd")
        bus.busctl("produce", "robot.scan", stdin="1\n2\n3\n")
        bus.busctl("produce", "robot.cmd", stdin="stop\n")

        text = how_to.sections(how_to.read("recordings"))["Take a fault to your desk"]
        how_to.follow(bus, text, bus.environment())


def test_stuck_record(bus):
    """From the alarm about a hanging member to the skip of its record."""
    clock = bus.directory / "clock"
    clock.write_bytes(bytes(24))
    bus.settings.update(group_member.SETTINGS)
    shim = {"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)}
    bus.start(env=bus.environment(extra=shim))
    bus.busctl("topic", "create", "orders")
    bus.busctl("produce", "orders", stdin="".join(f"order {n}\n" for n in range(14)))
    bus.busctl("group", "reset", "billing", "orders", "--to", 9, "--execute")

    settings = "group.id=billing", "max.poll.records=1"
    hung = group_member.subscribed(bus, *settings, "max.poll.interval.ms=1000", topics="orders")
    group_member.poll_until(lambda: ("orders", 0, 11) in hung.read, hung)
    harness.until(lambda: bus.json("group", "list")[0]["members"] == 0, "the member to leave")
    with open(clock, "r+b") as file:
        file.write(struct.pack("qq", 0, 31))
    bus.wait_problem("stuck_groups")

    section = how_to.sections(how_to.read("troubleshooting"))["One record is stuck"]
    for _, line, shown in how_to.commands(section):
        done = bus.busctl(*line.split()[1:], check=line != "shmbusctl health")
        pattern = ".*".join(map(re.escape, " ".join(shown.split()).split("...")))
        assert re.fullmatch(pattern, " ".join(done.stdout.split())), (shown, done)

    bus.wait_problem("stuck_groups", present=False)
    member = group_member.subscribed(bus, *settings, topics="orders")
    group_member.poll_until(lambda: member.read, member)
    assert member.read == [("orders", 0, 12)]


LEAVES_EACH_LOOP = """
import shmbus, sys
with shmbus.Consumer({"socket.path": sys.argv[1]}) as consumer:
    consumer.assign(["greetings"])
    for _ in range(20):
        for message in consumer:
            break
"""


def make_mistakes(bus):
    """Causes each error that the guide to troubleshooting quotes, and yields the commands."""

    def as_owner(*arguments, stdin="x\n"):
        return bus.busctl(*arguments, stdin=stdin, check=False)

    def as_other_user(*arguments):
        command = bus.program("busctl"), "--socket", bus.socket, *arguments
        env = harness.without_leak_check(bus.environment())
        return bus.run(*command, stdin="x\n", env=env, preexec=harness.drop_root)

    yield as_owner("status")
    yield bus.run(*bus.command("--set", "listeners=:9092"))
    bus.directory.chmod(0o777)
    yield bus.run(*bus.command())
    bus.directory.chmod(0o755)

    service = bus.directory / "service"
    service.mkdir()
    os.chown(service, harness.NOBODY, harness.NOBODY)
    (service / "lock").touch(0o600)
    env = harness.without_leak_check(bus.environment())
    yield bus.run(*bus.command("--data", service), env=env, preexec=harness.drop_root)

    for options in ["--system", "--config", bus.directory / "empty"], ["--set", "socket.mode=0600"]:
        bus.start(*options)
        yield as_other_user("status")
        bus.stop()

    bus.start()
    bus.busctl("topic", "create", "orders")
    yield bus.run(*bus.command())
    yield as_owner("produce", "ordrs")
    yield as_owner("produce", "orders", stdin="x" * 2_000_000)
    yield as_owner("request", "shout", "hello")
    yield as_other_user("topic", "create", "mine")
    yield as_other_user("produce", "-X", "direct=require", "orders")

    bus.busctl("produce", "orders", stdin="1\n2\n3\n")
    bus.busctl("consume", "-G", "slow", "-c", "1", "orders")
    bus.busctl("topic", "delete-records", "--yes", "orders", "--before", "offset", "2")
    yield as_owner("consume", "-G", "slow", "-c", "1", "orders")

    bus.busctl("topic", "create", "closed", "-c", "access.read=self")
    bus.busctl("group", "reset", "--execute", "private", "closed", "--to", "end")
    yield as_other_user("consume", "-G", "private", "-c", "1", "orders")

    bus.busctl("topic", "create", "greetings")
    bus.busctl("produce", "greetings", stdin="hello\n")
    env = bus.environment(extra={"PYTHONPATH": str(harness.BUILD / "bindings/python")})
    yield bus.run(sys.executable, "-c", LEAVES_EACH_LOOP, bus.socket, env=env)

    bus.busctl("config", "set", "data.max.bytes=16m")
    yield as_owner("produce", "orders", stdin=("x" * 100_000 + "\n") * 320)


@pytest.mark.root
@pytest.mark.needs("python3-dev", found=os.environ["HAVE_PYTHON_BINDING"] == "yes")
@pytest.mark.unsanitized("third-party programs are built without a sanitizer")
def test_troubleshooting():
    """The guide to troubleshooting quotes real messages."""
    with harness.Bus() as bus:
        (bus.directory / "empty").touch(0o644)
        errors = "".join(done.stderr for done in make_mistakes(bus))

    text = how_to.COMMAND.sub("", how_to.read("troubleshooting"))  # see test_stuck_record()
    quoted = re.findall(r"(?m)^    (.+)", text)
    missing = [message for message in quoted if message not in errors]
    assert quoted and not missing, (missing, errors)
