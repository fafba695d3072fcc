# SPDX-License-Identifier: Apache-2.0
"""Years on a host that has no operator: stale clocks, power cuts, idle clients,
lasting failures and little memory."""

import contextlib
import re
import socket
import sys

import cluster
import gateway
import harness
import pytest
from cluster_load import call
from gateway import DAY, HOUR, MINUTE

# No session ends by itself within the time limit of a wait.
SETTINGS = {
    "listeners": "127.0.0.1:0",
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.session.timeout.ms": 600000,
    "group.share.session.timeout.ms": 600000,
    "group.share.heartbeat.interval.ms": 200000,  # a restart waits that long for a worker
}
NAMES = "abcdefgh"  # one for each partition of __consumer_offsets, and so for each coordinator

BUSY_CLIENTS = """
import shmbus, signal, sys
config, clients = {"socket.path": sys.argv[1]}, []
for name in sys.argv[2]:
    static = {"group.instance.id": name, "session.timeout.ms": 600000}
    member = shmbus.Consumer({**config, "group.id": name, **static})
    member.subscribe(["t"])
    assert member.poll(60) is not None
    worker = shmbus.Queue("t", group="queue-" + name, config=config)
    assert worker.poll(60) is not None
    transactional = {"transactional.id": name, "transaction.timeout.ms": 600000}
    producer = shmbus.Producer({**config, **transactional})
    producer.init_transactions()
    producer.begin_transaction()
    producer.produce("out", b"open")
    producer.flush()
    clients += [member, worker, producer]
print("ready", flush=True)
signal.pause()
"""


@contextlib.contextmanager
def single_host(stale=False):
    gateway.require()
    with harness.Bus(settings=SETTINGS) as bus:
        host = gateway.Host(bus)
        host.boot(stale=stale)
        host.wait_for_clock()
        bus.busctl("topic", "create", "t")
        yield host, bus


def advance_until(host, predicate, what, step=MINUTE):
    """Lets time pass until the predicate is true, so that the periodic checks run."""
    harness.until(lambda: predicate() or host.let_pass(step), what, detail=host.bus.busd.tail)


def wait_for_retention(host):
    """Returns after a pass of retention over the open logs."""
    bus = host.bus
    bus.busctl("topic", "create", "brief", "-c", "retention.ms=1", check=False)
    for _ in range(2):
        bus.busctl("produce", "brief", stdin="x\n")
        end = bus.partitions("brief")[0]["end_offset"]
        advance_until(host, lambda: bus.partitions("brief")[0]["start_offset"] == end, "retention")


def open_clients(bus, name):
    """Returns a consumer that has committed but is no member, and a transactional producer."""
    shmbus = gateway.require()
    config = {"socket.path": str(bus.socket)}
    producer = shmbus.Producer({**config, "transactional.id": name})
    with producer.transaction():
        producer.produce("t", b"x")
    consumer = shmbus.Consumer({**config, "group.id": name, "enable.auto.commit": False})
    consumer.assign([shmbus.TopicPartition("t", 0)])
    assert consumer.poll(harness.TIMEOUT_S) is not None
    consumer.commit(asynchronous=False)
    return consumer, producer


def use_briefly(bus, name):
    for client in open_clients(bus, name):
        client.close()


def stored_names(bus):
    groups = [row["group"] for row in bus.json("group", "list")]
    return sorted(groups + [row["transactional_id"] for row in bus.json("transaction", "list")])


def has_records(bus):
    return bus.busctl("consume", "-e", "t").stdout != ""


def producers(bus):
    response = call(bus, "DescribeProducers", 0, Topics=[{"Name": "t", "PartitionIndexes": [0]}])
    return response["Topics"][0]["Partitions"][0]["ActiveProducers"]


