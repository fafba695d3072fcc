# SPDX-License-Identifier: Apache-2.0
"""Kills, power loss, pauses, and network and disk faults, with one network for each broker.

Each round injects a fault, holds it until the cluster has reacted, heals it, and waits for a
healthy cluster and for progress of every client. Only a power loss restarts clients.
cluster_load.py has the clients and the checks. A loaded machine fences brokers that no round asked
for, so a round never expects a broker to keep its role.

    SHMBUS_SEED     chooses the faults and their victims (1)
    SHMBUS_ROUNDS   the number of rounds (each kind of fault once)
    SHMBUS_BROKERS  3 or 5 (3)
    SHMBUS_FAULTS   a pattern that selects kinds of faults by the name of their function"""

import contextlib
import os
import random
import re
import shutil
import signal
import time

import cluster
import cluster_load
import harness
from cluster_load import OFFSETS, SLOWDOWN, TOPIC

import powerloss
import pytest

SEED = int(os.environ.get("SHMBUS_SEED", 1))
BROKERS = int(os.environ.get("SHMBUS_BROKERS", 3))
ROUNDS_PER_CLUSTER = 40  # bounds the histories
BROKER_RESOURCE = 4

# Short timeouts make a round cheap. On an overloaded machine, some broker always misses them, so a
# long wait extends them until the next round.
EXTENDED = 12 // SLOWDOWN
TIMEOUTS = {"broker.session.timeout.ms": 600 * SLOWDOWN, "replica.lag.time.max.ms": 800 * SLOWDOWN}
SETTINGS = {
    **cluster_load.SETTINGS,
    "listeners": None,
    "leader.imbalance.check.interval.ms": 1000,
}

FLUSH_FAILS = "before:fdatasync@.log:1+:EIO"
WRITE_FAILS = "before:pwrite@.log:1+:EIO"
FLUSH_IS_SLOW = f"before:fdatasync@.log:1+:delay:{1500 * SLOWDOWN}"


class Host:
    """The disk and the boot id of a broker. All of its processes run under the fault shim."""

    def __init__(self, broker):
        self.broker = broker
        self.shadow = broker.directory / "shadow"
        self.armed = broker.directory / "armed"
        rules = ";".join((FLUSH_FAILS, WRITE_FAILS, FLUSH_IS_SLOW))
        self.env = broker.environment(fault=rules, shadow=self.shadow, when=self.armed)
        self.boot()

    def boot(self):
        powerloss.begin(str(self.broker.data), str(self.shadow))
        self.enter_boot = harness.fake_reboot(self.broker.directory)

    def start(self):
        self.broker.start(env=self.env, preexec=self.enter_boot)

    def lose_unflushed(self, seed):
        """Leaves what survives a power loss. All processes must have ended."""
        data, after = self.broker.data, self.broker.directory / "after"
        self.broker.remove_shared_memory()
        powerloss.cut(str(data), str(self.shadow), str(after), seed)
        shutil.rmtree(data)
        after.rename(data)
        self.broker.remove_shared_memory()
        self.boot()

    @contextlib.contextmanager
    def failing(self, rule):
        draft = self.armed.with_suffix(".new")  # an empty file would arm all rules
        draft.write_text(rule)
        draft.rename(self.armed)
        yield
        self.armed.unlink()


