# SPDX-License-Identifier: Apache-2.0
"""With when.full=wait, a publisher overwrites nothing that a subscriber has yet to read."""

import cluster
import harness
import kafka_wire as wire
import pytest
import tutorial
import web
from generated.storing import Rejected, call
from program import READER, WRITER, Program, define_news

pytestmark = tutorial.NEEDS

WAITING = "p = Publisher('news', storage='256k', when_full='wait')"
IMPATIENT = "impatient = Publisher('news', {'delivery.timeout.ms': 1000}, when_full='wait')"
KEPT = 18  # three segments of six messages
SENT = 200


def start_until_full(bus, publisher):
    """Starts to publish, and returns once the publisher waits."""
    publisher.start(f"publish(p, range({SENT}))")
    harness.until(lambda: bus.partitions("news")[0]["end_offset"] >= KEPT, "a full topic")


def expect_all(publisher, subscriber):
    assert subscriber(f"numbers(s, {SENT}), s.lost_messages()") == (list(range(SENT)), 0)
    publisher.result()


@pytest.mark.parametrize("name", ["news", "^ne"])
def test_subscriber_that_starts_first(bus, name):
    """The publisher waits for a subscriber of {name} that has yet to find the topic."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber(f"s = Subscriber('{name}')")
    publisher(f"{WAITING}; p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    # No message fits, so this shows that the publisher is still waiting.
    assert "has not read" in Program(bus).error(f"{IMPATIENT}; publish(impatient, [0])")
    expect_all(publisher, subscriber)


def test_member(bus):
    """The publisher waits for a member of a group, but not for a reader that only has its id."""
    bus.start()
    publisher, member = Program(bus), Program(bus)
    publisher(WAITING)
    member("s = Consumer({'group.id': 'g'}); s.subscribe(['news'])")
    member.until("s.poll(0.01) is None and len(s.assignment())")
    member("c = Consumer({'group.id': 'other'}); c.assign([shmbus.TopicPartition('news', 0)])")
    publisher("p.wait_for_subscribers(2)")
    start_until_full(bus, publisher)

    assert "has not read" in Program(bus).error(f"{IMPATIENT}; publish(impatient, [0])")
    assert member(f"numbers(s, {SENT})") == list(range(SENT))
    publisher.result()


def test_member_that_was_replaced(bus):
    """The publisher does not wait for a member that hangs, once it has lost its partitions."""
    bus.start()
    publisher, hung, successor = Program(bus), Program(bus), Program(bus)
    publisher(WAITING)
    hung("s = Consumer({'group.id': 'g', 'max.poll.interval.ms': 3000}); s.subscribe(['news'])")
    hung.until("s.poll(0.01) is None and len(s.assignment())")
    successor("s = Consumer({'group.id': 'g'}); s.subscribe(['news'])")
    successor.until("s.poll(0.01) is None and len(s.assignment())")
    publisher("p.wait_for_subscribers(2)")

    publisher.start(f"publish(p, range({SENT}))")
    assert successor(f"numbers(s, {SENT})") == list(range(SENT))
    publisher.result()


@pytest.mark.slow
def test_member_that_is_stopped(bus):
    """The publisher waits for an idle member beyond two session timeouts, but not for one whose
    process is stopped, and which therefore cannot report that it has lost its partitions."""
    bus.start()
    publisher, member, successor = Program(bus), Program(bus), Program(bus)
    publisher(WAITING)
    member("s = Consumer({'group.id': 'g', 'session.timeout.ms': 6000}); s.subscribe(['news'])")
    member.until("s.poll(0.01) is None and len(s.assignment())")
    successor("s = Consumer({'group.id': 'g'}); s.subscribe(['news'])")
    publisher("p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    patient = "p = Publisher('news', {'delivery.timeout.ms': 15000}, when_full='wait')"
    assert "has not read" in Program(bus).error(f"{patient}; publish(p, [0])")
    assert bus.partitions("news")[0]["start_offset"] == 0

    with member.stopped():
        assert successor(f"any(numbers(s, 1) == [{SENT - 1}] for _ in range({SENT}))")
        publisher.result()


EXCESSIVE = {
    "a long pattern": "s = Subscriber('^ne|' + '|'.join(f'^machine-{n}' for n in range(400)))",
    "a huge pattern": "s = Subscriber('^ne|' + '|'.join(f'^machine-{n}' for n in range(4000)))",
    "more patterns": "s = Subscriber(*(f'^m{n:0509}' for n in range(8))); s.subscribe('^(ne|xyz)')",
    "a 1025th name": "s = Subscriber(*(f'm{n}' for n in range(1024))); s.subscribe('news')",
}


@pytest.mark.parametrize("selector", EXCESSIVE)
def test_selector_that_busd_omits(bus, selector):
    """A subscriber with {selector} counts for a new topic, but not for one that it has checked."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    publisher("older = Publisher('older', storage='256k', when_full='wait')")
    subscriber(EXCESSIVE[selector])
    subscriber("s.subscribe('unused')")  # returns after busd has handled the earlier report
    assert not publisher(f"publish(older, range({SENT})); older.has_subscribers()")

    assert publisher(f"{WAITING}; p.has_subscribers()")
    start_until_full(bus, publisher)
    assert "has not read" in Program(bus).error(f"{IMPATIENT}; publish(impatient, [0])")
    expect_all(publisher, subscriber)

    publisher("newer = Publisher('other', storage='256k', when_full='wait')")
    publisher.start(f"publish(newer, range({SENT})); newer.has_subscribers()")
    harness.until(lambda: subscriber("s.poll(0.1)") or publisher.is_done(), "the other topic")
    assert not publisher.result()


