# SPDX-License-Identifier: Apache-2.0
"""A record never takes the status of another transaction, whatever its log has lost."""

import os

import cluster
import cluster_load
import pytest

from wire_client import batches, connection, txn

OFFSETS = "__consumer_offsets"
SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "leader.imbalance.check.interval.ms": 3600000,
    "cluster.auto.rebalance": "false",  # after a join, it would undo the moves of the cases
}
COMMITTED = ("-e", "-X", "isolation.level=read_committed")

# The cluster that all cases share, in which `a` is the controller. running_cluster() sets these.
brokers = a = b = c = None


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global brokers, a, b, c
    with cluster.Cluster(3, settings=SETTINGS) as brokers:
        a = brokers.controller()
        b, c = brokers.others(a)
        cluster_load.call(a, "FindCoordinator", 3, Key="any", KeyType=1)
        for index in 0, 1:
            brokers.wait_isr(OFFSETS, brokers, index)
        yield


def stored(broker, topic):
    return cluster_load.stored_batches(broker, topic, 0)


def state_partition(name):
    return sum(name.encode()) % 2  # the lowest bit of Java's hash


def name_in(partition, name):
    return name if state_partition(name) == partition else name + "1"


def start_move(topic, *replicas):
    partitions = [{"PartitionIndex": 0, "Replicas": [broker.node for broker in replicas]}]
    topics = [{"Name": topic, "Partitions": partitions}]
    response = cluster_load.call(a, "AlterPartitionReassignments", 0, Topics=topics)
    assert not any(txn.errors(response)), response


def wait_leading(topic, broker):
    brokers.until(lambda: brokers.partition(topic, via=broker)["leader"] == broker.node, "the role")


def move(topic, *replicas):
    start_move(topic, *replicas)
    nodes = sorted(broker.node for broker in replicas)
    brokers.until(lambda: sorted(brokers.partition(topic)["replicas"]) == nodes, "the move")
    brokers.wait_isr(topic, replicas)
    wait_leading(topic, replicas[0])


def create(topic, *settings):
    a.busctl("topic", "create", topic, "-r", 1, *(w for s in settings for w in ("-c", s)))
    move(topic, b)


class Router:
    """Sends batches to `leader`, and the other requests to the coordinator."""

    transport = "unix"

    def __init__(self):
        self.leader = b

    def call(self, name, version, **values):
        key = values.get("TransactionalId") or values.get("TransactionalIds", [""])[0]
        index = state_partition(values["GroupId"] if name == "TxnOffsetCommit" else key)

        def attempt():
            broker = self.leader if name == "Produce" else brokers.leader(OFFSETS, index)
            response = cluster_load.call(broker, name, version, **values)
            return 6 not in txn.errors(response) and response  # NOT_LEADER_OR_FOLLOWER

        return brokers.until(attempt, "a leader")


def end(writer, topic, commits):
    """Ends a transaction, and waits until the coordinator knows that its marker is committed."""
    assert (writer.commit() if commits else writer.abort()) == 0, writer.response

    def is_complete():
        found = writer.client.call("DescribeTransactions", 0, TransactionalIds=[writer.name])
        return found["TransactionStates"][0]["TransactionState"].startswith("Complete")

    brokers.until(is_complete, f"the marker in {topic}")


def write(writer, topic, *values):
    """Runs a transaction for each value, and commits those that begin with 'yes'."""
    for value in values:
        writer.send(topic, value)
        end(writer, topic, value.startswith("yes"))


def corrupt(broker, topic, indexes, places=range(20, 70)):
    """Flips a bit in some bytes of some batches."""
    log = stored(broker, topic)
    with open(cluster_load.segments(broker, topic, 0)[0], "r+b") as file:
        for index in indexes:
            start = sum(len(batch[1]) for batch in log[:index])
            for at in places:
                os.pwrite(file.fileno(), bytes([log[index][1][at] ^ 1]), start + at)


def expect(broker, topic, *values):
    """Compares what a consumer gets, once no transaction is open."""

    def is_stable():
        with connection.Client(broker.socket) as client:
            row = txn.fetch(client, topic, IsolationLevel=1)
        return row["ErrorCode"] == 0 and row["LastStableOffset"] == row["HighWatermark"] > 0

    brokers.until(is_stable, f"the markers of {topic}")
    got = broker.busctl("consume", topic, *COMMITTED).stdout.split()
    assert got == list(values), got