class Nemesis:
    """One cluster under load, and the steps that faults are made of."""

    def __init__(self, brokers, generator):
        self.brokers, self.random = brokers, generator
        self.events = []
        self.hosts = {}
        for _ in range(BROKERS):
            broker = brokers.prepare()
            broker.data.mkdir()
            if broker.node > 1:
                broker.token = broker.directory / "token"
                broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
            self.hosts[broker] = Host(broker)
            self.hosts[broker].start()
        brokers.wait_healthy()
        self.load = None
        self.timeout_factor = None

    def start_load(self):
        librdkafka = cluster_load.has_librdkafka()
        self.load = cluster_load.Load(self.brokers, librdkafka, lambda b: self.hosts[b].env)
        for broker in self.brokers:
            self.load.start_clients(broker)
        self.load.wait_recovered()
        self.load.on_long_wait = lambda: self.scale_timeouts(EXTENDED)

    def scale_timeouts(self, factor):
        """Sets TIMEOUTS times `factor`. Returns false if the cluster did not confirm that."""
        if factor != self.timeout_factor:
            self.note(f"multiply the timeouts by {factor}")
            configs = [
                {"Name": name, "Value": str(value * factor), "ConfigOperation": 0}
                for name, value in TIMEOUTS.items()
            ]
            change = [{"ResourceType": BROKER_RESOURCE, "ResourceName": "", "Configs": configs}]
            broker = self.brokers.observer()
            response = cluster_load.call(broker, "IncrementalAlterConfigs", 1, Resources=change)
            self.timeout_factor = None if response["Responses"][0]["ErrorCode"] else factor
        return factor == self.timeout_factor

    def note(self, text):
        now = time.time()
        self.events.append(f"{time.strftime('%T', time.gmtime(now))}.{now % 1 * 1000:03.0f} {text}")

    # ---- victims ----

    def row(self, topic=TOPIC):
        """Returns a partition that has a running leader, and its Metadata row."""
        key = topic, self.random.randrange(self.load.partitions) if topic == TOPIC else 0

        def find():
            row = self.load.view(self.brokers.running()[0])[key]
            return row["LeaderId"] > 0 and self.brokers.node(row["LeaderId"]).is_running() and row

        return key, self.load.until(find, f"a leader of {key}")

    def leader(self, topic=TOPIC):
        return self.brokers.node(self.row(topic)[1]["LeaderId"])

    def follower(self, row):
        nodes = [node for node in row["ReplicaNodes"] if node != row["LeaderId"]]
        return self.brokers.node(self.random.choice(nodes))

    def victim(self):
        """Returns a leader, the controller or the coordinator."""
        choices = (self.leader, self.brokers.controller, lambda: self.leader(OFFSETS))
        return self.random.choice(choices)()

    # ---- steps ----

    def kill(self, broker):
        self.note(f"kill {broker}")
        self.load.update()
        self.load.down.add(broker)
        broker.kill()

    def stop(self, broker):
        self.note(f"stop {broker}")
        self.load.update()
        self.load.down.add(broker)
        return broker.stop()

    def start(self, broker):
        self.note(f"start {broker}")
        self.hosts[broker].start()
        self.load.down.remove(broker)

    def cut(self, *links):
        for sender, receiver in links:
            self.brokers.cut(sender, receiver)
        self.note(f"cut {links}")

    def isolate(self, broker):
        others = self.brokers.others(broker)
        self.cut(*[(broker, other) for other in others], *[(other, broker) for other in others])

    def heal(self):
        self.note("heal")
        self.brokers.heal()

    def wait_rows(self, broker, predicate, what):
        """Waits until the Metadata rows of another broker satisfy the predicate."""
        observer = self.brokers.others(broker)[0]
        self.load.until(lambda: predicate(self.load.view(observer).values()), what)
        self.note(f"saw {what}")

    def wait_out_of_sync(self, broker):
        def has_left(rows):
            return any(broker.node in set(r["ReplicaNodes"]) - set(r["IsrNodes"]) for r in rows)

        self.wait_rows(broker, has_left, f"{broker} out of an ISR")

    def wait_fenced(self, broker):
        def is_gone(rows):
            return all(broker.node not in row["IsrNodes"] for row in rows)

        self.wait_rows(broker, is_gone, f"{broker} out of all ISRs")

    def wait_replaced(self, broker):
        """Waits until the clients of the other hosts work without this broker."""
        self.wait_fenced(broker)
        self.load.wait_acks(on=self.brokers.others(broker))
        self.load.wait_reads(on=self.brokers.others(broker))

    def wait_sends(self, most):
        """Lets the streaming producers, which no fault blocks, send a random number of records."""

        def sent():
            return max(client.counts["send"] - before[client] for client in before)

        self.load.update()
        before = {client: client.counts["send"] for client in self.load.select("stream")}
        count = self.random.randint(1, most)
        self.load.until(lambda: sent() >= count, "records to be sent")

    def power_off(self, brokers):
        self.note(f"power off {brokers}")
        self.load.update()
        clients = [client.process for client in self.load.select(on=brokers)]
        for process in [broker.busd for broker in brokers] + clients:
            process.signal(signal.SIGSTOP)
        for broker in brokers:
            self.isolate(broker)  # a host without power does not close its connections
            self.load.kill_clients(broker)
            self.kill(broker)
        for broker in brokers:
            self.hosts[broker].lose_unflushed(self.random.randrange(1 << 30))

    def power_on(self, brokers):
        self.heal()
        for broker in self.random.sample(brokers, len(brokers)):
            self.start(broker)
        for broker in brokers:
            self.load.start_clients(broker)


