# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of docs/publish-subscribe.md."""

import importlib.util
import sys

import cluster
import harness
import how_to
import pytest
import tutorial

FILES = how_to.files(how_to.read("publish-subscribe"))
EDITOR, PANEL, ARCHIVE = 70201, 70202, 70203

pytestmark = tutorial.NEEDS


def environment(bus):
    package = harness.BUILD / "uninstalled/python"
    return bus.environment(extra={"BUS_SOCKET": bus.socket, "PYTHONPATH": package})


def command(name, uid=None):
    # The other user may have no access to the build directory, so the package is loaded first.
    prologue = f"import os, shmbus; os.setgid({uid}); os.setuid({uid})\n" if uid else ""
    return [sys.executable, "-u", "-c", prologue + FILES[name]]


def start(bus, name, uid=None):
    return bus.spawn(command(name, uid), name, env=environment(bus))


def run(bus, name, uid=None):
    done = bus.run(*command(name, uid), env=environment(bus))
    assert done.returncode == 0, done
    return done.stdout


def start_subscriber(bus):
    subscriber = start(bus, "subscribe.py")
    subscriber.wait_for_line("waits for a topic")
    return subscriber


def test_all_are_covered():
    """Each file of the page has a test."""
    own_text = (harness.SOURCE / "tests/system/guides/publish_subscribe.py").read_text()
    assert FILES and not [name for name in FILES if f'"{name}"' not in own_text]


def test_first_programs(bus):
    """The subscriber may start first, and outlasts a restart of busd. A late one gets the last."""
    bus.start()
    subscriber = start_subscriber(bus)
    run(bus, "publish.py")
    subscriber.wait_for_line("hello")

    bus.stop()
    bus.start()
    assert run(bus, "late.py") == "b'hello'\n"
    bus.busctl("produce", "news", stdin="again\n")
    subscriber.wait_for_line("again")
    assert subscriber.lines() == ["b'hello'", "b'again'"]


@pytest.mark.needs("python3-numpy", found=importlib.util.find_spec("numpy"))
def test_arrays(bus):
    """An image of 6 MB needs no size, and keeps its shape and its type."""
    bus.start()
    assert run(bus, "arrays.py") == "(1080, 1920, 3) uint8\n"


def test_loss(bus):
    """Each message is either received or counted as lost."""
    bus.start()
    done = bus.run(*command("slow.py"), env=environment(bus))
    assert done.stdout == "100\n" and "skipped offsets" in done.stderr, done


def test_camera(bus):
    """The camera encodes only while a program reads."""
    bus.start()
    camera = start(bus, "camera.py")
    done = bus.busctl("consume", "-X", "allow.missing.topics=true", "-c", "1", "frames")
    assert done.stdout == "frame\n", done
    camera.wait_for_line("idle")
    assert camera.lines() == ["encoding", "idle"]


def test_waiting_publisher(bus):
    """A worker that starts before the publisher gets every message, and so does a later one."""
    bus.start()
    early = start(bus, "worker.py")
    early.wait_for_line("waits for a topic")
    publisher = start(bus, "steps.py")
    harness.until(lambda: "steps" in bus.busctl("topic", "list").stdout, "the topic")
    assert run(bus, "worker.py") == "1000 0\n"
    assert early.wait() == publisher.wait() == 0 and early.lines() == ["1000 0"]


def test_disk_and_keys(bus):
    """Only the topic on disk survives the loss of the memory. A key selects a room."""
    bus.start()
    run(bus, "audit.py")
    assert run(bus, "rooms.py") == "b'hello'\n"

    bus.stop()
    bus.remove_shared_memory()
    bus.start()
    assert bus.busctl("consume", "-e", "audit", "chat").stdout == "door opened\n"


def test_patterns(bus):
    """A pattern finds a new topic, and a message adds another."""
    bus.start()
    subscriber = start(bus, "sensors.py")
    subscriber.wait_for_line("no topic matches")

    bus.busctl("topic", "create", "control", "sensors.door")
    bus.busctl("produce", "sensors.door", stdin="open\n")
    bus.busctl("produce", "control", stdin="news\n")
    subscriber.wait_for_line("topic news does not exist")
    run(bus, "publish.py")

    subscriber.until(lambda _: len(subscriber.lines()) == 3, "three messages")
    assert set(subscriber.lines()) == {"control b'news'", "news b'hello'", "sensors.door b'open'"}


def test_control_loop():
    """The control loop goes on while busd is absent, and publishes again afterwards."""
    # With direct access, the loop would first have to fill the topic's free space.
    with harness.Bus(settings={"topic.access.direct": ""}) as bus:
        bus.start()
        motor = start(bus, "motor.py")
        bus.busctl("consume", "-X", "allow.missing.topics=true", "-c", "1", "motor")

        bus.stop()
        motor.until(lambda _: len(motor.lines()) >= 3, "three failures")
        bus.start()
        assert "step" in bus.busctl("consume", "--offset", "end", "-c", "1", "motor").stdout


@pytest.mark.root
def test_production(bus):
    """With the definition, the same programs run as ordinary users."""
    bus.directory.chmod(0o755)
    bus.start()
    denied = bus.run(*command("publish.py", EDITOR), env=environment(bus))
    assert f"[topic news]\nmemory.bytes = 4m\nwriters = user:{EDITOR}\n" in denied.stderr, denied

    text = FILES["news.conf"]
    for name, uid in {"editor": EDITOR, "panel": PANEL, "archive": ARCHIVE}.items():
        text = text.replace(f"user:{name}", f"user:{uid}")
    (bus.directory / "news.conf").write_text(text)
    bus.busctl("apply", bus.directory / "news.conf")

    run(bus, "publish.py", EDITOR)
    assert run(bus, "late.py", PANEL) == "b'hello'\n"


def test_cluster():
    """A subscriber gets the messages of publishers on two other brokers."""
    with cluster.Cluster(3) as brokers:
        first, second, third = brokers
        subscriber = start_subscriber(third)
        run(first, "publish.py")
        run(second, "publish.py")
        subscriber.until(lambda _: subscriber.lines() == ["b'hello'"] * 2, "both messages")


CHANGING_SUBSCRIBER = """
import shmbus, sys
subscriber = shmbus.Subscriber("news", start="all", config={"direct": sys.argv[1]})
for number, message in enumerate(subscriber):
    print(message.value().decode())
    (subscriber.unsubscribe if number % 2 else subscriber.subscribe)("^other")
"""


def test_changes_under_a_moving_leader():
    """A subscriber that changes its topics after each message gets each once, from any broker."""
    with cluster.Cluster(3) as brokers:
        brokers.node(1).busctl("topic", "create", "news", "-r", "3")
        leader = brokers.leader("news")
        host = brokers.others(leader)[0]
        subscribers = [
            host.spawn(
                [sys.executable, "-u", "-c", CHANGING_SUBSCRIBER, direct],
                direct,
                env=environment(host),
            )
            for direct in ("auto", "never")
        ]

        sent = [f"m{number}" for number in range(40)]
        host.busctl("produce", "news", stdin="\n".join(sent[:20]) + "\n")
        for subscriber in subscribers:
            subscriber.wait_for_line("^m0$")
        leader.stop()
        host.busctl("produce", "news", stdin="\n".join(sent[20:]) + "\n")

        for subscriber in subscribers:
            subscriber.wait_for_line("^m39$")
            assert subscriber.lines() == sent
