# SPDX-License-Identifier: Apache-2.0
"""Tests where settings come from: BUS_SOCKET, changes at run time, and conflicting settings."""

import signal
import struct

import harness
import kafka_wire as wire
from harness import expect_failure

ALTER_CONFIGS = 33
TOPIC, BROKER, GROUP = 2, 4, 32
CONFIGURATION = 78  # exit status

CONFLICTS = (
    ("group.min.session.timeout.ms=1h", "group.max.session.timeout.ms"),
    ("log.cleaner.min.compaction.lag.ms=2 log.cleaner.max.compaction.lag.ms=1", "greater than"),
    ("num.partitions=100 partitions.max=99", "num.partitions=100"),
    ("partitions.max=7", "offsets.topic.num.partitions"),
    ("default.replication.factor=2", "needs a cluster"),
    ("message.max.bytes=0", "commit an offset"),
    ("data.max.bytes=12", "less than 16 MiB"),
    ("data.max.bytes=16777215", "less than 16 MiB"),
    ("group.consumer.session.timeout.ms=5s", "group.min.session.timeout.ms"),
    ("log.remote.storage.enable=true", "no tiered storage"),
    ("super.users=anna", "matches no client"),
    ("super.users=User:anna,bert", "matches no client"),
    ("super.users=User:*", "matches no client"),
    ("topic.access.read=user:*", "matches no client"),
)
STATIC_CONFLICTS = (
    ("listeners=SASL_PLAINTEXT://:0 sasl.enabled.mechanisms=plain", "only over TLS"),
    ("listeners=127.0.0.1:0 ssl.client.auth=required", "no listener uses TLS"),
)


def state(bus, name, *where):
    rows = bus.json("config", "list", *(where or ["--busd"]))
    return next((row["value"], row["source"]) for row in rows if row["name"] == name)


def test_socket_variable(bus):
    """busd and busctl honour BUS_SOCKET.

    The variable overrides the file, and an option overrides the variable."""
    path, conf = bus.directory / "other.sock", bus.directory / "busd.conf"
    conf.write_text(f"socket.path = {bus.directory}/unused.sock\nlisteners =\n")
    env = bus.environment(extra={"BUS_SOCKET": str(path)})
    command = [bus.program("busd"), "--data", bus.data, "--config", conf]
    bus.spawn(command, "busd", env=env).wait_for_line(f"ready in .* socket {path},")
    assert bus.run(bus.program("busctl"), "status", env=env).returncode == 0
    done = bus.run(*command, "--socket", bus.socket, "--check-config", env=env)
    assert f"socket: {bus.socket}\n" in done.stdout, done


def alter_configs(bus, name, value, kind=BROKER, resource=""):
    body = struct.pack(">ib", 1, kind) + wire.text(resource) + struct.pack(">i", 1)
    with wire.Client(bus.kafka()[0]) as client:
        response = client.request(
            ALTER_CONFIGS, 0, body + wire.text(name) + wire.text(value) + b"\0"
        )
        assert [response.number(kind) for kind in "iih"] == [0, 1, 0]
        return client.name()


def test_overrides(bus):
    """A change at run time is logged, shows its source and can be removed."""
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


def test_creation_is_one_line(bus):
    """A new queue or service logs one line."""
    bus.start()
    bus.busctl("topic", "create", "mail_log", "-c", "retention.ms=1d", "--memory", "4m")
    for _ in range(2):
        bus.busctl("queue", "create", "mail", "-c", "share.delivery.count.limit=3")
    server = bus.spawn([bus.program("busctl"), "--socket", bus.socket, "reply", "mail_status"], "r")
    bus.busd.wait_for_line("service mail_status: created")
    bus.busctl("request", "mail_status", "x")
    server.stop()
    bus.busctl("config", "set", "--group", "mail", "share.delivery.count.limit=4")
    bus.busctl("queue", "delete", "mail")
    assert bus.stop() == 0

    lines = [line for line in bus.busd.err().splitlines() if " mail" in line]
    expected = (
        "INFO queue mail: created by uid",
        "INFO service mail_status: created by uid",
        "share.delivery.count.limit=4",
        "it now has the default settings",
    )
    assert len(lines) == len(expected), lines
    assert all(text in line for text, line in zip(expected, lines)), lines


