# SPDX-License-Identifier: Apache-2.0
"""The messages that a subscriber or a member has lost are counted, and health reports them."""

import contextlib
import re

import cluster
import harness
import kafka_wire as wire
import pytest
import tutorial
import web
from generated.storing import Rejected, call
from program import READER, WRITER, Program, define_news

pytestmark = tutorial.NEEDS

SMALL = "p = Publisher('news', storage='256k')"
JOIN = "s = Consumer({'group.id': 'g', 'enable.auto.commit': False}); s.subscribe(['news'])"
SENT = 100  # four times what that topic keeps


def listed_losses(bus, topic="news"):
    """Returns the column LOST of `client list`, for the readers of a topic."""
    uses = [use for client in bus.json("client", "list") for use in client["topics"]]
    return [use["lost"] for use in uses if use["topic"] == topic and use["access"] == "read"]


def metric(bus):
    text = web.get(bus, "/metrics").text
    return int(re.search(r"(?m)^shmbus_reader_lost_records_total\S* (\d+)", text)[1])


def count_heartbeats(bus):
    pattern = r'(?m)^shmbus_request_duration_seconds_count\S*"ConsumerGroupHeartbeat"\S* (\d+)'
    return sum(map(int, re.findall(pattern, web.get(bus, "/metrics").text)))


def overtake(bus, publisher):
    """Publishes more than the topic keeps. Returns the number of messages that are deleted."""
    publisher(f"publish(p, range({SENT}))")
    end = bus.partitions("news")[0]["end_offset"]
    return harness.until(
        lambda: (start := bus.partitions("news")[0]["start_offset"]) >= end - 18 and start,
        "retention",
    )


def read_to_the_end(subscriber):
    """Reads up to the last message, and returns how many have not arrived."""
    return SENT - subscriber(f"next(n + 1 for n in range({SENT}) if numbers(s, 1) == [{SENT - 1}])")


@pytest.fixture
def bus(bus):
    bus.settings.update(web.LISTENER)
    bus.start()
    return bus


@pytest.mark.parametrize("first", ["publisher", "subscriber"])
def test_same_number_everywhere(bus, first):
    """The program, the list of clients and the metric agree, and health names the subscriber, if
    the {first} starts first."""
    publisher, subscriber = Program(bus), Program(bus)
    if first == "publisher":
        publisher(SMALL)
    subscriber("s = Subscriber('news')")
    publisher(SMALL)
    overtake(bus, publisher)

    lost = read_to_the_end(subscriber)
    assert lost > 0 and subscriber("s.lost_messages()") == lost
    bus.wait_problem("subscriber_overtaken", text=f"{subscriber.process.pid}")
    assert "in news" in bus.problem("subscriber_overtaken")
    assert first == "subscriber" or "memory.bytes" in subscriber.process.err()
    assert listed_losses(bus) == [lost] and metric(bus) == lost

    subscriber.process.kill()
    bus.wait_problem("subscriber_overtaken", present=False)


@pytest.mark.parametrize("end", ["s.close()", "s.unsubscribe('news')"])
def test_loss_just_before_the_end(bus, end):
    """A loss reaches the metric even if {end} follows at once."""
    program = Program(bus)
    program(f"{SMALL}; s = Subscriber('news')")
    overtake(bus, program)
    lost = program(f"s.poll(60); lost = s.lost_messages(); {end}; lost")
    assert lost > 0
    harness.until(lambda: metric(bus) == lost, "the metric")


def test_skipping_on_purpose(bus):
    """Readers that skip on purpose, and history that was gone at the start, raise no alarm."""
    program = Program(bus)
    program(SMALL)
    program("newest = Subscriber('news', config={'consume.mode': 'latest'})")
    program("s = Subscriber('news', config={'auto.offset.reset': 'latest'})")
    overtake(bus, program)

    program("late = Subscriber('news', start='all')")
    assert program("numbers(newest, 1), numbers(late, 1)[0] > 0") == ([SENT - 1], True)
    program.until("s.poll(0.01) is None and s.lost_messages()")
    assert program("newest.lost_messages(), late.lost_messages()") == (0, 0)

    assert program("s.lost_messages()") == SENT
    harness.until(lambda: metric(bus) == SENT, "the report")
    assert bus.problem("subscriber_overtaken") == ""


@pytest.mark.parametrize("first", ["publisher", "member"])
def test_member(bus, first):
    """Health names a running member of a group that is overtaken, if the {first} starts first."""
    publisher, member = Program(bus), Program(bus)
    if first == "member":
        member(JOIN)
        publisher(SMALL)
    else:
        publisher(f"{SMALL}; publish(p, [0])")
        assert member(f"{JOIN}; numbers(s, 1)") == [0]
    overtake(bus, publisher)

    assert read_to_the_end(member) > 0
    bus.wait_problem("subscriber_overtaken", text=f"{member.process.pid}")


