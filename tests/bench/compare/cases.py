# SPDX-License-Identifier: Apache-2.0
"""The cases of the comparison: what run.py measures, and the rows that report.py makes of it."""

import dataclasses

# Where a server keeps the records. run.py turns each into the settings of each server.
MEMORY = "memory"
WRITTEN = "written"  # to a file, which is flushed later
FLUSHED = "flushed"  # before the acknowledgement

# The rights of the clients of shmbus.
TRUSTED = "trusted"  # they run as the user of busd
DEFINED = "defined"  # separate users, whose definitions have no role `direct`
NO_DIRECT = "no direct access"

BASELINE = "bare fdatasync"
PRODUCTION = "shmbus, production"
VIA_BUSD, MEMORY_VIA_BUSD = "shmbus via busd", "shmbus via busd, memory"

# The workloads whose producer follows a schedule, and whose consumers can fall behind.
SCHEDULED = ("latency", "delay", "busy", "64k", "4m")

# The subjects that also have rows with the CPU time of the servers.
WITH_SERVER_CPU = ("cluster", "kafka")


@dataclasses.dataclass(frozen=True)
class Column:
    name: str
    system: str  # as the clients name it
    storage: str
    rights: str = TRUSTED
    topic_bytes: int = 0  # of each topic of the device; 0: sized for its rate


@dataclasses.dataclass(frozen=True)
class Case:
    subject: str
    language: str  # client.c measures C, commands.py the shell, and Python the others
    workload: str  # see those files, pubsub.py and device.py
    number: int
    columns: tuple  # the first is shmbus with its default settings
    rate: str = ""  # the label of the row with the rate, if there is one
    times: str = ""  # the label of the row with the p50 and the p99, if there is one
    sender_host: int = 0  # in a cluster, where host 0 leads the topic; also that of a caller
    receiver_host: int = 0  # of a subscriber, a worker or a server
    value_bytes: int = 100
    has_many_users: bool = False  # in production, each caller has its own user

    @property
    def name(self):
        """The key of the case in the data file."""
        return f"{self.subject}: {self.language}, {self.rate or self.times}"


def shmbus_columns(storage):
    return (
        Column("shmbus", "shmbus", storage),
        Column(PRODUCTION, "shmbus", storage, DEFINED),
        Column(VIA_BUSD, "shmbus", storage, NO_DIRECT),
    )


def streams(storage):
    """In production, a topic on disk is written via busd, so that column has a memory topic."""
    return (
        Column("shmbus", "shmbus", storage),
        Column("shmbus, memory", "shmbus", MEMORY),
        Column(PRODUCTION, "shmbus", MEMORY, DEFINED),
        Column(VIA_BUSD, "shmbus", storage, NO_DIRECT),
        Column(MEMORY_VIA_BUSD, "shmbus", MEMORY, NO_DIRECT),
        Column("ZeroMQ", "zeromq", MEMORY),
        Column("Redis", "redis", WRITTEN),
        Column("NATS", "nats", WRITTEN),
    )


def stores(storage):
    return (
        *shmbus_columns(storage),
        Column("Redis", "redis", storage),
        Column("NATS", "nats", storage),
    )


def without_nats(columns):
    """Debian 12 has no Python client for NATS. And since NATS flushes each record of a pipeline by
    itself, a long one would take many seconds, and give the same rate as a short one."""
    return tuple(column for column in columns if column.system != "nats")