def test_old_markers():
    """A copy gets old COMMIT and ABORT markers that are corrupt.

    Another producer's transaction spans the corrupt markers."""
    create("old")
    writer, other = (txn.start(Router(), name, txn.V1) for name in ("old", "other"))
    other.send("old", "yes0")
    write(writer, "old", "yes1", "no", "yes2")
    end(other, "old", True)
    assert b.stop() == 0, b.busd.tail()
    corrupt(b, "old", (2, 4, 6))
    b.start()
    move("old", c)
    expect(c, "old", "yes0", "yes1", "yes2")


def test_ambiguous_markers():
    """A copy gets the status of markers that cannot be rebuilt.

    Nothing shows which of two corrupt COMMIT markers came first."""
    create("twice")
    writers = [txn.start(Router(), f"twice{i}", txn.V1) for i in range(2)]
    for i, writer in enumerate(writers):
        writer.send("twice", f"yes{i}")
    end(writers[0], "twice", True)
    write(txn.start(Router(), "between", txn.V1), "twice", "yes2")
    end(writers[1], "twice", True)
    for writer in writers:
        write(writer, "twice", "no")
    assert b.stop() == 0, b.busd.tail()
    corrupt(b, "twice", (2, 5))
    b.start()
    start_move("twice", b, c)
    brokers.wait_isr("twice", [b, c])  # the corrupt leader may hand over at any time from now on
    assert "at offset 1; its status here is 'committed'" in b.busd.err(), b.busd.tail()
    c.wait_problem("unresolved_transactions", False)
    expect(c, "twice", "yes0", "yes1", "yes2")
    move("twice", c)
    expect(c, "twice", "yes0", "yes1", "yes2")


def test_copied_loss():
    """A copy gets the status of markers whose file was truncated.

    A truncated file takes a COMMIT and an ABORT, while a third transaction is open."""
    create("cut")
    values = "yes1", "no", "yes2"
    writers = [txn.start(Router(), f"cut-{value}", txn.V1) for value in values]
    for writer, value in zip(writers, values):
        writer.send("cut", value)
    end(writers[0], "cut", True)
    end(writers[1], "cut", False)
    assert b.stop() == 0, b.busd.tail()
    size = sum(len(batch[1]) for batch in stored(b, "cut")[:3])
    os.truncate(cluster_load.segments(b, "cut", 0)[0], size)
    b.start()
    wait_leading("cut", b)
    b.busctl("produce", "cut", stdin="plain\n")
    b.wait_problem("missing_records")  # until the loss is recorded, a copy gets rebuilt markers
    move("cut", b, c)
    report = f"cut-0 on broker {c.node}, which waits for the leader"
    c.wait_problem("unresolved_transactions", text=report)
    with connection.Client(c.socket) as client:
        assert txn.fetch(client, "cut", IsolationLevel=1)["ErrorCode"] == 6
    end(writers[2], "cut", True)
    c.wait_problem("unresolved_transactions", False)
    expect(c, "cut", "yes1", "yes2", "plain")
    move("cut", c)
    expect(c, "cut", "yes1", "yes2", "plain")


def test_unknown_status():
    """An unknown status stops readers and copies until it is resolved."""
    create("unknown")
    write(txn.start(Router(), "unknown", txn.V1), "unknown", "yes1", "no", "yes2")
    assert b.stop() == 0, b.busd.tail()
    corrupt(b, "unknown", (1, 3))
    (b.partition_dir("unknown") / "transaction-checkpoint").unlink()
    b.start()
    wait_leading("unknown", b)
    done = b.busctl("consume", "unknown", *COMMITTED, check=False)
    assert done.returncode != 0 and done.stdout == "", done
    start_move("unknown", c)
    resolve = ("transaction", "resolve", "unknown:0", "--offset")
    assert a.busctl(*resolve, 4, "--abort", check=False).returncode != 0
    for offset, decision in (0, "--commit"), (2, "--abort"):
        brokers.until(lambda: len(stored(c, "unknown")) == 1, "the copy to stop")
        report = f"unknown:0 --offset {offset}"
        brokers.until(lambda: report in b.busctl("health", check=False).stdout, "the report")
        a.busctl(*resolve, offset, decision)
    wait_leading("unknown", c)
    expect(c, "unknown", "yes1", "yes2")