def test_member_takes_over(bus):
    """A member that has waited for its topic does not miss what another member has read."""
    first, second = Program(bus), Program(bus)
    first(JOIN)
    second(JOIN)
    first(f"{SMALL}; publish(p, [0, 1])")

    def poll(member):
        return member("s.poll(0.01) is not None")

    owner = harness.until(lambda: next(filter(poll, (first, second)), None), "a message")
    other = second if owner is first else first
    owner("s.commit(); s.close()")
    assert other("numbers(s, 1), s.counters()['lost_records']") == ([1], 0)


def test_takeover_without_a_commit(bus):
    """A member that has waited for its topic does not count what was deleted before it took over.
    Another member has read that, although it has committed nothing."""
    first, second = Program(bus), Program(bus)
    first(JOIN)
    second(JOIN)
    first(f"{SMALL}; publish(p, [0])")

    def poll(member):
        return member("s.poll(0.01) is not None")

    owner = harness.until(lambda: next(filter(poll, (first, second)), None), "a message")
    other = second if owner is first else first

    # The other member polls until each has had further heartbeats.
    before = count_heartbeats(bus)
    harness.until(lambda: poll(other) or count_heartbeats(bus) >= before + 6, "the heartbeats")

    for number in range(1, SENT):
        first(f"publish(p, [{number}])")
        assert owner("numbers(s, 1)") == [number]
    owner("s.close()")

    assert other("numbers(s, 1)[0]") > 0
    assert other("s.counters()['lost_records']") == 0


def test_members_that_miss_nothing(bus):
    """A new group does not miss a topic's history, even if it goes back to offset 0. Nor does any
    member miss what an operator deletes."""
    program = Program(bus)
    program(SMALL)
    start = overtake(bus, program)
    program(JOIN)
    assert program("numbers(s, 1)[0]") >= start
    program("s.seek(shmbus.TopicPartition('news', 0, 0))")
    assert program("numbers(s, 1)[0]") >= start
    assert program("s.counters()['lost_records']") == 0
    program("s.commit(); s.close()")

    bus.busctl("topic", "delete-records", "news", "--before", SENT - 1, "--yes")
    program(JOIN)
    assert program("numbers(s, 1)") == [SENT - 1]
    harness.until(lambda: metric(bus) > 0, "the report")
    assert bus.problem("subscriber_overtaken") == ""


def test_kafka_member(bus):
    """Health names a Kafka member that is overtaken, but none that goes back, and no plain reader.
    Kafka's clients have a separate connection to their coordinator."""
    bus.stop()
    bus.settings["listeners"] = "127.0.0.1:0"
    bus.start()
    publisher = Program(bus)
    publisher(SMALL)

    def fetch(client, name, offset):
        values = {"topic": "news", "partition": 0, "fetch_offset": offset, "max_wait_ms": 0}
        call(client, "Fetch", 4, client_id=name, replica_id=-1, **values)

    def is_reported_after_reset(client, name, offset):
        with pytest.raises(Rejected):
            fetch(client, name, offset)
        fetch(client, name, SENT)
        return "in news" in bus.problem("subscriber_overtaken")

    with contextlib.ExitStack() as stack:
        coordinator, member, plain = (
            stack.enter_context(wire.Client(bus.kafka()[0])) for _ in range(3)
        )
        with contextlib.suppress(Rejected):
            call(coordinator, "Heartbeat", 0, client_id="member", group_id="g")
        fetch(member, "member", 0)
        fetch(plain, "plain", 0)
        overtake(bus, publisher)

        assert not is_reported_after_reset(plain, "plain", 0)
        assert not is_reported_after_reset(plain, "member", 0)
        assert is_reported_after_reset(member, "member", 0)


def test_one_error_for_each_gap(bus):
    """With auto.offset.reset=none, a subscriber fails once at each gap, and then goes on."""
    program = Program(bus)
    program(f"{SMALL}; s = Subscriber('news', config={{'auto.offset.reset': 'none'}})")
    lost = 0
    for _ in range(2):
        overtake(bus, program)
        assert program.error(f"numbers(s, {SENT})").startswith("OFFSET_OUT_OF_RANGE")
        assert program("int(s.poll(60).value())") > 0
        read_to_the_end(program)
        assert program("s.lost_messages()") > lost
        lost = program("s.lost_messages()")


def test_restart(bus):
    """A restarted busd lists the earlier loss, but does not count it as a new one."""
    program = Program(bus)
    program(f"{SMALL}; s = Subscriber('news')")
    overtake(bus, program)
    lost = read_to_the_end(program)
    harness.until(lambda: metric(bus) == lost, "the report")

    bus.stop()
    bus.start()
    harness.until(lambda: listed_losses(bus) == [lost], "the next report")
    assert metric(bus) == 0 and bus.problem("subscriber_overtaken") == ""


