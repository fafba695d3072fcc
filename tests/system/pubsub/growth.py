# SPDX-License-Identifier: Apache-2.0
"""The topic that a publisher creates: how it grows, when it does not, and queues of its name."""

import re
import shlex

import cluster
import kafka_wire as wire
import pytest
import tutorial
from generated.storing import Rejected, call
from program import READER, WRITER, Program, define

pytestmark = tutorial.NEEDS

FRAME = 2_000_000
INVALID_REQUEST, MESSAGE_TOO_LARGE = 42, 10
PATIENT = {f"{name}.ms": 900000 for name in ("max.block", "request.timeout", "delivery.timeout")}
INTERRUPT = """
import signal

def on_alarm(_, frame):
    if frame.f_code.co_name in ("publish", "produce_many"):
        signal.setitimer(signal.ITIMER_REAL, 0)
        raise KeyboardInterrupt

def interrupt(send):
    signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, 0.2, 0.2)
    try:
        eval(send)
    except KeyboardInterrupt:
        return "interrupted"
"""


def memory_bytes(bus, topic):
    """Returns what `topic describe` shows, or None."""
    settings = bus.json("topic", "describe", topic)[0]["settings"]
    return {each["name"]: each["value"] for each in settings}.get("memory.bytes")


def run_hint(bus, text):
    """Runs the command that an error message quotes."""
    bus.busctl(*shlex.split(re.search(r"`\w*busctl ([^`]*)`", text)[1]))


SENDS = {
    "send": "p.send('frames', frame)",
    "produce": "p.produce('frames', frame)",
    "send_async": "asyncio.run(p.send_async('frames', frame))",
    "produce_many": "p.produce_many('frames', [b'x', frame, b'y'])",
    "loan": "loan = p.loan('frames', len(frame)); loan.value[:] = frame; loan.commit()",
}


@pytest.mark.parametrize("direct", ["auto", "never"])
@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_each_kind_of_send(bus, codec, direct):
    """Each kind of send enlarges the topic, with compression.type={codec} and direct={direct}."""
    bus.start()
    program = Program(bus)
    config = {"create.topics": "memory", "compression.type": codec, "direct": direct}
    program(f"frame = random.randbytes({FRAME})")

    for name, send in SENDS.items():
        program(f"p = Producer({config}); p.send('{name}', b'first')")
        program(f"s = Subscriber('{name}', start='all')")
        assert memory_bytes(bus, name) == "4m"
        program(send.replace("frames", name) + f"; p.send('{name}', b'last'); p.flush()")

        between = [1, FRAME, 1] if name == "produce_many" else [FRAME]
        assert program(f"sizes(s, {len(between) + 2})") == [5, *between, 4], name
        assert memory_bytes(bus, name) == "16m", name


def test_compressible_message(bus):
    """A large message that fits after compression does not enlarge the topic."""
    bus.start()
    program = Program(bus)
    program("p = Publisher('frames', {'compression.type': 'zstd'}); s = Subscriber('frames')")
    program(f"p.publish(bytes({FRAME})); asyncio.run(p.publish_async(bytes({FRAME})))")
    assert program("sizes(s, 2)") == [FRAME, FRAME]
    assert memory_bytes(bus, "frames") == "4m"


def test_named_size(bus):
    """A named size enlarges a topic at once, is a fixed bound, and never shrinks the topic."""
    bus.start()
    program = Program(bus)
    program("Publisher('frames').close(); p = Publisher('frames', storage='6m')")
    assert memory_bytes(bus, "frames") == "6m"

    error = program.error(f"p.publish(bytes({FRAME}))")
    assert error.startswith("MESSAGE_TOO_LARGE") and 'the storage "16m"' in error
    program(f"Publisher('frames', storage='16m').publish(bytes({FRAME}))")

    program("Publisher('frames', storage='1m').publish('x')")
    assert "never shrinks" in program.process.err()
    assert memory_bytes(bus, "frames") == "16m"


def test_upper_bound(bus):
    """A topic does not grow past 256m by itself."""
    bus.start()
    error = Program(bus).error("Publisher('frames').publish(bytes(70_000_000))")
    assert error.startswith("MESSAGE_TOO_LARGE") and "keeps memory.bytes=4m" in error
    assert memory_bytes(bus, "frames") == "4m"


def test_topics_of_an_operator(bus):
    """A topic that an operator has created, altered or defined keeps its size, and the error has
    the command that enlarges it."""
    bus.start()
    program = Program(bus)
    bus.busctl("topic", "create", "created", "--memory", "4m")
    program("[Publisher(name).close() for name in ('resized', 'altered', 'defined')]")
    bus.busctl("topic", "alter", "resized", "-c", "memory.bytes=4m")
    bus.busctl("topic", "alter", "altered", "-c", "retention.ms=1h")
    define(bus, "[topic defined]\nmemory.bytes = 4m\n")

    for topic in "created", "resized", "altered", "defined":
        publish = f"Publisher('{topic}').publish(bytes({FRAME}))"
        error = program.error(publish)
        assert error.startswith("MESSAGE_TOO_LARGE") and "max.message.bytes" not in error
        assert memory_bytes(bus, topic) == "4m"
        run_hint(bus, error)
        program(publish)