def test_stale_clock():
    """A stale clock expires nothing early."""
    with single_host() as (host, bus):
        host.cut_power()
        host.boot(downtime=30 * DAY, stale=True)
        use_briefly(bus, "young")
        wait_for_retention(host)
        assert bus.stop() == 0
        host.boot()
        assert has_records(bus)
        host.let_pass(2 * HOUR)
        wait_for_retention(host)
        assert has_records(bus) and stored_names(bus) == ["young"] * 2


def test_start_before_time_server():
    """A clock that is ahead until it is synchronized expires nothing early."""
    with single_host() as (host, bus):
        use_briefly(bus, "young")
        assert bus.stop() == 0
        host.lag = -30 * DAY
        host.boot(stale=True)
        assert has_records(bus)
        host.let_pass(2 * MINUTE)  # busd stops waiting for the time
        host.wait_for_clock()
        wait_for_retention(host)
        assert has_records(bus) and stored_names(bus) == ["young"] * 2


def test_daily_power_cuts():
    """Everything expires without a time server, despite daily power cuts."""
    with single_host(stale=True) as (host, bus):
        use_briefly(bus, "old")
        assert producers(bus)
        wait_for_retention(host)
        assert bus.stop() == 0
        for day in range(12):
            host.boot(downtime=HOUR, stale=True)
            host.wait_for_clock()
            if day == 9:
                assert has_records(bus) and stored_names(bus) == ["old"] * 2
                assert not producers(bus)
            saved = (bus.data / "clock").read_text()
            host.let_pass(16 * HOUR)
            harness.until(lambda: (bus.data / "clock").read_text() != saved, "the clock")
            host.cut_power()
        host.boot(stale=True)
        advance_until(host, lambda: stored_names(bus) == ["old"], "the id to expire")
        advance_until(host, lambda: bus.partitions("t")[0]["start_offset"] > 0, "retention")

        # The group outlives its records by a week, of which more than a day has passed.
        host.let_pass(6 * DAY)
        advance_until(host, lambda: not stored_names(bus), "the group to expire")
        assert "group old: 1 of 1 offsets have expired" in bus.busd.err()


def test_idle_broker():
    """An idle broker saves its clock ever more rarely, and nothing else."""

    def state():
        bus.busctl("group", "list")  # the event loop notices the time
        return [(bus.data / name).stat().st_mtime_ns for name in ("clock", "meta/data.mdb")]

    with single_host() as (host, bus):
        use_briefly(bus, "old")
        assert bus.stop() == 0
        host.start()
        states = [host.let_pass(HOUR) or state() for _ in range(100)]
        clocks, stores = map(set, zip(*states))
        # A segment rolls meanwhile, and each such write starts the doubling again.
        assert len(stores) <= 10 and len(clocks) <= 40, (len(clocks), len(stores))


def test_idle_clients():
    """Nothing expires under idle clients, also after a restart."""
    with single_host() as (host, bus):
        consumer, producer = open_clients(bus, "idle")
        idempotent = gateway.require().Producer({"socket.path": str(bus.socket), "direct": "never"})
        with consumer, producer, idempotent:
            idempotent.produce("t", b"x")
            idempotent.flush()
            use_briefly(bus, "ended")
            bus.kill()
            host.start()
            # All clients report within one period, which the jumps must not turn into a week.
            for offset in 0, 1:
                consumer.seek(gateway.require().TopicPartition("t", 0, offset))
                lag = "'lag': %d" % (bus.partitions("t")[0]["end_offset"] - offset)
                harness.until(lambda: lag in str(bus.json("client", "list")), "a report")
            advance_until(host, lambda: "ended" not in stored_names(bus), "expiry", 6 * HOUR)
            assert stored_names(bus) == ["idle"] * 2
            with producer.transaction():
                producer.produce("t", b"alarm")
            idempotent.produce("t", b"reading")
            idempotent.flush()
        assert bus.busctl("consume", "-e", "t").stdout.endswith("alarm\nreading\n")
        advance_until(host, lambda: not stored_names(bus), "expiry after the close", DAY)