# ---- busd ends ----------------------------------------------------------------------------------


def fail_over(n, victim):
    n.kill(victim)
    n.wait_replaced(victim)
    n.start(victim)


def kill_leader(n):
    fail_over(n, n.leader())


def kill_controller(n):
    fail_over(n, n.brokers.controller())


def kill_coordinator(n):
    fail_over(n, n.leader(OFFSETS))


def kill_two_in_a_row(n):
    """The second broker dies before the first has caught up.

    This needs three replicas. Of two, the second has acknowledged records alone meanwhile, so it
    stays in the ISR and the partition waits for it."""
    first = n.victim()
    n.kill(first)
    n.wait_fenced(first)
    second = n.leader()
    n.start(first)
    fail_over(n, second)


def restart_at_once(n):
    victim = n.victim()
    n.kill(victim)
    n.start(victim)


def stop_gracefully(n):
    victim = n.victim()
    assert n.stop(victim) == 0, victim.busd.tail()
    n.wait_replaced(victim)
    n.start(victim)


# ---- power loss ---------------------------------------------------------------------------------


def power_loss_of_one(n):
    victim = n.victim()
    n.power_off([victim])
    if n.random.random() < 0.5:
        n.wait_replaced(victim)
    n.power_on([victim])


def power_loss_of_all(n):
    n.power_off(list(n.brokers))
    n.power_on(list(n.brokers))


# ---- busd stands still --------------------------------------------------------------------------


def pause_until_replaced(n):
    victim = n.victim()
    n.note(f"pause {victim}")
    with victim.paused():
        n.wait_replaced(victim)


def pause_briefly(n):
    victim = n.victim()
    n.note(f"pause {victim}")
    with victim.paused():
        n.wait_sends(15)


# ---- the network --------------------------------------------------------------------------------


def expect_minority(n, victim):
    """Waits for the fail-over. Nothing that is sent on the victim's host may be acknowledged."""
    n.load.update()
    sent = {c: c.counts["send"] for c in n.load.select("produce", "stream", on=[victim])}
    n.wait_replaced(victim)
    for client, count in sent.items():
        assert client.last_acked < count, f"{client} was acknowledged in a minority"
    n.heal()


def full_partition(n):
    victim = n.victim()
    n.isolate(victim)
    expect_minority(n, victim)


def one_way_partition(n):
    victim = n.victim()
    direction = n.random.choice((1, -1))
    n.cut(*[(victim, other)[::direction] for other in n.brokers.others(victim)])
    expect_minority(n, victim)


def partial_partition(n):
    """A leader and a follower lose each other, but still reach all other brokers."""
    key, before = n.row()
    leader, follower = n.brokers.node(before["LeaderId"]), n.follower(before)
    observer = n.brokers.others(leader, follower)[0]

    def has_changed():
        row = n.load.view(observer)[key]
        return row["LeaderEpoch"] > before["LeaderEpoch"] or len(row["IsrNodes"]) < 3

    n.cut((leader, follower), (follower, leader))
    n.load.until(has_changed, "a new leader or a smaller ISR")
    n.load.wait_acks(on=[observer])
    n.heal()


def flapping(n):
    victims = n.victim(), n.victim()
    for _ in range(3):
        n.isolate(n.random.choice(victims))
        n.wait_sends(14)
        n.heal()
        n.wait_sends(5)


def nft(broker, script):
    return broker.run("nft", "-f", "-", stdin=script).returncode == 0


def packet_loss(n):
    victim = n.victim()
    rule = "iifname eth0 numgen random mod 100 < 10 drop"
    table = f"table ip loss {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    if not shutil.which("nft") or not nft(victim, table):
        pytest.skip("nftables is not available")
    n.note(f"drop packets to {victim}")
    n.wait_sends(16)
    n.load.wait_acks(on=n.brokers.others(victim))
    assert nft(victim, "delete table ip loss")


# ---- the disk -----------------------------------------------------------------------------------


