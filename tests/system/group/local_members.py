# SPDX-License-Identifier: Apache-2.0
"""Tests that members on the Unix socket neither wait for the initial delay nor outlive their
process. The delay and the sessions are far longer than the test."""

import os
import pathlib

import harness
import tap
from group_member import create_topic, poll_until, start_bus, subscribed

SESSION = "session.timeout.ms=1800000"


def start_pair(bus, group, *settings):
    """Returns two members with a partition each. The settings are those of the second."""
    one = subscribed(bus, SESSION, f"group.id={group}")
    two = subscribed(bus, SESSION, f"group.id={group}", *settings)
    poll_until(lambda: one.owned and two.owned, one, two)
    return one, two


def describe(bus, group):
    return bus.json("group", "describe", "-m", group)[0]


def killed(bus):
    one, two = start_pair(bus, "killed")
    two.process.kill()
    poll_until(lambda: one.partitions() == [0, 1], one)
    one.process.kill()
    harness.until(lambda: describe(bus, "killed")["state"] == "Empty", "an empty group")


def killed_in_join(bus):
    """The join waits for the first member, which does not poll."""
    one = subscribed(bus, SESSION, "group.id=joining")
    poll_until(lambda: one.owned, one)
    two = subscribed(bus, SESSION, "group.id=joining")
    harness.until(lambda: len(describe(bus, "joining")["members"]) == 2, "the join")
    two.process.kill()
    harness.until(lambda: len(describe(bus, "joining")["members"]) == 1, "the removal")
    one.end()


def static_member_stays(bus):
    one, two = start_pair(bus, "static", "group.instance.id=two")
    generation = one.generation()
    two.process.kill()
    again = subscribed(bus, SESSION, "group.id=static", "group.instance.id=two")
    poll_until(lambda: again.owned, one, again)
    assert one.generation() == again.generation() == generation
    one.end()
    again.end()


def restart_is_no_death(bus):
    one, two = start_pair(bus, "restart")
    generation = one.generation()
    for stop in (bus.stop, bus.kill):
        stop()
        bus.start()
        assert len(describe(bus, "restart")["members"]) == 2
        one.do("commit")
        two.do("commit")
        assert one.generation() == two.generation() == generation
    # After a rebalance, both members have certainly reached the new busd.
    two.do("subscribe t t")
    poll_until(lambda: one.generation() == two.generation() > generation, one, two)
    two.process.kill()
    poll_until(lambda: one.partitions() == [0, 1], one)
    one.end()


def sockets_of(member):
    links = set()
    for fd in pathlib.Path(f"/proc/{member.process.pid}/fd").iterdir():
        try:
            links.add(os.readlink(fd))
        except FileNotFoundError:
            pass
    return {link for link in links if link.startswith("socket:")}


def timeout_is_no_death(bus):
    """The leader's check of its topics times out, so it closes its connection."""
    settings = ("group.id=timeout", "request.timeout.ms=1000", "heartbeat.interval.ms=600000")
    one = subscribed(bus, SESSION, *settings)
    poll_until(lambda: one.owned, one)
    before = sockets_of(one)
    with bus.paused():
        harness.until(lambda: before - sockets_of(one), "the member to close its connection")
    for _ in range(2):
        assert len(describe(bus, "timeout")["members"]) == 1
    one.end()


with harness.Bus() as shared:
    start_bus(shared, group_initial_rebalance_delay_ms=3600000)
    create_topic(shared, partitions=2)
    tap.run("the partitions of a killed member are reassigned", killed, shared)
    tap.run("a member that is killed in its join is removed", killed_in_join, shared)
    tap.run("a killed static member keeps its partitions", static_member_stays, shared)
    tap.run("a restart of busd removes no member", restart_is_no_death, shared)
    tap.run("a member that closes its connection after a timeout stays", timeout_is_no_death, shared)
tap.done()