@pytest.mark.root
def test_user_without_the_right(bus):
    """A user who may only write does not enlarge a topic, and busd logs no denial."""
    bus.settings["topic.access.write"] = "*"
    bus.start()
    Program(bus)("Publisher('frames').close()")

    error = Program(bus, WRITER).error(f"Publisher('frames').publish(bytes({FRAME}))")
    assert "this user may not alter it" in error
    assert memory_bytes(bus, "frames") == "4m"
    assert "denied" not in bus.busd.err()


def test_without_busd(bus):
    """While busd is down, a message that needs growth waits or times out, like any other. One that
    exceeds a named size fails at once."""
    bus.start()
    program = Program(bus)
    program("p = Publisher('frames'); fixed = Publisher('fixed', storage='1m')")
    program("impatient = Producer({'create.topics': 'memory', 'delivery.timeout.ms': 1000})")
    program("p.publish('x'); fixed.publish('x'); impatient.produce('frames', 'x')")
    program(f"impatient.flush(); frame = bytes({FRAME})")
    bus.stop()

    assert program.error("fixed.publish(frame)").startswith("MESSAGE_TOO_LARGE")
    for send in "impatient.produce('frames', frame)", "impatient.loan('frames', len(frame))":
        error = program.error(send)
        assert error.startswith("REQUEST_TIMED_OUT") and "cannot enlarge topic frames" in error

    program.start("p.publish(frame)")
    bus.start()
    program.result()
    assert memory_bytes(bus, "frames") == "16m"


def test_wait_is_interrupted(bus):
    """Ctrl-C ends the wait of a large message for busd, and the publisher stays usable."""
    bus.start()
    program = Program(bus)
    program(f"p = Publisher('frames', {PATIENT}); p.publish('x'); frame = bytes({FRAME})")
    bus.stop()
    program.until("not p._producer.connected")

    # Signals repeat, and only one that arrives within the send has an effect.
    program(INTERRUPT)
    for send in "p.publish(frame)", "p._producer.produce_many('frames', ['x', frame])":
        assert program(f"interrupt({send!r})") == "interrupted"
    bus.start()
    program("p.publish(frame)")


def test_publishers_start_together(bus):
    """If publishers request different sizes at once, the largest stays."""
    bus.start()
    program = Program(bus)
    program("from concurrent.futures import ThreadPoolExecutor; pool = ThreadPoolExecutor(8)")
    for topic in "abc":
        program(f"Publisher('{topic}').close()")
        program(f"def start(n): Publisher('{topic}', {{'client.id': n}}, storage=n).close()")
        program("list(pool.map(start, [f'{size}m' for size in range(20, 4, -2)]))")
        assert memory_bytes(bus, topic) == "20m"


@pytest.mark.direct
def test_revoked_loan(bus):
    """A loan that growth revokes says so, and its record can be sent again."""
    bus.settings["append.lock.timeout.ms"] = 60000
    bus.start()
    lender, other = Program(bus), Program(bus)
    other("p = Publisher('frames'); s = Subscriber('frames')")
    lender("p = Producer(); loan = p.loan('frames', 10)")
    other(f"p.publish(bytes({FRAME}))")

    error = lender.error("loan.commit()")
    assert error.startswith("EVICTED") and "enlarged" in error
    lender("p.loan('frames', 10).commit()")
    assert other("sizes(s, 2)") == [FRAME, 10]


def test_invalid_sizes(bus):
    """GrowTopic rejects sizes that are out of range, and topics on disk."""
    bus.start()
    Program(bus)("Publisher('frames').close(); Publisher('audit', storage='disk').close()")
    requests = [("frames", size, 0) for size in (-1, -(2**63), 2**30 + 1, 2**63 - 1)]
    requests += [("frames", 0, size) for size in (-1, 1, 2**18 - 1, 2**32 + 1, 2**63 - 1)]
    requests += [("audit", FRAME, 0)]

    with wire.Client(bus.socket) as client:
        for topic, batch, memory in requests:
            with pytest.raises(Rejected) as rejection:
                call(client, "GrowTopic", topic=topic, batch_bytes=batch, memory_bytes=memory)
            assert rejection.value.args[1] == {INVALID_REQUEST}, (topic, batch, memory)
    assert (memory_bytes(bus, "frames"), memory_bytes(bus, "audit")) == ("4m", None)
    bus.expect_restart()