def test_subscribers_of_one_connection(bus):
    """A subscriber that has yet to find the topic is awaited, even if another one on its connection
    has read everything. In Python, each would have its own connection."""
    bus.start()
    publisher = Program(bus)
    publisher(f"{WAITING}; {IMPATIENT}; publish(p, range({KEPT}))")

    with wire.Client(bus.socket) as client:

        def report(subscribers):
            selector = {"text": "news", "needs_all": 1, "listed_index": 0}
            selectors = [{"subscriber_id": n, **selector} for n in subscribers]
            reader = {"topic": "news", "position": KEPT, "needs_all": 1}
            call(client, "ReportPositions", selectors=selectors, **reader)

        report([1, 2, 1])
        assert "has not read" in publisher.error("publish(impatient, [0])")
        report([1, 1])
        publisher("publish(p, [0])")


def test_member_behind_a_waiting_request(bus):
    """A silent member is still awaited while busd holds a request that its reports must follow."""
    bus.start()
    publisher = Program(bus)
    publisher(f"{WAITING}; {IMPATIENT}; publish(p, range({KEPT}))")

    with wire.Client(bus.socket) as client:
        call(client, "ReportPositions", topic="news", position=0, needs_all=1, silence_ms=1)
        client.send(1, 4, wire.fetch("news", KEPT, wait_ms=120000))
        bus.partitions("news")  # busd reads the Fetch before it accepts this connection
        assert "has not read" in publisher.error("publish(impatient, [0])")