def start_slow_copy(topic, *replicas):
    """Returns when `c` has an old value but not its tombstone, with the TopicData of that."""
    create(topic, "cleanup.policy=compact", "delete.retention.ms=0")
    move(topic, *replicas)
    b.busctl("produce", topic, "-k", ":", stdin="deleted:old\n")
    lines = "".join(f"{n}:{'v' * 10000}\n" for n in range(200))
    b.busctl("produce", topic, "-k", ":", "-X", "batch.size=20000", stdin=lines)
    tombstone = batches.build([(0, b"deleted", None, [])])
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": tombstone}]}]
    response = Router().call("Produce", 11, Acks=-1, TimeoutMs=60000, TopicData=data)
    assert not any(txn.errors(response)), response
    a.busctl("config", "set", "cluster.rebalance.bytes.per.second=20000")
    start_move(topic, *replicas, c)
    brokers.until(lambda: stored(c, topic), "the start of the copy")
    return data


def slow_copy(topic, interrupts):
    """The copy has an old value when the leader compacts."""
    data = start_slow_copy(topic, b)

    def is_purged(name):
        for each in topic, name:
            b.busctl("topic", "compact", each)
        return not any(b"deleted" in batch[1] for batch in stored(b, name))

    if interrupts:
        assert c.stop() == 0, c.busd.tail()
        brokers.until(lambda: is_purged(topic), "the purge")
        c.start()
    else:
        # A younger tombstone in another topic shows that this one has expired.
        create("control", "cleanup.policy=compact", "delete.retention.ms=0")
        data[0]["Name"] = "control"
        Router().call("Produce", 11, Acks=-1, TimeoutMs=60000, TopicData=data)
        brokers.until(lambda: is_purged("control"), "the purge")
        assert not is_purged(topic)
    a.busctl("config", "set", "cluster.rebalance.bytes.per.second=100000000")
    brokers.wait_isr(topic, [b, c])
    count = sum(b"deleted" in batch[1] for batch in stored(c, topic))
    assert count == (0 if interrupts else 2), count
    brokers.until(lambda: is_purged(topic), "the purge after the copy")


def test_slow_copy():
    """A leader keeps the tombstones that a copy needs."""
    slow_copy("slow", interrupts=False)


def test_interrupted_copy():
    """A copy that has missed a tombstone starts again."""
    slow_copy("stopped", interrupts=True)


def test_single_replica():
    """A corrupt marker on the only replica hides no record.

    A wrong byte is corrected. After worse corruption, the index still has the status."""
    create("single")
    writer = txn.start(Router(), "single", txn.V2)
    write(writer, "single", "yes1", "no", "yes2", "no", "yes3")
    log = stored(b, "single")
    for at in 7, 11, 16, 18, 22, 26, 50, 69:
        corrupt(b, "single", (1, 3), [at])
        got = b.busctl("consume", "single", *COMMITTED).stdout.split()
        assert got == ["yes1", "yes2", "yes3"] and stored(b, "single") == log, (at, got)
    assert b.stop() == 0, b.busd.tail()
    corrupt(b, "single", [5])
    b.start()
    wait_leading("single", b)
    done = b.busctl("consume", "single", *COMMITTED, check=False)
    assert done.returncode != 0 and done.stdout.split() == ["yes1", "yes2"], done
    assert f"single-0 on broker {b.node} (offsets 5 to 5;" in b.busctl("health", check=False).stdout
    assert b.stop() == 0, b.busd.tail()
    (b.partition_dir("single") / "transaction-checkpoint").unlink()
    b.start()
    wait_leading("single", b)
    b.busctl("transaction", "resolve", "single:0", "--offset", 4, "--commit")
    b.wait_problem("unresolved_transactions", False)
    expect(b, "single", "yes1", "yes2", "yes3")


def test_emptied_batch():
    """A record whose header says that it is none is not skipped.

    The count of a batch falls to 0. The marker before it has a wrong byte, which is corrected."""
    create("emptied")
    write(txn.start(Router(), "emptied", txn.V2), "emptied", "yes1", "yes2", "yes3")
    assert b.stop() == 0, b.busd.tail()
    corrupt(b, "emptied", [1], [30])
    corrupt(b, "emptied", [4], [60])
    b.start()
    wait_leading("emptied", b)
    for level in "read_uncommitted", "read_committed":
        done = b.busctl("consume", "-e", "emptied", "-X", f"isolation.level={level}", check=False)
        assert done.returncode != 0 and done.stdout.split() == ["yes1", "yes2"], done
    a.busctl("topic", "delete", "--yes", "emptied")


