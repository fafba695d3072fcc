# SPDX-License-Identifier: Apache-2.0
"""Tests where settings come from: BUS_SOCKET, changes at run time, and conflicting settings."""

import signal
import struct

import harness
import kafka_wire as wire
import tap
from harness import expect_failure

ALTER_CONFIGS, BROKER = 33, 4
CONFIGURATION = 78  # exit status

CONFLICTS = (
    ("group.min.session.timeout.ms=1h", "group.max.session.timeout.ms"),
    ("log.cleaner.min.compaction.lag.ms=2 log.cleaner.max.compaction.lag.ms=1", "greater than"),
    ("num.partitions=100 partitions.max=99", "num.partitions=100"),
    ("partitions.max=7", "offsets.topic.num.partitions"),
    ("default.replication.factor=2", "needs a cluster"),
    ("min.insync.replicas=2", "needs a cluster"),
    ("message.max.bytes=0", "commit an offset"),
    ("log.remote.storage.enable=true", "no tiered storage"),
)
STATIC_CONFLICTS = (
    ("cluster.listener=a:1 min.insync.replicas=3 default.replication.factor=2", "greater than"),
    ("listeners=SASL_PLAINTEXT://:0 sasl.enabled.mechanisms=plain", "only over TLS"),
)


def state(bus, name, *where):
    rows = bus.json("config", "list", *(where or ["--busd"]))
    return next((row["value"], row["source"]) for row in rows if row["name"] == name)


def socket_variable(bus):
    """The variable overrides the file, and an option overrides the variable."""
    path, conf = bus.directory / "other.sock", bus.directory / "busd.conf"
    conf.write_text(f"socket.path = {bus.directory}/unused.sock\nlisteners =\n")
    env = bus.environment(extra={"BUS_SOCKET": str(path)})
    command = [bus.program("busd"), "--data", bus.data, "--config", conf]
    bus.spawn(command, "busd", env=env).wait_for_line(f"ready in .* socket {path},")
    assert bus.run(bus.program("busctl"), "status", env=env).returncode == 0
    done = bus.run(*command, "--socket", bus.socket, "--check-config", env=env)
    assert f"socket: {bus.socket}\n" in done.stdout, done


def alter_configs(bus, name, value):
    body = struct.pack(">ib", 1, BROKER) + wire.text("") + struct.pack(">i", 1)
    with wire.Client(bus.kafka()[0]) as client:
        response = client.request(
            ALTER_CONFIGS, 0, body + wire.text(name) + wire.text(value) + b"\0"
        )
        assert [response.number(kind) for kind in "iih"] == [0, 1, 0]
        return client.name()


def overrides(bus):
    bus.settings.update({"listeners": "127.0.0.1:0", "log.retention.ms": 5000})
    bus.start()
    bus.busctl("topic", "create", "t")
    assert state(bus, "num.partitions") == ("1", "default")
    assert state(bus, "log.retention.ms") == ("5000", "static")
    client = alter_configs(bus, "log.retention.ms", "7000")
    bus.busd.wait_for_line(r"NOTICE broker settings: log.retention.ms=7000 \(was 5000\): set at")
    bus.busd.wait_for_line(f'broker settings: changed by {client},.*ANONYMOUS.*client id "test"')
    warning = 'WARNING ignoring log.retention.ms=5000: .*"7000".* config unset log.retention.ms'
    bus.busd.signal(signal.SIGHUP)
    bus.busd.wait_for_line(warning)
    assert bus.stop() == 0
    bus.start().wait_for_line(warning)
    assert state(bus, "log.retention.ms") == ("7000", "dynamic")
    assert state(bus, "retention.ms", "-t", "t") == ("7000", "dynamic")
    bus.busctl("config", "unset", "log.retention.ms")
    bus.busd.wait_for_line(r"log.retention.ms=5000 \(was 7000\): unset at run time")
    bus.busctl("config", "set", "-t", "t", "retention.ms=1m", "cleanup.policy=Compact")
    bus.busd.wait_for_line(r"topic t: retention.ms=60000 \(was 5000\): set at run time")
    assert state(bus, "cleanup.policy", "-t", "t") == ("compact", "topic")
    bus.busctl("config", "unset", "-t", "t", "retention.ms")
    assert state(bus, "retention.ms", "-t", "t") == ("5000", "static")


def conflicts(bus):
    for settings, words in CONFLICTS + STATIC_CONFLICTS:
        options = [word for setting in settings.split() for word in ("--set", setting)]
        expect_failure(bus.run(*bus.command(*options)), CONFIGURATION, words)
    bus.start()
    for settings, words in (*CONFLICTS, ("ssl.key.location=/no/such.pem", "busd.conf")):
        expect_failure(bus.busctl("config", "set", *settings.split(), check=False), 1, words)
    bus.busctl("topic", "create", "t", "-c", "min.insync.replicas=2")
    bus.busd.wait_for_line("WARNING topic t rejects records with acks=all")
    # Only a running busd can remove a dynamic setting, so a conflict with one is not fatal.
    bus.busctl("config", "set", "num.partitions=100")
    assert bus.stop() == 0
    bus.start("--set", "partitions.max=99").wait_for_line("WARNING .*num.partitions=100 is greater")
    bus.busctl("config", "unset", "num.partitions")


def batch_size_limits(bus):
    """A topic without a limit takes large records, but keeps no gigabytes ready for them."""
    bus.start()
    bus.busctl("topic", "create", "t", "-c", f"max.message.bytes={2**31 - 1}")
    bus.busctl("produce", "t", stdin="small\n")
    assert sum(path.stat().st_blocks for path in bus.partition_dir("t").iterdir()) * 512 < 80 << 20
    large = "x" * (40 << 20) + "\n"
    bus.busctl("produce", "t", "-X", "acks=1", "-X", "buffer.memory=134217728", stdin=large)
    assert bus.busctl("consume", "-e", "t").stdout == "small\n" + large
    bus.busctl("topic", "create", "closed", "-c", "max.message.bytes=0")
    expect_failure(bus.busctl("produce", "closed", stdin="x\n", check=False), 1, "max.message")


for title, function in (
    ("busd and busctl honour BUS_SOCKET", socket_variable),
    ("a change at run time is logged, shows its source and can be removed", overrides),
    ("conflicting settings are rejected at start-up and at run time", conflicts),
    ("the extremes of max.message.bytes", batch_size_limits),
):
    with harness.Bus() as one_bus:
        tap.run(title, function, one_bus)
tap.done()