# The producer of `latency` waits for no acknowledgement, so the default topic flushes only once a
# second, as Redis does. That of `stream` does wait, so its topic needs flush.on.ack=false.
LATENCY, STREAM = streams(FLUSHED), streams(WRITTEN)
DEVICE = (
    *shmbus_columns(MEMORY),
    Column("shmbus, 4 MiB each", "shmbus", MEMORY, topic_bytes=4 << 20),
    Column("ZeroMQ", "zeromq", MEMORY),
    Column("Redis", "redis", MEMORY),
    Column("iceoryx", "iceoryx", MEMORY),
)
BUSY = tuple(column for column in LATENCY if column.name in ("shmbus", VIA_BUSD, "ZeroMQ"))
LOSSLESS = (
    *shmbus_columns(MEMORY),
    Column("ZeroMQ", "zeromq", MEMORY),
    Column("iceoryx", "iceoryx", MEMORY),
)
FRAMES = (*shmbus_columns(MEMORY), Column("iceoryx", "iceoryx", MEMORY))
DURABLE, FILE = stores(FLUSHED), Column(BASELINE, "file", FLUSHED)
SENDERS = (Column("shmbus", "shmbus", FLUSHED), Column("RQ", "rq", FLUSHED))
WORKERS = (
    Column("shmbus", "shmbus", FLUSHED),
    Column("RQ", "rq", WRITTEN),
    Column("RQ, no fork", "rq-simple", WRITTEN),
    Column("Redis Streams", "redis", WRITTEN),
)
LINES = (Column("shmbus", "node", FLUSHED),)
CALLS = (
    *shmbus_columns(MEMORY),
    Column("ZeroMQ", "zeromq", MEMORY),
    Column("Redis", "redis", MEMORY),
    Column("NATS", "nats", MEMORY),
    Column("D-Bus", "dbus", MEMORY),
)
PYTHON_CALLS = tuple(column for column in CALLS if column.system in ("shmbus", "zeromq", "redis"))
USERS_CALLS = tuple(column for column in CALLS if column.name not in ("shmbus", VIA_BUSD))
NOT_REPLICATED = "shmbus, not replicated"
CLUSTER_WRITES = (
    Column("shmbus", "shmbus", FLUSHED),
    Column("NATS", "nats", WRITTEN),
    Column("NATS, with a flush", "nats", FLUSHED),
)
CLUSTER_CALLS = (
    Column("shmbus", "shmbus", MEMORY),
    Column(NOT_REPLICATED, "shmbus-unreplicated", MEMORY),
    Column("NATS", "nats", MEMORY),
)
CLUSTER_PUBSUB = (Column(NOT_REPLICATED, "shmbus", MEMORY), Column("NATS", "nats", MEMORY))
KAFKA = (
    Column("plain", "kafka", FLUSHED),
    Column("zstd", "kafka-zstd", FLUSHED),
    Column("TLS", "kafka-tls", FLUSHED),
)
TABLES = (Column("shmbus", "shmbus", FLUSHED), *stores(WRITTEN)[-2:])
PUBSUB = (*shmbus_columns(MEMORY)[:2], Column("ZeroMQ", "zeromq", MEMORY))
PUTS = (Column("shmbus", "shmbus", FLUSHED), Column("Redis", "redis", FLUSHED))
CONSUMERS = (Column("shmbus", "shmbus", FLUSHED), Column("kcat", "kcat", FLUSHED))
PRODUCERS = (Column("shmbus", "shmbus", FLUSHED), Column("shmbus, plain lines", "lines", FLUSHED))

SIZES = {"100 B": 100, "64 KiB": 64 << 10, "4 MiB": 4 << 20}


def at_each_size(subject, language, workload, number, columns, rate="", times=""):
    """Returns a case for each size, which is appended to its label."""
    return tuple(
        Case(
            subject,
            language,
            workload,
            number,
            columns,
            rate and f"{rate}, {size}",
            times and f"{times}, {size}",
            value_bytes=value_bytes,
        )
        for size, value_bytes in SIZES.items()
    )


def in_cluster(workload, number, columns, **fields):
    return Case("cluster", "C", workload, number, columns, **fields)