def test_stopped_subscriber(bus):
    """A stopped subscriber is named after the timeout, and stalls no other publisher."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    publisher(f"{WAITING}; {IMPATIENT}")
    subscriber("s = Subscriber('news')")
    publisher("p.wait_for_subscribers()")

    with subscriber.stopped():
        publisher(f"publish(p, range({KEPT}))")
        error = publisher.error("publish(impatient, [0])")
        assert "has not read" in error and str(subscriber.process.pid) in error
        at_once = "Publisher('news', {'retries': 0}, when_full='wait')"
        assert publisher.error(f"publish({at_once}, [0])").startswith("THROTTLING_QUOTA_EXCEEDED")
        publisher(f"publish(Publisher('news'), range({SENT}))")


@pytest.mark.parametrize("end", ["s.close()", "s.unsubscribe()", "kill"])
def test_subscriber_ends(bus, end):
    """The publisher goes on after the subscriber's {end}."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber("s = Subscriber('news')")
    publisher(f"{WAITING}; p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    if end == "kill":
        subscriber.process.kill()
    else:
        subscriber(end)
    publisher.result()


def test_readers_that_are_not_awaited(bus):
    """A Consumer, a subscriber that skips on purpose and one of other topics stall no publisher."""
    bus.start()
    program = Program(bus)
    program(f"{WAITING}; c = Consumer(); c.assign([shmbus.TopicPartition('news', 0)])")
    program("a = Subscriber('news', config={'consume.mode': 'latest'})")
    program("b = Subscriber('news', config={'auto.offset.reset': 'latest'})")
    program("other = Subscriber('^x|ews'); p.wait_for_subscribers(3)")
    assert program(f"publish(p, range({SENT})); numbers(a, 1)") == [SENT - 1]


def test_order_without_idempotence(bus):
    """A small message that still fits does not overtake one that waits."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber("s = Subscriber('news')")
    publisher(f"{WAITING}; p.wait_for_subscribers(); publish(p, range({KEPT}))")
    publisher("q = Producer({'when.full': 'wait', 'acks': 1, 'direct': 'never'})")
    publisher(f"q.produce('news', b'%10000d' % {KEPT}); q.flush(0)")
    publisher(f"q.produce('news', b'{KEPT + 1}'); q.flush(0.1)")
    assert subscriber(f"numbers(s, {KEPT + 2})") == list(range(KEPT + 2))


def test_rolls_need_no_produce(bus):
    """A direct publisher sends no batch through busd, whether it has to wait or not."""
    bus.settings.update(web.LISTENER)
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber("s = Subscriber('news')")
    publisher(f"{WAITING}; p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    expect_all(publisher, subscriber)
    assert web.count_requests(bus, "OpenSegment") > SENT // 6
    assert web.count_requests(bus, "Produce") == 0


def test_busd_hangs_at_a_roll(bus):
    """A publisher waits for only one request to roll, and then leaves its batch to busd."""
    bus.settings.update(web.LISTENER)
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    publisher("p = Producer({'when.full': 'wait', 'create.topics': '256k'})")
    publisher("for n in range(6): p.send('news', b'%10000d' % n)")

    with bus.paused():
        assert publisher("p.produce('news', b'%10000d' % 6); p.flush(1)") == 1
    assert publisher("p.flush()") == 0

    assert web.count_requests(bus, "Produce") == 1
    subscriber("s = Consumer(); s.assign([shmbus.TopicPartition('news', 0, 0)])")
    assert subscriber("numbers(s, 7)") == list(range(7))


def test_large_message_beside_a_stream(bus):
    """A message that needs a whole segment arrives, although another publisher is always first."""
    bus.start()
    large, small = Program(bus), Program(bus)
    large(WAITING)
    small(WAITING)
    small.start("while True: publish(p, [0], 6000)")
    harness.until(lambda: bus.partitions("news")[0]["end_offset"] > 0, "the stream")
    large("publish(p, range(20), 64000)")


def test_invalid_rolls(bus):
    """Only a direct writer gets a roll, and only for a batch that the topic would accept."""
    bus.start()
    Program(bus)(f"{WAITING}; publish(p, range({KEPT}))")

    for access, size, error in (1, 20000, 6), (2, 2**31 - 1, 10):
        with wire.Client(bus.socket) as client:
            version = {"layout_version": 1}
            values = {"topic_name": "news", "access": access, "checks_caller": 1, **version}
            log = call(client, "AttachPartition", **values)
            values = {"topic_id": log["topic_id"], "generation": log["generation"], **version}
            with pytest.raises(Rejected) as rejection:
                call(client, "OpenSegment", roll_bytes=size, **values)
            assert rejection.value.args[1] == {error}
    assert bus.partitions("news")[0]["start_offset"] == 0


def test_recreated_topic(bus):
    """A subscriber's position in a deleted topic does not count for the next one of that name."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber("s = Subscriber('news', 'other')")
    publisher(f"{WAITING}; p.wait_for_subscribers()")
    start_until_full(bus, publisher)
    expect_all(publisher, subscriber)

    bus.busctl("topic", "delete", "--yes", "news")
    publisher(WAITING)
    # The first call sends a report, and the second returns after busd has handled that.
    subscriber("s.unsubscribe('other'); s.subscribe('other')")
    start_until_full(bus, publisher)
    assert "has not read" in Program(bus).error(f"{IMPATIENT}; publish(impatient, [0])")
    expect_all(publisher, subscriber)


def test_loans_and_growth(bus):
    """Loans wait too, and a topic that grows meanwhile keeps what is unread."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber("s = Subscriber('news')")
    publisher("p = Producer({'create.topics': 'memory', 'when.full': 'wait'})")
    sizes = [500_000] * 6 + [2_000_000] * 12
    publisher.start(f"for size in {sizes}: p.loan('news', size).commit()")
    harness.until(lambda: bus.busctl("topic", "describe", "news", check=False).stdout, "the topic")
    harness.until(lambda: bus.partitions("news")[0]["end_offset"] >= 8, "large messages")

    assert subscriber(f"sizes(s, {len(sizes)}), s.lost_messages()") == (sizes, 0)
    publisher.result()


@pytest.mark.root
@pytest.mark.parametrize("writers", [1, 2])
def test_other_users(bus, writers):
    """A publisher waits for another user, and does not learn its process, if the topic has
    {writers} writers."""
    bus.start()
    define_news(bus, [WRITER, READER][:writers])
    publisher, subscriber = Program(bus, WRITER), Program(bus, READER)
    subscriber("s = Subscriber('news')")
    publisher("p = Publisher('news', when_full='wait'); p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    # The second process also ends the direct access of a sole writer.
    error = Program(bus, WRITER).error(f"{IMPATIENT}; publish(impatient, [-1] * {KEPT})")
    assert "of another user" in error and str(subscriber.process.pid) not in error
    got = subscriber(f"list(iter(lambda: numbers(s, 1)[0], {SENT - 1})), s.lost_messages()")
    assert ([number for number in got[0] if number >= 0], got[1]) == (list(range(SENT - 1)), 0)


@pytest.mark.root
def test_message_of_root(bus):
    """Root's message ends a solo generation, and the next one begins, without a loss."""
    bus.start()
    define_news(bus)
    publisher, subscriber = Program(bus, WRITER), Program(bus, READER)
    subscriber("s = Subscriber('news')")
    publisher("p = Publisher('news', when_full='wait'); p.wait_for_subscribers()")
    publisher(f"publish(p, range({KEPT - 1}))")

    bus.busctl("produce", "news", stdin=f"{KEPT - 1}\n")
    publisher(f"publish(p, [{KEPT}])")
    assert publisher("p._producer.path('news', 0).kind") == "direct"
    publisher.start(f"publish(p, range({KEPT + 1}, {SENT}))")
    assert "has not read" in Program(bus, WRITER).error(
        f"{IMPATIENT}; impatient.publish(bytes(60000))"
    )
    expect_all(publisher, subscriber)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_restart(bus, end):
    """Nothing is lost if busd ends with {end} while the publisher waits."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    subscriber("s = Subscriber('news')")
    publisher(f"{WAITING}; p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    getattr(bus, end)()
    bus.start()
    expect_all(publisher, subscriber)


def test_subscriber_has_yet_to_reconnect(bus):
    """After a restart, busd overwrites nothing before the subscribers have had time to return."""
    bus.start()
    publisher = Program(bus)
    publisher(f"{WAITING}; publish(p, range({KEPT}))")
    bus.stop()

    publisher("began = time.monotonic()")
    bus.start()
    assert publisher("publish(p, [0]); time.monotonic() - began") >= 4


@pytest.mark.root
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_restart_under_a_sole_writer(bus, end):
    """Nothing is lost if busd ends with {end} while a sole writer waits, and is slow to return."""
    bus.start()
    define_news(bus)
    publisher, subscriber = Program(bus, WRITER), Program(bus, READER)
    subscriber("s = Subscriber('news')")
    publisher("p = Publisher('news', when_full='wait'); p.wait_for_subscribers()")
    start_until_full(bus, publisher)

    with publisher.stopped():
        getattr(bus, end)()
        bus.start()
        assert bus.partitions("news")[0]["start_offset"] == 0
    expect_all(publisher, subscriber)


@pytest.mark.parametrize("direct", ["auto", "never"])
def test_cluster(direct):
    """A publisher on any broker waits for the leader's subscriber, with direct={direct}."""
    with cluster.Cluster(3) as brokers:
        brokers.node(1).busctl("topic", "create", "news", "-r", 3, "--memory", "256k")
        leader = brokers.leader("news")
        subscriber = Program(leader)
        subscriber("s = Subscriber('news')")

        for host in leader, brokers.others(leader)[0]:
            publisher = Program(host)
            publisher(f"p = Publisher('news', {{'direct': '{direct}'}}, when_full='wait')")
            publisher("p.wait_for_subscribers()")
            end = leader.partitions("news")[0]["end_offset"]
            publisher.start("publish(p, range(40))")
            brokers.until(lambda: leader.partitions("news")[0]["end_offset"] >= end + 12, "a wait")
            assert subscriber("numbers(s, 40), s.lost_messages()") == (list(range(40)), 0)
            publisher.result()