def test_after_checkpoint():
    """Recovery keeps the transactions after a wrong bit.

    The batches are copied into the files of empty topics, so that recovery verifies them."""
    cases = {f"tail{at}": ((1, 3, 5), [at]) for at in (7, 11, 16, 18, 69)}
    cases["tail-data"] = [2], [68]
    for topic in "tail", *cases:
        create(topic)
        b.busctl("consume", topic, "-e")
    write(txn.start(Router(), "tail", txn.V2), "tail", "yes1", "no", "yes2")
    log = stored(b, "tail")
    b.kill()
    b.remove_shared_memory()
    for topic, case in cases.items():
        with open(cluster_load.segments(b, topic, 0)[0], "r+b") as file:
            file.write(b"".join(batch[1] for batch in log))
        corrupt(b, topic, *case)
    b.start()
    for topic in cases:
        wait_leading(topic, b)
        if topic != "tail-data":
            got = b.busctl("consume", topic, *COMMITTED).stdout.split()
            assert got == ["yes1", "yes2"] and stored(b, topic) == log, (topic, got)
    assert b.busctl("consume", "tail-data", "-o", 4, *COMMITTED).stdout.split() == ["yes2"]
    report = f"tail-data-0 on broker {b.node} (offsets 2 to 2;"
    assert report in b.busctl("health", check=False).stdout
    for topic in "tail", *cases:
        a.busctl("topic", "delete", topic)


def test_compacted_markers():
    """Compaction corrects a marker."""
    create("compacted")
    write(txn.start(Router(), "compacted", txn.V2), "compacted", "yes1", "no", "yes2")
    expect(b, "compacted", "yes1", "yes2")
    corrupt(b, "compacted", (1, 3), [69])
    b.busctl("topic", "alter", "compacted", "-c", "cleanup.policy=compact")
    b.busctl("topic", "compact", "compacted")
    assert "compacted-0: compaction skipped" not in brokers.logs()
    assert "no" not in b.busctl("consume", "compacted", *COMMITTED).stdout.split()


def test_unclean_election():
    """An unclean election that loses markers changes no status.

    The new leader has the records of five transactions, but not their markers."""
    create("unclean", "min.insync.replicas=1", "unclean.leader.election.enable=true")
    move("unclean", b, c)
    router = Router()
    names = "yes-then-no", "no-then-yes", "no-then-empty", "yes-idle", "yes-v2"
    writers = [txn.start(router, name, txn.V2 if "v2" in name else txn.V1) for name in names]
    for writer in writers:
        writer.send("unclean", writer.name)
    assert c.stop() == 0, c.busd.tail()
    brokers.wait_isr("unclean", [b])
    for writer in writers:
        end(writer, "unclean", writer.name.startswith("yes"))
    b.kill()
    c.start()
    wait_leading("unclean", c)
    b.start()
    router.leader = c
    write(writers[0], "unclean", "no")
    write(writers[1], "unclean", "yes")
    assert writers[2].add("unclean") == 0
    end(writers[2], "unclean", True)
    expect(c, "unclean", "yes-then-no", "yes-idle", "yes-v2", "yes")


def test_rebuilt_markers():
    """The only replica rebuilds markers beyond correction.

    The last record has the size of a marker, and must not be taken for one."""
    create("rebuilt")
    writer, other = (txn.start(Router(), name, txn.V1) for name in ("rebuilt", "spanning"))
    other.send("rebuilt", "no")
    write(writer, "rebuilt", "yes1", "no", "yes2")
    end(other, "rebuilt", False)
    write(writer, "rebuilt", "yes-marker")
    values = ["yes1", "yes2", "yes-marker"]
    for places in (60, 61), (17, 18), (22, 69), (11, 49, 50, 69), range(23, 43):
        corrupt(b, "rebuilt", (2, 4, 7), places)
        assert b.busctl("consume", "rebuilt", *COMMITTED).stdout.split() == values, places
        corrupt(b, "rebuilt", (2, 4, 7), places)
        done = b.busctl("consume", "rebuilt", "-e", "-X", "isolation.level=read_uncommitted")
        assert len(done.stdout.split()) == 5, done
        expect(b, "rebuilt", *values)
        assert b.stop() == 0, b.busd.tail()
        corrupt(b, "rebuilt", (2, 4, 7), places)
        b.start()
        wait_leading("rebuilt", b)
        with connection.Client(b.socket) as client:
            txn.read_committed(client, "rebuilt")
        expect(b, "rebuilt", *values)
    assert "rebuilt-0" not in b.busctl("health", check=False).stdout
    assert len({len(batch[1]) for batch in stored(b, "rebuilt")[8:]}) == 1
    corrupt(b, "rebuilt", [8], (22, 69))
    assert b.busctl("consume", "rebuilt", *COMMITTED, check=False).returncode != 0
    assert "rebuilt-0" in b.busctl("health", check=False).stdout