def test_conflicts(bus):
    """Conflicting settings are rejected at start-up and at run time."""
    for settings, words in CONFLICTS + STATIC_CONFLICTS:
        options = [word for setting in settings.split() for word in ("--set", setting)]
        expect_failure(bus.run(*bus.command(*options)), CONFIGURATION, words)
    bus.start()
    for settings, words in (*CONFLICTS, ("ssl.key.location=/no/such.pem", "busd.conf")):
        expect_failure(bus.busctl("config", "set", *settings.split(), check=False), 1, words)
    bus.busctl("config", "set", "min.insync.replicas=3")
    bus.busctl("topic", "create", "t")
    bus.busd.wait_for_line("WARNING topic t: min.insync.replicas=3 is capped")
    bus.busctl("produce", "-X", "direct=require", "t", stdin="x\n")
    assert bus.busctl("consume", "-G", "g", "-o", "beginning", "-e", "t").stdout == "x\n"
    # Only a running busd can remove a dynamic setting, so a conflict with one is not fatal.
    bus.busctl("config", "set", "num.partitions=100")
    assert bus.stop() == 0
    bus.start("--set", "partitions.max=99").wait_for_line("WARNING .*num.partitions=100 is greater")
    bus.busctl("config", "unset", "num.partitions")


def test_batch_size_limits(bus):
    """max.message.bytes works at both of its extremes.

    A topic without a limit takes large records, but keeps no gigabytes ready for them."""
    bus.start()
    bus.busctl("topic", "create", "t", "-c", f"max.message.bytes={2**31 - 1}")
    bus.busctl("produce", "t", stdin="small\n")
    assert sum(path.stat().st_blocks for path in bus.partition_dir("t").iterdir()) * 512 < 80 << 20
    large = "x" * (40 << 20) + "\n"
    bus.busctl("produce", "t", "-X", "acks=1", "-X", "buffer.memory=134217728", stdin=large)
    assert bus.busctl("consume", "-e", "t").stdout == "small\n" + large
    bus.busctl("topic", "create", "closed", "-c", "max.message.bytes=0")
    expect_failure(bus.busctl("produce", "closed", stdin="x\n", check=False), 1, "max.message")


def test_stored_forms(bus):
    """A value is accepted only if it survives a restart."""
    bus.start()
    bus.busctl("topic", "create", "t", "-c", "min.cleanable.dirty.ratio=0x1p-1074")
    for value in ("user:\n,", "user:anna\r,"):
        for command in (
            ("topic", "create", "u", "-c", f"access.read={value}"),
            ("config", "set", "-t", "t", f"access.read={value}"),
            ("config", "set", "--broker", 1, f"topic.access.read={value}"),
        ):
            expect_failure(bus.busctl(*command, check=False), 1, "cannot be read back")
    padded = "leader.replication.throttled.replicas=" + "0:1," * 1000
    expect_failure(bus.busctl("config", "set", "-t", "t", padded, check=False), 1, "more replicas")
    assert bus.stop() == 0
    bus.start()
    assert state(bus, "min.cleanable.dirty.ratio", "-t", "t") == ("5e-324", "topic")


def test_suffixes(bus):
    """M is no duration anywhere, and the metadata log gets numbers that any version can read."""
    bus.start()
    bus.busctl("topic", "create", "t", "-c", "retention.bytes=1.5g")
    for number, (command, name) in enumerate(
        (
            (("topic", "create", "u", "-c"), "retention.ms"),
            (("topic", "alter", "t", "-c"), "retention.ms"),
            (("config", "set"), "log.retention.ms"),
            (("config", "set", "--broker", 1), "log.cleaner.backoff.ms"),
            (("config", "set", "--group", "g"), "consumer.session.timeout.ms"),
        )
    ):
        expect_failure(bus.busctl(*command, f"{name}=1M", check=False), 1, "minutes, not months")
        bus.busctl(*command, f"{name}=1.{number} min")
        assert f"{name}={60000 + 6000 * number}" in bus.json("cluster", "log")[-1]["text"]

    assert "retention.bytes=1610612736" in bus.busctl("cluster", "log").stdout
    assert state(bus, "retention.ms", "-t", "t") == ("66000", "topic")