def test_idle_producers_in_cluster():
    """Ids do not expire under the idle producers of another broker."""
    shmbus = gateway.require()
    settings = {"transactional.id.expiration.ms": 6000}
    with cluster.Cluster(3, settings=settings) as brokers, contextlib.ExitStack() as stack:
        bus = brokers.node(1)
        bus.busctl("topic", "create", "t")
        for name in [*NAMES, "ended"]:
            producer = shmbus.Producer({"socket.path": str(bus.socket), "transactional.id": name})
            stack.enter_context(producer).init_transactions()
        producer.close()
        harness.until(lambda: "ended" not in stored_names(bus), "expiry")
        assert stored_names(bus) == list(NAMES)


def member_count(bus):
    return sum(row["members"] for row in bus.json("group", "list"))


def earlier_boot(host, names, wait_healthy):
    bus = host.bus
    bus.busctl("topic", "create", "out")
    bus.busctl("produce", "t", stdin="x\n")
    others = member_count(bus)
    env = bus.environment(extra={"PYTHONPATH": str(gateway.BINDING)})
    command = [sys.executable, "-c", BUSY_CLIENTS, bus.socket, names]
    bus.spawn(command, "clients", env=env).wait_for_line("ready")
    bus.kill()
    host.start()
    wait_healthy()
    assert member_count(bus) == 2 * len(names) + others, "a restart has removed members"
    assert len(bus.json("transaction", "list", "out")) == len(names), "a restart has aborted"
    host.cut_power()
    host.boot()
    wait_healthy()
    harness.until(lambda: member_count(bus) == 0, "the removal of the members")
    harness.until(lambda: not bus.json("transaction", "list", "out"), "the aborts")


@pytest.mark.needs("kcat")
def test_earlier_boot_alone():
    """The clients of an earlier boot are removed."""
    with single_host() as (host, bus):
        kcat = ["kcat", "-E", "-b", "%s:%d" % bus.kafka()[0], "-X", "session.timeout.ms=300000"]
        bus.spawn([*kcat, "-G", "classic", "t"], "kcat").wait_for_line("assigned")
        earlier_boot(host, "a", lambda: None)


def test_earlier_boot_in_cluster():
    """The coordinators on other brokers also remove the clients of an earlier boot."""
    gateway.require()
    with cluster.Cluster(3, settings=SETTINGS) as brokers:
        host = gateway.Host(brokers.node(3))
        host.cut_power()
        host.boot()
        brokers.wait_healthy()
        host.bus.busctl("topic", "create", "t")
        earlier_boot(host, NAMES[:3], brokers.wait_healthy)


def test_lasting_failure():
    """A lasting failure is logged rarely, and counted."""
    with single_host() as (host, bus):
        for _ in range(1000):
            with socket.create_connection(bus.kafka()[0]) as client:
                client.sendall(b"\xff" * 4)
                client.recv(1)
            host.let_pass(10)
        assert bus.stop() == 0
        pattern = r"NOTICE (\(last seen \d+ s ago\) )?(?:\((\d+) similar omitted\) )?127"
        ages, counts = zip(*re.findall(pattern, bus.busd.err()))
        assert ages[-1] and not ages[0], bus.busd.tail()
        assert len(counts) < 30 and sum(int(n or 0) + 1 for n in counts) == 1000, bus.busd.tail()


def test_small_cgroup():
    """The default limits follow the memory of the cgroup."""
    gateway.require()
    with harness.Bus() as bus:
        root = bus.directory / "cgroup"
        (root / "memory").mkdir(parents=True)
        for name in "memory.max", "memory/memory.limit_in_bytes":
            (root / name).write_text(f"{64 << 20}\n")
        bus.settings["groups.max.bytes"] = "9m"
        bus.start(preexec=harness.bind_mount(root, "/sys/fs/cgroup"))
        with gateway.require().AdminClient({"socket.path": str(bus.socket)}) as admin:
            config = admin.broker_config(broker=1)
        values = [int(config[f"{of}.max.bytes"]) >> 20 for of in ("clients", "client", "groups")]
        assert values == [32, 16, 9], values
