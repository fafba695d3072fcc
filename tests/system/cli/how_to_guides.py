# SPDX-License-Identifier: Apache-2.0
"""Follows the how-to guides that need only one broker, and compares the output that they show.

tests/packages/week.py follows those that need systemd."""

import os
import re

import harness
import how_to
import tap


def kafka_clients():
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus:
        bus.start()
        text = how_to.read("kafka-clients").replace(":9092", f":{bus.kafka()[0][1]}")
        how_to.follow(bus, text, bus.environment())


def queues():
    with harness.Bus() as bus:
        bus.start()
        how_to.follow(bus, how_to.read("queues"), bus.environment())


def recordings():
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "robot.scan", "robot.cmd")
        bus.busctl("produce", "robot.scan", stdin="1\n2\n3\n")
        bus.busctl("produce", "robot.cmd", stdin="stop\n")

        text = how_to.sections(how_to.read("recordings"))["Take a fault to your desk"]
        how_to.follow(bus, text, bus.environment())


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

    bus.busctl("config", "set", "data.max.bytes=16m")
    yield as_owner("produce", "orders", stdin=("x" * 100_000 + "\n") * 320)


def troubleshooting():
    if os.geteuid() != 0:
        raise tap.Skip("switching users requires root")

    with harness.Bus() as bus:
        (bus.directory / "empty").touch(0o644)
        errors = "".join(done.stderr for done in make_mistakes(bus))

    quoted = re.findall(r"(?m)^    (.+)", how_to.read("troubleshooting"))
    missing = [message for message in quoted if message not in errors]
    assert quoted and not missing, (missing, errors)


tap.run("Kafka programs on the same host", kafka_clients, needs=["kcat"])
tap.run("a queue in the shell", queues)
tap.run("an export and its replay", recordings)
tap.run("the guide to troubleshooting quotes real messages", troubleshooting)
tap.done()