@pytest.mark.root
def test_other_users(bus):
    """The loss of a subscriber with its own user reaches the operator."""
    define_news(bus)
    publisher, subscriber = Program(bus, WRITER), Program(bus, READER)
    subscriber("s = Subscriber('news')")
    publisher("p = Publisher('news')")
    overtake(bus, publisher)

    lost = read_to_the_end(subscriber)
    bus.wait_problem("subscriber_overtaken", text=f"{subscriber.process.pid}")
    assert lost > 0 and listed_losses(bus) == [lost]


@pytest.mark.root
@pytest.mark.parametrize("writers", ["self", f"user:{READER}"])
@pytest.mark.parametrize("first", ["topic", "subscriber"])
def test_history_before_a_grant(bus, first, writers):
    """A pattern loses nothing of a topic from before its grant, if the {first} is there first and
    its writers are {writers}. What a new topic overwrites still counts."""
    publisher, subscriber = Program(bus), Program(bus, READER)
    rights = "-c", "access.read=self", "-c", f"access.write=self,{writers}"
    if first == "subscriber":
        subscriber("s = Subscriber('^news')")
    bus.busctl("topic", "create", "news", "--memory", "256k", *rights)
    if first == "topic":
        subscriber("s = Subscriber('^news')")
    else:
        bus.busctl("produce", "-X", "create.topics=disk", "news.seen", stdin="0\n")
        assert subscriber("numbers(s, 1)") == [0]
    publisher("p = Publisher('news')")
    overtake(bus, publisher)

    bus.busctl("topic", "alter", "news", "-c", f"access.read=self,user:{READER}")
    assert read_to_the_end(subscriber) > 0 and subscriber("s.lost_messages()") == 0
    assert "deleted before" not in subscriber.process.err() and "denied" not in bus.busd.err()

    publisher(f"publish(Publisher('news.new', storage='256k'), range({SENT}))")
    harness.until(lambda: bus.partitions("news.new")[0]["start_offset"] > 0, "retention")
    assert read_to_the_end(subscriber) == subscriber("s.lost_messages()") > 0


def test_recreated_topic(bus):
    """A pattern counts the loss in a topic that was recreated between two polls."""
    program = Program(bus)
    program(f"{SMALL}; s = Subscriber('^news'); p.close()")
    bus.busctl("topic", "delete", "news", "-y")
    program(SMALL)
    overtake(bus, program)
    assert read_to_the_end(program) == program("s.lost_messages()") > 0


def test_new_topic_before_a_restart(bus):
    """The loss in a new topic counts even if busd restarts before the subscriber finds it."""
    program = Program(bus)
    program(f"s = Subscriber('^news'); {SMALL}")
    overtake(bus, program)
    bus.stop()
    bus.start()
    assert read_to_the_end(program) == program("s.lost_messages()") > 0


def test_cluster():
    """A subscriber on a host without a replica counts its loss, and its broker reports that."""
    with cluster.Cluster(2) as brokers:
        brokers.node(1).busctl("topic", "create", "news", "-r", 1, "--memory", "256k")
        leader = brokers.leader("news")
        host = brokers.others(leader)[0]
        publisher, subscriber = Program(leader), Program(host)
        subscriber("s = Subscriber('news')")
        publisher("p = Publisher('news')")
        with subscriber.stopped():
            overtake(leader, publisher)

        lost = read_to_the_end(subscriber)
        assert lost > 0 and subscriber("s.lost_messages()") == lost
        host.wait_problem("subscriber_overtaken")
        assert listed_losses(leader) == [lost]

        # The history that it has missed is no loss, although only the leader knows where it ends.
        subscriber("s.close(); s = Subscriber('news', start='all')")
        with subscriber.stopped():
            overtake(leader, publisher)
        first, lost = subscriber("numbers(s, 1)[0], s.lost_messages()")
        assert lost == first > 0


def test_deletion_in_a_cluster():
    """A broker without a replica does not report as a loss what an operator has deleted."""
    with cluster.Cluster(2, settings=web.LISTENER) as brokers:
        brokers.node(1).busctl("topic", "create", "news", "-r", 1)
        leader = brokers.leader("news")
        host = brokers.others(leader)[0]
        publisher, member = Program(leader), Program(host)
        publisher("p = Publisher('news'); publish(p, range(10))")
        leader.busctl("group", "reset", "g", "news", "--to", "offset", 1, "--execute")
        leader.busctl("topic", "delete-records", "news", "--before", 9, "--yes")

        member(JOIN)
        assert member("numbers(s, 1)") == [9]
        harness.until(lambda: metric(host) > 0, "the report")
        assert host.problem("subscriber_overtaken") == ""