def failing_disk(n, rule):
    """Every broker leads some partitions and follows others. Those that went offline stay so until
    busd is restarted."""
    victim = n.leader()
    n.note(f"{rule} on {victim}")
    with n.hosts[victim].failing(rule):
        n.wait_out_of_sync(victim)
        n.load.wait_acks(on=n.brokers.others(victim))
        n.load.wait_reads()
    n.stop(victim)
    n.start(victim)


def flush_fails(n):
    failing_disk(n, FLUSH_FAILS)


def write_fails(n):
    failing_disk(n, WRITE_FAILS)


def slow_disk(n):
    victim = n.follower(n.row()[1])
    n.note(f"slow disk on {victim}")
    harness.until(lambda: n.scale_timeouts(1), "short timeouts")
    extend, n.load.on_long_wait = n.load.on_long_wait, None  # the delay must exceed the allowed lag
    with n.hosts[victim].failing(FLUSH_IS_SLOW):
        n.wait_out_of_sync(victim)
    n.load.on_long_wait = extend


FAULTS = [
    fault
    for fault in (
        kill_leader,
        kill_controller,
        kill_coordinator,
        kill_two_in_a_row,
        restart_at_once,
        stop_gracefully,
        power_loss_of_one,
        power_loss_of_all,
        pause_until_replaced,
        pause_briefly,
        full_partition,
        one_way_partition,
        partial_partition,
        flapping,
        packet_loss,
        flush_fails,
        write_fails,
        slow_disk,
    )
    if re.search(os.environ.get("SHMBUS_FAULTS", ""), fault.__name__)
]
ROUNDS = int(os.environ.get("SHMBUS_ROUNDS", len(FAULTS)))


def run_rounds(n, rounds):
    """Returns the reasons for which rounds were omitted."""
    omissions = []
    n.start_load()
    for number, fault in rounds:
        name = f"round {number}: {fault.__name__.replace('_', ' ')}"
        started = time.monotonic()
        harness.until(lambda: n.scale_timeouts(1), "short timeouts")
        n.note(name)
        try:
            fault(n)
        except pytest.skip.Exception as why:
            print(f"# {name} is omitted: {why}", flush=True)
            omissions.append(str(why))
            continue
        n.note("wait for the recovery")
        n.load.wait_recovered()
        print(f"# {name}: {time.monotonic() - started:.1f} s", flush=True)
    harness.until(lambda: n.scale_timeouts(EXTENDED), "long timeouts")
    print(f"# checked {n.load.finish()} records", flush=True)
    for broker in n.brokers:
        assert n.stop(broker) == 0, broker.busd.tail()
    return omissions


def plan_rounds():
    """Returns the number and the fault of each round."""
    generator, faults = random.Random(SEED), []
    while len(faults) < ROUNDS:
        faults += generator.sample(FAULTS, len(FAULTS))
    return list(enumerate(faults[:ROUNDS], 1))


SPANS = [
    (start + 1, min(start + ROUNDS_PER_CLUSTER, ROUNDS))
    for start in range(0, ROUNDS, ROUNDS_PER_CLUSTER)
]


@pytest.mark.slow
@pytest.mark.skipif(
    not harness.has_mount_namespaces(), reason="creating a mount namespace requires root"
)
@pytest.mark.parametrize("first, last", SPANS)
def test_rounds(first, last):
    """A cluster survives the faults of rounds {first} to {last}."""
    os.umask(0o077)  # powerloss.py does not preserve the modes of files
    rounds = plan_rounds()[first - 1 : last]
    print(f"# {BROKERS} brokers, seed {SEED}", flush=True)

    generator = random.Random(f"{SEED} {rounds[0][0]}")
    settings = {**SETTINGS, "cluster.voters": generator.choice((3, BROKERS))}
    with cluster.Cluster(0, hosts=True, settings=settings) as brokers:
        nemesis = Nemesis(brokers, generator)
        try:
            omissions = run_rounds(nemesis, rounds)
        except Exception:
            print("\n".join(f"# {event}" for event in nemesis.events[-20:]), flush=True)
            (brokers.node(1).directory / "events").write_text("\n".join(nemesis.events) + "\n")
            raise

    # All that could run has passed. The skip reports that this was not everything.
    if not cluster_load.has_librdkafka():
        omissions.append(harness.not_installed("python3-confluent-kafka"))
    if omissions:
        pytest.skip(omissions[0])