@pytest.mark.parametrize("replicas", [1, 3])
def test_cluster(replicas):
    """A topic with {replicas} replicas grows from each broker, and all subscribers follow."""
    with cluster.Cluster(3) as brokers:
        programs = [Program(broker) for broker in brokers]
        for program in programs:
            program("p = Publisher('frames'); s = Subscriber('frames')")
        if replicas > 1:
            brokers.node(1).busctl("topic", "alter", "frames", "-r", replicas)
            brokers.wait_isr("frames", list(brokers))

        for program, size in zip(programs, (1_100_000, 2_500_000, 5_500_000)):
            program(f"asyncio.run(p.publish_async(bytes({size})))")
            assert [each("sizes(s, 1)") for each in programs] == [[size]] * 3
        brokers.wait_healthy()


def test_kafka_batch(bus):
    """Kafka batches that exceed a small topic are logged once, with the client's setting."""
    bus.settings["listeners"] = "127.0.0.1:0"
    bus.start()
    bus.busctl("topic", "create", "small", "--memory", "256k")
    assert memory_bytes(bus, "small") == "256k"

    with wire.Client(bus.kafka()[0]) as client:
        for size in 40000, 41000, 42000:
            with pytest.raises(Rejected) as rejection:
                records = wire.batch([bytes(size)] * 2)
                call(
                    client,
                    "Produce",
                    9,
                    name="small",
                    acks=1,
                    records=records,
                    transactional_id=None,
                )
            assert rejection.value.args[1] == {MESSAGE_TOO_LARGE}
    assert len(re.findall("rejected Produce.*batch.size", bus.busd.err())) == 1


# ---- queues -------------------------------------------------------------------------------------


@pytest.mark.parametrize("queue", ["jobs", "other"])
def test_worker_rejects_the_topic(bus, queue):
    """A worker does not create the queue {queue} on a publisher's topic of any size, until the
    command in its error has run."""
    bus.start()
    program = Program(bus)
    sends = {"default": "", "named": ", storage='1m'", "grown": ""}
    for name, arguments in sends.items():
        topic, group = f"{name}-jobs", f"{name}-{queue}"
        program(
            f"Publisher('{topic}'{arguments}).publish(bytes({FRAME if name == 'grown' else 1}))"
        )

        start = f"q = shmbus.Queue('{topic}', group='{group}')"
        error = program.error(start)
        assert error.startswith("INVALID_CONFIG") and "is in memory" in error
        run_hint(bus, error)
        assert program(f"{start}; q.poll(60).message.offset()") == 0


def test_worker_on_a_chosen_memory_topic(bus):
    """A worker accepts a topic that an operator has put into memory."""
    bus.start()
    bus.busctl("topic", "create", "frames", "--memory", "4m")
    program = Program(bus)
    program("q = shmbus.Queue('frames'); Publisher('frames').publish('x')")
    assert program("q.poll(60).value()") == b"x"


@pytest.mark.parametrize("group", ["visible", pytest.param("hidden", marks=pytest.mark.root)])
def test_publisher_beside_a_waiting_worker(bus, group):
    """If a worker waits for its topic, a publisher creates that on disk. Its group is {group}."""
    bus.start()
    if group == "hidden":
        bus.busctl("acl", "add", str(READER), "-g", "mail", "-o", "read", "-x", "-y")
        bus.busctl("acl", "add", str(WRITER), "-t", "mail", "-o", "all", "-x", "-y")
    worker = bus.spawn(
        [bus.program("busctl"), "--socket", bus.socket, "work", "--print", "-c", 1, "mail"], "work"
    )
    bus.busd.wait_for_line("queue mail: created")

    Program(bus, WRITER if group == "hidden" else 0)("Publisher('mail').publish('job')")
    assert worker.wait() == 0 and worker.lines() == ["job"]
    assert memory_bytes(bus, "mail") is None and bus.partition_dir("mail").exists()
    assert "denied" not in bus.busd.err()


@pytest.mark.parametrize("count", [1, 3])
def test_queue_with_its_own_name(count):
    """A waiting queue of another name gets its topic on disk, from each of {count} brokers."""
    with cluster.Cluster(count) as brokers:
        first = brokers.node(1)
        worker = Program(first)
        for broker in brokers:
            worker(f"q{broker.node} = shmbus.Queue('jobs{broker.node}', group='mail')")
        brokers.until(
            lambda: [queue["workers"] for queue in first.json("queue", "list")] == [count],
            "workers",
        )

        for broker in brokers:
            jobs, news = f"jobs{broker.node}", f"news{broker.node}"
            Program(broker)(f"Publisher('{jobs}').publish('job'); Publisher('{news}').publish('x')")
            assert memory_bytes(broker, jobs) is None and memory_bytes(broker, news)
            assert worker(f"q{broker.node}.poll(60).value()") == b"job"