def test_leader_change():
    """A copy misses no tombstone when the leader changes.

    The next leader purges the tombstone while it is still a follower."""
    start_slow_copy("handed", b, a)

    def is_purged():
        a.busctl("topic", "compact", "handed")
        return not any(b"deleted" in batch[1] for batch in stored(a, "handed"))

    brokers.until(is_purged, "the purge")
    assert b"deleted" in stored(c, "handed")[0][1]
    assert b.stop() == 0, b.busd.tail()
    wait_leading("handed", a)
    b.start()
    a.busctl("config", "set", "cluster.rebalance.bytes.per.second=100000000")
    brokers.wait_isr("handed", brokers)
    assert not any(b"deleted" in batch[1] for batch in stored(c, "handed"))
    move("handed", c)
    assert len(c.busctl("consume", "-e", "handed").stdout.split()) == 200


def test_forced_replacement():
    """Giving up a broker with --force changes no status.

    The broker that is given up has the only intact markers of one topic, and the only markers of
    another."""
    router = Router()
    for topic in "corrupt", "behind":
        create(topic, "min.insync.replicas=1")
        move(topic, b, c)
    write(txn.start(router, "corrupt", txn.V1), "corrupt", "yes1", "no", "yes2")
    writers = [txn.start(router, name_in(1, n), txn.V1) for n in ("yes-forced", "no-forced")]
    for writer in writers:
        writer.send("behind", writer.name)
    assert c.stop() == 0, c.busd.tail()
    corrupt(c, "corrupt", (1, 3))
    for writer in writers:
        end(writer, "behind", writer.name.startswith("yes"))
    b.kill()
    c.start()
    brokers.replace(b, "--force")
    wait_leading("behind", c)
    router.leader = c
    write(writers[0], "behind", "no")
    write(writers[1], "behind", "yes")
    for topic in "corrupt", "behind":
        move(topic, b)
    expect(b, "corrupt", "yes1", "yes2")
    expect(b, "behind", writers[0].name, "yes")


def test_lost_offset_markers():
    """Pending offsets that lose their marker keep their status.

    The groups lose the markers of their pending offsets, but no decision is lost."""
    for topic in "first", "second":
        create(topic)
    a.busctl("topic", "alter", OFFSETS, "-c", "min.insync.replicas=1")
    spare = brokers.add()  # the state log needs three replicas
    start_move(OFFSETS, b, c, spare)
    brokers.wait_isr(OFFSETS, [b, c, spare])
    assert spare.stop() == 0, spare.busd.tail()
    router = Router()
    names = "yes-no", "no-yes", "no-empty", "yes-none"
    writers = [txn.start(router, name_in(1, name), txn.V1) for name in names]
    groups = [name_in(0, name) for name in names]
    for writer, group in zip(writers, groups):
        writer.send_offset(group, "first", 1)
        end(writer, OFFSETS, True)
        writer.send_offset(group, "first", 2)
    assert c.stop() == 0, c.busd.tail()
    brokers.wait_isr(OFFSETS, [b])
    for writer in writers:
        end(writer, OFFSETS, writer.name.startswith("yes"))
    a.busctl("topic", "alter", OFFSETS, "-c", "unclean.leader.election.enable=true")
    b.kill()
    c.start()
    wait_leading(OFFSETS, c)
    b.start()
    for n in 0, 1:
        writers[n].send_offset(groups[n], "second", 3)
        end(writers[n], OFFSETS, n == 1)
    assert writers[2].add_group(groups[2]) == 0
    end(writers[2], OFFSETS, True)
    with connection.Client(c.socket) as client:
        got = [[txn.stable_offset(client, g, t) for t in ("first", "second")] for g in groups]
    assert got == [[2, -1], [1, 3], [1, -1], [2, -1]], got


def test_shutdown():
    """The brokers shut down cleanly."""
    assert all(broker.stop() == 0 for broker in brokers.running())