CASES = (
    Case("device", "C", "device", 1, DEVICE, times="delay"),
    Case("streams", "C", "stream", 1000, STREAM, rate="highest rate"),
    Case("streams", "Python", "stream", 1000, without_nats(STREAM), rate="highest rate"),
    Case("streams", "C", "latency", 1000, LATENCY, times="delay at 1,000/s"),
    Case("streams", "C", "latency", 20_000, LATENCY, times="delay at 20,000/s"),
    Case("streams", "C", "latency", 200_000, LATENCY, times="delay at 200,000/s"),
    Case("streams", "Python", "latency", 1000, without_nats(LATENCY), times="delay at 1,000/s"),
    Case("streams", "C", "spin", 1, LATENCY[:1], times="round trip, spinning"),
    *at_each_size("pubsub", "Python", "publish", 0, PUBSUB, rate="highest rate"),
    *at_each_size("pubsub", "asyncio", "publish-async", 0, PUBSUB, rate="highest rate"),
    *at_each_size("pubsub", "Python", "publish", 1000, PUBSUB, times="delay"),
    *at_each_size("pubsub", "asyncio", "publish-async", 1000, PUBSUB, times="delay"),
    Case("lossless", "C", "lossless", 1000, LOSSLESS, rate="highest rate"),
    Case("busy", "C", "busy", 20_000, BUSY, times="delay at 20,000/s"),
    Case("frames", "C", "64k", 1, FRAMES, times="64 KiB, one subscriber"),
    Case("frames", "C", "64k", 8, FRAMES, times="64 KiB, 8 subscribers"),
    Case("frames", "C", "4m", 1, FRAMES, times="4 MiB, one subscriber"),
    Case("frames", "C", "4m", 8, FRAMES, times="4 MiB, 8 subscribers"),
    Case("writes", "C", "write", 10_000, (*without_nats(DURABLE), FILE), rate="10,000 at a time"),
    Case("writes", "C", "write", 100, (*DURABLE, FILE), rate="100 at a time"),
    Case("writes", "C", "write", 1, (*DURABLE, FILE), rate="one at a time", times="one write"),
    *at_each_size("writes", "C", "threads", 8, without_nats(DURABLE), rate="8 threads"),
    *at_each_size("writes", "Python", "write", 1, without_nats(DURABLE), times="one write"),
    Case("writes", "C", "write", 1, stores(WRITTEN), times="one write, no flush"),
    Case("jobs", "Python", "enqueue", 1, SENDERS, rate="one sender", times="sending a job"),
    Case("jobs", "Python", "work", 1, WORKERS, rate="one worker"),
    Case("jobs", "Node.js", "work", 16, LINES, rate="one worker, 16 at once"),
    Case("calls", "C", "call", 1, CALLS, rate="one caller", times="a call, one caller"),
    Case("calls", "C", "call", 16, CALLS, rate="16 callers", times="a call, 16 callers"),
    Case("calls", "C", "call", 64, CALLS, rate="64 callers", times="a call, 64 callers"),
    Case(
        "calls", "C", "call", 16, USERS_CALLS, "16 users", "a call, 16 users", has_many_users=True
    ),
    Case("calls", "C", "paced", 1000, CALLS, times="a call each millisecond"),
    Case("calls", "Python", "call", 1, PYTHON_CALLS, "one caller", "a call, one caller"),
    Case("calls", "Python", "call", 16, PYTHON_CALLS, "16 callers", "a call, 16 callers"),
    Case("calls", "Python", "call", 64, PYTHON_CALLS, "64 callers", "a call, 64 callers"),
    in_cluster("write", 1, CLUSTER_WRITES, times="a write from the leader's host"),
    in_cluster("write", 1, CLUSTER_WRITES, times="a write from another host", sender_host=1),
    in_cluster("write", 1000, CLUSTER_WRITES, rate="1,000 writes at a time"),
    in_cluster("call", 1, CLUSTER_CALLS, times="a call from the server's host"),
    in_cluster("call", 1, CLUSTER_CALLS, times="a call from another host", sender_host=1),
    in_cluster("delay", 1000, CLUSTER_PUBSUB, times="publishing, delay", receiver_host=1),
    in_cluster(
        "flood", 10, CLUSTER_PUBSUB, rate="publishing 64 KiB", receiver_host=1, value_bytes=64 << 10
    ),
    in_cluster("work", 20_000, CLUSTER_WRITES[:2], rate="jobs on another host", receiver_host=1),
    Case("kafka", "C", "write", 10_000, KAFKA, rate="producer, 100 B"),
    Case("kafka", "C", "write", 10_000, KAFKA, rate="producer, 1 KiB", value_bytes=1024),
    Case("kafka", "C", "read", 1_000_000, KAFKA, rate="consumer, 100 B"),
    Case("kafka", "C", "read", 100_000, KAFKA, rate="consumer, 1 KiB", value_bytes=1024),
    Case("tables", "C", "get", 1000, TABLES, times="get"),
    Case("tables", "Python", "get", 1000, without_nats(TABLES), times="get"),
    Case("tables", "C", "open", 100_000, TABLES, times="opening 100,000 keys"),
    *at_each_size("tables", "Python", "put", 1, PUTS, times="put"),
    *at_each_size("commands", "shell", "consume", 1, CONSUMERS, rate="`consume -J`"),
    *at_each_size("commands", "shell", "produce", 1, PRODUCERS, rate="`produce -J`"),
)

SUBJECTS = {
    "device": "A device",
    "streams": "Streams",
    "pubsub": "Publish and subscribe in Python",
    "lossless": "A stream without loss",
    "busy": "A producer that never sleeps",
    "frames": "Frames",
    "writes": "Durable writes",
    "jobs": "Jobs",
    "calls": "Calls",
    "cluster": "A cluster",
    "kafka": "Kafka clients",
    "tables": "Tables",
    "commands": "Commands",
}

# `--only main` measures these: the rows of README.md, large frames, and the stream without loss.
MAIN_CASES = (
    "device: C, delay",
    "streams: C, highest rate",
    "streams: C, delay at 1,000/s",
    "lossless: C, highest rate",
    "frames: C, 4 MiB, one subscriber",
    "frames: C, 4 MiB, 8 subscribers",
    "writes: C, one at a time",
    "calls: C, one caller",
    "calls: C, 16 callers",
    "calls: C, a call each millisecond",
)
assert set(MAIN_CASES) <= {case.name for case in CASES}