def edit_metadata(bus, *replacements):
    """Replaces strings in the text backup of the metadata, and starts busd from that."""
    path = bus.data / "meta/backup"
    pairs = [[wire.text(string).hex() for string in pair] for pair in replacements]
    harness.until(path.exists, "the first backup")
    harness.until(lambda: all(old in path.read_text() for old, _ in pairs), "the backup")
    assert bus.stop() == 0
    text = path.read_text().rpartition("end ")[0]
    for old, new in pairs:
        text = text.replace(old, new)
    path.write_text(f"{text}end {wire.crc32c(text.encode()):08x}\n")
    (bus.data / "meta/data.mdb").unlink()
    bus.start()


def test_set_aside(bus):
    """A stored value that cannot be used is set aside, and fails closed."""
    bus.start()
    bus.busctl("topic", "create", "t", "-c", "access.read=user:anna", "-c", "retention.ms=77777")
    bus.busctl("acl", "add", "-x", "bert", "-t", "u", "-o", "read", "--deny")
    edit_metadata(bus, ("user:anna", "*,user:\n"), ("77777", "long"), ("User:bert", "user:bert"))
    bus.busctl("config", "set", "-t", "t", "segment.ms=1h")
    assert bus.stop() == 0
    bus.start()
    assert state(bus, "access.read", "-t", "t") == ("self", "topic")
    assert state(bus, "retention.ms", "-t", "t") == ("-1", "topic")
    bus.wait_problem("config_unusable")
    report = bus.busctl("health", check=False).stdout
    assert "config set --topic t access.read=VALUE" in report, report
    assert "Deny user:bert" in report, report
    bus.busctl("config", "set", "--topic", "t", "access.read=*", "retention.ms=1h")
    bus.busctl("acl", "remove", "--open", "user:bert", "-t", "u", "--deny", "--yes")
    bus.wait_problem("config_unusable", present=False, text="stored settings")
    bus.wait_problem("config_unusable", present=False, text="ACLs that match no")


def test_default_storage_type(bus):
    """A new default storage.type applies only to new topics."""
    bus.start()
    bus.busctl("topic", "create", "old")
    bus.busctl("produce", "old", stdin="kept\n")
    bus.busctl("config", "set", "log.storage.type=memory")
    bus.busctl("topic", "create", "new")
    assert bus.stop() == 0
    bus.start()
    assert bus.busctl("consume", "-e", "old").stdout == "kept\n"
    assert state(bus, "storage.type", "-t", "old")[0] == "disk"
    bus.busctl("config", "unset", "log.storage.type")
    assert state(bus, "storage.type", "-t", "new")[0] == "memory"


def test_replacement(bus):
    """AlterConfigs keeps the protections that it does not name."""
    bus.settings["listeners"] = "127.0.0.1:0"
    bus.start()
    bus.busctl("queue", "create", "q")
    bus.busctl("config", "set", "-t", "q", "access.read=self")
    bus.busctl("config", "set", "super.users=User:ANONYMOUS", "delete.topic.enable=false")
    bus.busctl("config", "set", "allow.everyone.if.no.acl.found=false", "quota.producer.default=1m")
    letters = state(bus, "errors.deadletterqueue.topic.name", "-g", "q")[0]
    for kind, resource, name, where in (
        (TOPIC, "q", "segment.ms", ("-t", "q")),
        (TOPIC, letters, "segment.ms", ("-t", letters)),
        (GROUP, "q", "share.retry.backoff.ms", ("-g", "q")),
        (BROKER, "", "log.roll.ms", ("--busd",)),
        (BROKER, "1", "log.roll.ms", ("--busd",)),
    ):
        before = bus.json("config", "list", *where)
        alter_configs(bus, name, f"5000{len(resource)}", kind, resource)
        after = bus.json("config", "list", *where)
        assert [row["name"] for row in after if row not in before] == [name], (resource, after)


def test_acls_without_effect(bus):
    """An ACL that can match no request is rejected."""
    bus.start()
    for arguments, words in (
        ("user:anna -t t -o all", "matches no client"),
        ("Group:staff -t t -o all", "matches no client"),
        ("site* -t t -o all", "matches no client"),
        ("0 -t t -o all", "write User:root"),
        ("anna -t a,b -o all", "matches no topic"),
        ("anna -C -o read", "denies nothing"),
        ("anna -t t -o all -H 0.0.0.0", "no client has"),
        ("anna -t t -o all -H ::ffff:192.0.2.1", "no client has"),
    ):
        done = bus.busctl("acl", "add", "-x", "--deny", *arguments.split(), check=False)
        expect_failure(done, 1, words)
