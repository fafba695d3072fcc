# SPDX-License-Identifier: Apache-2.0
"""A publisher learns whether its topic has readers, and how many."""

import cluster
import kafka_wire as wire
import pytest
import tutorial
from generated.any_request import APIS, receive, send, valid_struct
from program import READER, STRANGER, WRITER, Program, define, define_news

pytestmark = tutorial.NEEDS


def expect_readers(publisher, count):
    """Waits until exactly so many readers are known."""
    assert publisher(f"p.wait_for_subscribers({count}, 60)")
    publisher.until(f"not p.wait_for_subscribers({count + 1}, 0)")
    publisher.until(f"p.has_subscribers() == {count > 0}")


def test_readers_come_and_go(bus):
    """Each reader counts once, until it unsubscribes, closes or dies."""
    bus.start()
    publisher, readers = Program(bus), Program(bus)
    publisher("p = Publisher('news')")
    assert not publisher("p.has_subscribers()")

    readers("a = Subscriber('news', '^ne'); b = Subscriber('news'); c = Consumer()")
    readers("c.assign([shmbus.TopicPartition('news', 0)])")
    expect_readers(publisher, 3)
    readers("a.unsubscribe()")
    expect_readers(publisher, 2)
    readers("b.close()")
    expect_readers(publisher, 1)
    readers.process.kill()
    expect_readers(publisher, 0)


def test_subscribers_that_start_first(bus):
    """Subscribers count before they have polled, if a name or a pattern of theirs matches."""
    bus.start()
    publisher, readers = Program(bus), Program(bus)
    readers("a = Subscriber('news', '^ne'); b = Subscriber('news'); c = Subscriber('^x|n')")
    readers("others = Subscriber('new', 'newsletter', '^x|ews', '^ne$')")
    publisher("p = Publisher('news')")
    expect_readers(publisher, 3)

    publisher("publish(p, [7])")
    assert readers("[numbers(s, 1) for s in (a, b, c)]") == [[7]] * 3
    expect_readers(publisher, 3)


def test_many_patterns(bus):
    """A subscriber counts for each of its patterns before it has polled, also for a long one."""
    bus.start()
    publisher, reader = Program(bus), Program(bus)
    listing = "^(" + "|".join(f"machine{n}" for n in range(100)) + ")$"
    reader(f"s = Subscriber(*(f'^room{{n}}[.]' for n in range(100)), {listing!r})")
    for topic in "room0.light", "room50.light", "room99.light", "machine99":
        publisher(f"p = Publisher('{topic}', storage='256k')")
        expect_readers(publisher, 1)


@pytest.mark.root
def test_other_users(bus):
    """A publisher sees the readers of other users, but no pattern of a user who may not read."""
    bus.start()
    define_news(bus)
    publisher, reader, stranger = (Program(bus, uid) for uid in (WRITER, READER, STRANGER))
    stranger("s = Subscriber('^ne')")
    publisher("p = Publisher('news')")
    assert not publisher("p.has_subscribers()")

    reader("s = Subscriber('news')")
    expect_readers(publisher, 1)
    assert "denied" not in bus.busd.err()

    define(bus, f"[topic news]\nmemory.bytes = 256k\nreaders = user:{READER}, user:{WRITER}\n")
    assert publisher.error("p.wait_for_subscribers(2)").startswith("TOPIC_AUTHORIZATION_FAILED")


def test_restart(bus):
    """Without busd there may be subscribers, and after its start too, even for a new topic."""
    bus.start()
    publisher, subscriber = Program(bus), Program(bus)
    publisher("p = Publisher('old')")
    subscriber("s = Subscriber('news')")
    assert not publisher("p.has_subscribers()")

    with subscriber.stopped():
        bus.stop()
        assert publisher("p.has_subscribers(), p.wait_for_subscribers(1, 0.1)") == (True, False)

        # busd waits 4 s for the subscriber. On a slow machine, the answer may come later.
        publisher("began = time.monotonic()")
        bus.start()
        publisher("p = Publisher('news')")
        assert publisher("p.has_subscribers() or time.monotonic() - began >= 4")
        assert not publisher("p.wait_for_subscribers(1, 0)")
    expect_readers(publisher, 1)


def test_invalid_reports(bus):
    """Invalid and excessive selectors add no known reader, and extreme counts do no harm."""
    bus.start()
    publisher = Program(bus)
    publisher(f"p = Publisher('{'a' * 60}')")
    api = APIS["ReportPositions"]

    def report(client, texts, **reader):
        """Sends selectors of different subscribers, and with `reader` three readers."""
        request = valid_struct(api.request.fields, {"topic": "a" * 60, **reader})
        request["selectors"] = [
            {"subscriber_id": number, "text": text.encode(), "needs_all": 1, "listed_index": 0}
            for number, text in enumerate(texts)
        ]
        request["readers"] = request["readers"] * 3 if reader else []
        send(client, api, 0, request)
        receive(client, api, 0)

    with wire.Client(bus.socket) as client:
        report(client, ["", "^(", "^[", "^(a*)*(a*)*b", "^" + "a?" * 200, "^a"])
        expect_readers(publisher, 2)
        report(client, ["^a", "^(a{500}){500}", "^a"])
        expect_readers(publisher, 1)
        report(client, ["^aaaaaaa"] * 1000)
        expect_readers(publisher, 4096 // 8)
        report(client, ["a" * 60] * 5000)
        expect_readers(publisher, 32768 // 60)

        for count in -(2**63), -1, 2**63 - 1:
            counts = {"lost": count, "newly_lost": count, "position": count, "needs_all": 1}
            report(client, [], **counts)
            expect_readers(publisher, 3)
            uses = [use for each in bus.json("client", "list") for use in each["topics"]]
            assert all(use["lost"] is None or use["lost"] >= 0 for use in uses)
    bus.expect_restart()


def test_cluster():
    """The subscribers of all brokers count, and those of a broker that stops do not."""
    with cluster.Cluster(3) as brokers:
        first, second, third = brokers
        publisher, subscribers = Program(first), [Program(second), Program(third)]
        subscribers[0]("s = Subscriber('news')")
        publisher("p = Publisher('news')")
        subscribers[1]("s = Subscriber('^n')")
        expect_readers(publisher, 2)

        third.stop()
        expect_readers(publisher, 1)
        subscribers[0]("s.close()")
        publisher.until("not p.wait_for_subscribers(1, 0)")

        subscribers[1].process.kill()
        third.start()
        expect_readers(publisher, 0)
