# SPDX-License-Identifier: Apache-2.0
"""Tests `busctl apply`. tests/system/network/roles.py and tests/bindings/production.py test the
rights under several users, and tests/packages/production.sh the system service."""

import fcntl
import itertools
import json
import os

import cluster
import harness
import pytest
from harness import expect_failure

BUSCTL = harness.BUILD / "tools/busctl/busctl"
LISTS = "access.direct", "access.write", "access.read"
ALL_KINDS = """
# Comments may follow anything.
[topic readings]   ; like this
partitions = 2
  retention.ms = 1w# or this
cleanup.policy = Delete
min.cleanable.dirty.ratio = .250
flush.on.ack = TRUE
writers = user:1
readers = user:3, group:2 ,user:3

[table robots]
ttl = 1h
writers = user:1
readers = user:2

[queue mail]
max.message.bytes = 2M
share.delivery.count.limit = 20
writers = user:1
workers = user:2

[service door]
memory.bytes = 8m
callers = *
servers = user:2
direct = user:3

[topic a-name-without-keys-that-is-longer-than-the-limit-of-other-parsers]
"""
READINGS = "[topic readings]\nwriters = user:1\nreaders = user:3, group:2"  # only its roles


def write(bus, text, name="bus.conf"):
    path = bus.directory / name
    path.write_bytes(text.encode())
    return path


def apply(bus, text, *options):
    return bus.busctl("apply", *options, write(bus, text), check=False)


def changes(bus, text, *options):
    """Applies a valid file, and returns the lines that it prints. A dry run must print the same
    and change nothing, and a second run must print nothing."""
    dry, done = apply(bus, text, "--dry-run", *options), apply(bus, text, *options)
    assert (done.returncode, done.stderr) == (0, ""), done
    assert (dry.returncode, dry.stdout) == (0, done.stdout), dry

    again = apply(bus, text)
    assert (again.returncode, again.stdout, again.stderr) == (0, "", ""), again
    return done.stdout.splitlines()


def settings(bus, name, option="-t"):
    return {each["name"]: each["value"] for each in bus.json("config", "list", option, name)}


def lists(bus, topic):
    return [settings(bus, topic)[name] for name in LISTS]


def topics(bus):
    return [each["topic"] for each in bus.json("topic", "list")]


def test_creation(bus):
    """Each kind is created with its settings, and with the lists that follow from its roles."""
    bus.start()
    assert changes(bus, ALL_KINDS) == [
        "topic readings: created",
        "table robots: created",
        "queue mail: created",
        "topic door.replies: created",
        "service door: created",
        "topic a-name-without-keys-that-is-longer-than-the-limit-of-other-parsers: created",
    ]

    assert lists(bus, "readings") == ["self", "self,user:1", "group:2,self,user:3"]
    assert lists(bus, "robots") == ["self", "self,user:1", "self,user:1,user:2"]
    assert lists(bus, "mail") == ["self", "self,user:1,user:2", "self,user:2"]
    assert lists(bus, "door") == ["self,user:3", "*,self,user:2", "self,user:2"]
    assert lists(bus, "door.replies") == ["self,user:3", "self,user:2", "*,self,user:2"]
    assert lists(bus, topics(bus)[0]) == ["self,group:shmbus-direct", "*", "*"]

    assert len(bus.partitions("readings")) == 2
    assert settings(bus, "robots")["retention.ms"] == "3600000"
    assert settings(bus, "mail.dead")["max.message.bytes"] == "2097152"
    assert settings(bus, "door.replies")["segment.bytes"] == "2097152"

    bus.expect_restart()
    assert changes(bus, ALL_KINDS) == []
    bus.busctl("health")


def test_same_as_programs(bus):
    """A service and the table of locks get the settings that a program would give them."""
    bus.settings["log.flush.on.ack"] = "false"
    bus.start()
    server = bus.spawn([BUSCTL, "--socket", bus.socket, "reply", "made"], "server")
    server.wait_for_line("serving")
    changes(bus, "[service defined]\nservers = *\n[table locks]")

    for suffix in "", ".replies":
        made, defined = settings(bus, f"made{suffix}"), settings(bus, f"defined{suffix}")
        differing = {name for name in made if made[name] != defined[name]}
        assert differing <= {*LISTS, "retention.queues"}, differing
    assert settings(bus, "locks")["flush.on.ack"] == "true"


def test_correction(bus):
    """What was changed or deleted by hand is corrected, and a removed key changes nothing."""
    bus.start()
    changes(bus, ALL_KINDS)
    bus.busctl("topic", "alter", "readings", "-c", "access.read=*", "-c", "retention.ms=1d")
    bus.busctl("topic", "alter", "readings", "-c", "flush.on.ack")
    bus.busctl("table", "alter", "robots", "--ttl", "1m")
    bus.busctl("config", "set", "-g", "mail", "share.delivery.count.limit=3")
    bus.busctl("topic", "alter", "mail.dead", "-c", "max.message.bytes=1000")
    bus.busctl("topic", "alter", "door", "--memory", "4m")
    bus.busctl("group", "delete", "--yes", "door")

    assert changes(bus, ALL_KINDS) == [
        "topic readings: access.read set to group:2,self,user:3 (was *)",
        "topic readings: retention.ms set to 604800000 (was 86400000)",
        "topic readings: flush.on.ack set to true (was inherited)",
        "table robots: ttl set to 1h",
        "topic mail.dead: max.message.bytes set to 2097152 (was 1000)",
        "queue mail: share.delivery.count.limit set to 20 (was 3)",
        "service door: memory.bytes set to 8m",
        "service door: group created",
    ]

    before = settings(bus, "readings"), topics(bus)
    assert changes(bus, READINGS) == []
    assert (settings(bus, "readings"), topics(bus)) == before

    done = apply(bus, "[topic readings]\nwriters = user:1", "--json")
    result = "access.read set to self (was group:2,self,user:3)"
    assert json.loads(done.stdout) == {"topic": "readings", "result": result}


CLOSED = ["self"] * 3


@pytest.mark.parametrize(
    "section, roles",
    [
        ("[topic t]", "readers = user:1"),
        ("[topic t]", "readers = *\nwriters = group:2\ndirect = user:3"),
        ("[table t]", "readers = user:1\nwriters = user:2"),
        ("[queue t]", "workers = user:1\nwriters = user:2"),
    ],
)
def test_last_roles_are_revoked(bus, section, roles):
    """Deleting all roles of a section closes its topic, also after a restart: {section}"""
    bus.start()
    changes(bus, f"{section}\n{roles}")
    bus.expect_restart()
    assert any("access.read set to self (was " in line for line in changes(bus, section))
    assert lists(bus, "t") == CLOSED


def test_service_without_roles(bus):
    """A service without any role is an error, and its former users lose their rights."""
    bus.start()
    changes(bus, "[service s]\nservers = user:1\ncallers = user:2, user:3")
    expect_failure(apply(bus, "[service s]\n[service new]"), 1, "must name its servers")
    assert lists(bus, "s") == lists(bus, "s.replies") == CLOSED and "new" not in topics(bus)


def test_rights_by_hand(bus):
    """A section without roles leaves the lists that a command has set, whatever their form is."""

    def set_by_hand(*values):
        bus.busctl("topic", "alter", "t", *(f"-c{n}={v}" for n, v in zip(LISTS, values) if v))

    bus.start()
    changes(bus, "[topic t]")
    by_hand = ["self", "self", "self,user:1"]
    set_by_hand(*by_hand)
    assert changes(bus, "[topic t]") == [] and lists(bus, "t") == by_hand

    # A role takes over an equal list, as it does one that an older release has written.
    assert changes(bus, "[topic t]\nreaders = user:1") == []
    assert changes(bus, "[topic t]") == ["topic t: access.read set to self (was self,user:1)"]

    changes(bus, "[topic t]\nreaders = user:1\nwriters = user:2")
    set_by_hand(None, None, "self,user:1")
    assert changes(bus, "[topic t]") == ["topic t: access.write set to self (was self,user:2)"]
    assert lists(bus, "t") == by_hand


def test_deleted_reply_topic(bus):
    """A service gets its reply topic back, but a queue does not become a service."""
    bus.start()
    changes(bus, ALL_KINDS)
    bus.busctl("topic", "delete", "--yes", "door.replies")
    assert changes(bus, ALL_KINDS) == ["topic door.replies: created"]
    assert lists(bus, "door.replies") == ["self,user:3", "self,user:2", "*,self,user:2"]
    expect_failure(apply(bus, "[service mail]\nservers = *"), 1, "exists as a queue")


def test_queue_on_a_topic(bus):
    """With --force, a plain topic becomes a queue, whose workers get its records."""
    bus.start()
    bus.busctl("topic", "create", "mail")
    bus.busctl("produce", "mail", stdin="first\n")

    completed = ["queue mail: completed with its group and dead-letter topic"]
    expect_failure(apply(bus, "[queue mail]"), 1, "1 records would become jobs", "--force")
    assert changes(bus, "[queue mail]", "--force") == completed
    bus.busctl("topic", "delete", "--yes", "mail.dead")
    assert changes(bus, "[queue mail]") == completed
    assert bus.busctl("work", "-c", "1", "mail", "--", "cat").stdout.strip() == "first"


def test_deleted_group(bus):
    """A queue whose group was deleted does not run its jobs again, but gets its rights."""
    bus.start()
    changes(bus, "[queue pay]")
    bus.busctl("produce", "pay", stdin="old\n")
    bus.busctl("work", "-c", "1", "pay", "--", "true")
    bus.busctl("group", "delete", "--yes", "pay")

    for option in "--dry-run", "--boot", "--reload":
        expect_failure(apply(bus, "[queue pay]\nworkers = user:1", option), 1, "apply --force")
    assert bus.json("queue", "list") == [] and lists(bus, "pay")[2] == "self,user:1"

    changes(bus, "[queue pay]\nshare.auto.offset.reset = latest")
    bus.busctl("produce", "pay", stdin="new\n")
    assert bus.busctl("work", "-c", "1", "pay", "--", "cat").stdout.strip() == "new"


def test_queue_on_another_topic(bus):
    """A queue never creates or changes the topic that it names."""
    bus.start()
    queue = "[queue mail]\ntopic = orders\nworkers = user:root\n"
    for options in ["--dry-run"], []:
        expect_failure(apply(bus, queue, *options), 1, "topic orders does not exist")
    assert topics(bus) == []

    assert changes(bus, f"{queue}[topic orders]") == [
        "topic orders: created",
        "queue mail: created",
    ]
    assert settings(bus, "orders")["retention.queues"] == "mail"
    assert settings(bus, "mail.dead")["access.parent"] == "orders"
    assert apply(bus, f"{queue}[topic orders]\nmax.message.bytes = 2m").returncode == 0
    assert settings(bus, "mail.dead")["max.message.bytes"] == "2097152"

    bus.busctl("produce", "orders", stdin="old\n")
    changes(bus, "[table robots]")
    for text, message in (
        ("[queue new]\ntopic = orders", "apply --force"),
        ("[queue new]\ntopic = robots", "which is compacted"),
        ("[queue new]\ntopic = orders\nretention.ms = 1", "in the section of orders"),
        (f"{queue}[group mail]\nmembers = user:1", "also defined"),
    ):
        expect_failure(apply(bus, text), 1, message)
    assert [each["queue"] for each in bus.json("queue", "list")] == ["mail"]


def test_queue_on_a_memory_topic(bus):
    """A queue can read a topic that is defined in memory, whether that exists already or not."""
    bus.start()
    frames = "[topic frames]\nmemory.bytes = 1m\n"
    first = changes(bus, f"{frames}[queue model]\ntopic = frames")
    assert first == ["topic frames: created", "queue model: created"]
    assert changes(bus, f"{frames}[queue second]\ntopic = frames") == ["queue second: created"]


DRY_RUNS = {  # an earlier command, the definitions, and the exit status
    "a compacted topic": ("", "[topic t]\ncleanup.policy = Compact\n[queue q]\ntopic = t", 1),
    "a compacting broker": ("config set log.cleanup.policy=compact", "[queue q]", 1),
    "undeclared memory": ("topic create q --memory 1m", "[queue q]", 1),
    "declared memory": ("topic create q --memory 1m", "[queue q]\nmemory.bytes = 1m", 0),
    "a plain topic q.dead": ("topic create q.dead", "[queue q]", 1),
    "colliding names": ("", "[topic a.b]\n[topic a_b]", 1),
    "colliding dead letters": ("", "[topic t]\n[topic q_dead]\n[queue q]\ntopic = t", 1),
    "a group's similar name": ("", "[topic a.b]\n[group a_b]\nmembers = user:1", 0),
}


@pytest.mark.parametrize("case", DRY_RUNS)
def test_dry_run_predicts(bus, case):
    """A dry run ends like `apply` with {case}."""
    command, text, status = DRY_RUNS[case]
    bus.start()
    if command:
        bus.busctl(*command.split())
    dry, done = apply(bus, text, "--dry-run"), apply(bus, text)
    assert dry.returncode == done.returncode == status, (dry, done)


def test_members(bus):
    """The members of a group replace the ACLs that allow something on exactly its name."""
    bus.start()
    bus.busctl("acl", "add", "anna", "-g", "g", "-g", "g*", "-o", "all", "--keep-defaults")
    bus.busctl("acl", "add", "eve", "--deny", "-g", "g", "-o", "read", "--keep-defaults")

    def principals():
        return {(each["name"], each["principal"]) for each in bus.json("acl", "list")}

    kept = {each for each in principals() if each[0] != "g"} | {("g", "User:eve")}
    text = '[group g]\nmembers = user:"CN=a,O=b"\n[lock g]\nholders = user:0\n[topic g]'
    assert len(changes(bus, text)) == 3
    assert principals() == kept | {("g", "User:CN=a,O=b"), ("lock.g", "User:root")}


def members(bus, group):
    return {each["principal"] for each in bus.json("acl", "list") if each["name"] == group}


def test_refused_queue_only_revokes(bus):
    """A new worker would create the queue itself, and run the old records."""
    bus.start()
    queue = "[queue mail]\ntopic = orders\nworkers = user:root, user:61001"
    changes(bus, "[topic orders]\nreaders = user:1, user:2")
    bus.busctl("produce", "orders", stdin="old\n")

    # The group is closed before the section of the topic admits the worker.
    done = apply(bus, f"[topic orders]\nreaders = user:1, user:2, user:61001\n{queue}")
    expect_failure(done, 1, "apply --force")
    assert done.stdout.startswith("queue mail: workers") and members(bus, "mail") == {"User:root"}

    expect_failure(apply(bus, f"{queue}\ntypo = 1", "--force"), 1, "typo")
    assert members(bus, "mail") == {"User:root"}
    assert apply(bus, f"{queue}\nshare.auto.offset.reset = latest").returncode == 0
    assert members(bus, "mail") == {"User:root", "User:61001"}

    own = "[queue orders]\nworkers = user:2, user:3"
    expect_failure(apply(bus, own), 1, "apply --force")
    assert lists(bus, "orders") == ["self", "self", "self,user:2"]
    changes(bus, own, "--force")
    assert lists(bus, "orders")[2] == "self,user:2,user:3"


def test_private_topic_without_roles(bus):
    """A section that names no roles does not open the replies to a caller."""
    bus.start()
    service = "[service auth]\nservers = user:1\ncallers = user:2, user:3"
    done = apply(bus, f"[topic auth.replies.2]\nmemory.bytes = 8m\n{service}")
    expect_failure(done, 1, "bus.conf:1: a private reply topic")
    assert lists(bus, "auth.replies.2") == ["self", "self,user:1", "self,user:2"]


def test_omitted_members(bus):
    """A user loses its group if the role is removed, or the key `topic` is misspelled."""
    bus.start()
    changes(bus, "[topic t]\n[queue open]\ntopic = t")
    expect_failure(apply(bus, "[queue new]\ntopik = t\nworkers = user:1"), 1, "topik")
    assert bus.json("acl", "list") == []

    queue = "[queue q]\ntopic = t"
    for name, before, after, code in (
        ("q", f"{queue}\nworkers", queue, 0),
        ("q", f"{queue}\nworkers", "[queue q]\ntopik = t\nworkers = user:61002", 1),
        ("g", "[group g]\nmembers", "[group g]", 1),
    ):
        changes(bus, f"{before} = user:61001")
        assert apply(bus, after).returncode == code
        assert members(bus, name) == {"User:root"}, after


def test_name_of_a_share_group(bus):
    """A share group with the name of a group or lock is reported, and its users lose it."""
    bus.start()
    for group, text in ("g", "[group g]\nmembers"), ("lock.l", "[lock l]\nholders"):
        bus.busctl("queue", "create", group, "--topic", "t")
        for options in ["--dry-run"], []:
            done = apply(bus, f"{text} = user:61001", *options)
            expect_failure(done, 1, f"group delete {group}")
        assert members(bus, group) == {"User:61001"}


def test_warns_of_acls(bus):
    """An ACL that overrides a role is a warning. One that only admits a Kafka client is not."""
    bus.start()
    text = "[topic orders]\nwriters = user:61001\nreaders = user:61002"
    changes(bus, text)

    for acl, warning in (
        ("61002 -t orders -o read --keep-defaults", ""),
        ("61002 -t orders -o all --keep-defaults", ""),
        ("* -t orders -o read -o write --exclusive", ""),
        ("61002 -t orders -o read --exclusive", "User:61002 closes topic orders to user:61001"),
        ("eve -t orders -o all --keep-defaults", "lets User:eve change or delete topic orders"),
        ("61002 -t ord* -o read --deny --keep-defaults", "closes topic orders to user:61002"),
    ):
        bus.busctl("acl", "add", *acl.split())
        done = apply(bus, text)
        assert done.returncode == 0 and warning in done.stderr, done
        assert len(done.stderr.splitlines()) == bool(warning), done
        bus.busctl("acl", "remove", "--yes", "--open", *acl.split()[1:3])


def test_warns_of_missing_role(bus):
    """A worker that is no reader, or a holder that is no writer, is a warning."""
    bus.start()
    text = (
        "[topic t]\nreaders = user:1\n[queue q]\ntopic = t\nworkers = user:daemon, user:2\n"
        "[table locks]\nwriters = user:2\n[lock l]\nholders = user:1, user:2"
    )
    done = apply(bus, text)
    assert done.returncode == 0 and len(done.stderr.splitlines()) == 2, done
    assert "user:2 is denied until it is among the readers of [topic t]" in done.stderr, done
    assert "user:1 is denied until it is among the writers of [table locks]" in done.stderr, done


NEED_FORCE = (
    ("topic", "", "retention.ms = 7"),
    ("topic", "retention.ms = unlimited", "retention.ms = 100w"),
    ("topic", "", "retention.bytes = 1g"),
    ("topic", "", "cleanup.policy = compact"),
    ("topic", "cleanup.policy = compact", "cleanup.policy = compact, delete"),
    ("topic", "memory.bytes = 8m", "memory.bytes = 4m"),
    ("topic", "memory.bytes = 8m", "retention.ms = 2w"),
    ("topic", "", "partitions = 2"),
    ("table", "", "ttl = 100w"),
    ("table", "ttl = 1h", "ttl = 1m"),
    ("table", "", "delete.retention.ms = 1s"),
    ("table", "min.compaction.lag.ms = 1h", "min.compaction.lag.ms = 1m"),
    ("queue", "", "share.retain.unfinished = false"),
)


def test_force(bus):
    """A change that can delete records needs --force, and does not block the rights."""
    bus.start()

    def file(column, roles=""):
        rows = enumerate(NEED_FORCE)
        return "".join(f"[{row[0]} t{i}]\n{row[column]}\n{roles}\n" for i, row in rows)

    def state():
        return [settings(bus, f"t{i}") for i in range(len(NEED_FORCE))]

    changes(bus, file(1))
    before = state()
    done = apply(bus, file(2))
    errors = done.stderr.splitlines()
    assert (done.returncode, done.stdout, len(errors)) == (1, "", len(NEED_FORCE)), done
    for i, error in enumerate(errors):
        assert f"bus.conf:{3 * i + 2}: " in error and "apply --force" in error, error
    assert state() == before

    assert apply(bus, file(2, "writers = user:1")).returncode == 1
    assert lists(bus, "t0") == ["self", "self,user:1", "self"]
    assert len(changes(bus, file(2, "writers = user:1"), "--force")) == len(NEED_FORCE)

    # The opposite direction keeps all records.
    longer = "[topic t0]\nretention.ms=-1", "[table t9]\nttl=none", "[topic t5]\nmemory.bytes=8m"
    assert len(changes(bus, "".join(f"{section}\nwriters = user:1\n" for section in longer))) == 3


def test_impossible(bus):
    """Another kind, storage type or number of replicas is an error even with --force."""
    bus.start()
    changes(bus, ALL_KINDS)
    before = [settings(bus, name) for name in topics(bus)]

    for text, message in (
        ("[table readings]\nwriters = *", "exists as a plain topic"),
        ("[service readings]\nservers = *", "exists as a plain topic"),
        ("[queue robots]\nwriters = *", "exists as a table"),
        ("[topic mail]\nwriters = *", "exists as a queue"),
        ("[topic door]\nwriters = *", "exists as a service"),
        (f"{READINGS}\npartitions = 1", "none can be removed"),
        (f"{READINGS}\nmemory.bytes = 4m", "storage.type=disk, which cannot change"),
        (f"{READINGS}\nreplicas = 3", "topic alter readings -r 3"),
        ("[topic new]\nreplicas = 3", "bus.conf:1: "),
    ):
        done = apply(bus, text, "--force")
        expect_failure(done, 1, message)
        assert done.stdout == "", done
    assert [settings(bus, name) for name in topics(bus)] == before


def test_leftover_reply_topic(bus):
    """No topic is created beside a reply topic, which would make it a service."""
    bus.start()
    bus.busctl("topic", "create", "door.replies")
    expect_failure(apply(bus, "[topic door]\nwriters = *"), 1, "would make door a service")
    assert "door" not in topics(bus)


@pytest.mark.parametrize("kind", ["topic", "table", "queue"])
def test_created_meanwhile(bus, kind):
    """A {kind} that a program creates at any point of the run still gets its rights."""
    bus.start()
    held, faults = bus.directory / "held", bus.directory / "faults"
    for request in itertools.count(1):
        name = f"raced{request}"
        path = write(bus, f"[{kind} {name}]\nwriters = user:1\n")
        held.touch()
        faults.write_text("")
        env = bus.environment(fault=f"before:send:{request}:hold", when=held)
        run = bus.spawn([BUSCTL, "--socket", bus.socket, "apply", path], "apply", env=env)
        harness.until(lambda: faults.read_text() or not run.alive(), f"request {request}")

        is_too_late = name in topics(bus)
        if not is_too_late:
            done = bus.busctl(kind, "create", name, check=False)
            assert done.returncode == 0 or "exists" in done.stderr, done
        held.unlink()
        assert run.wait() == 0, run.tail()
        assert settings(bus, name)["access.write"] == "self,user:1", run.tail()
        if is_too_late:
            assert request > 1
            return


BAD_FILES = (
    "[topic bad]\ntopic other]",
    "[topic bad]\n[topic]",
    "[topic bad]\n[topic a b]",
    "[topic bad]\n[topic other",
    "[topic bad]\nwriters = user:1\0, user:2",
    "[topic bad]\n# only\r[topic other]\r\r",
    "\nwriters = *\n[topic bad]",
)
BAD_SECTIONS = (
    ("[topic bad]\nreader = user:1", "has no key 'reader'"),
    ("[topic bad]\nreaders = anna", "expected user:NAME"),
    ("[topic bad]\nretention.ms = soon", "expected a number"),
    ("[topic bad]\nretention.ms = 1M", "minutes, not months"),
    ("[table bad]\nttl = 12M1d", "minutes, not months"),
    ("[topic bad]\nreaders = user:1; user:2", "could be a comment or a part of the list"),
    ("[topic bad]\nsegment.bytes = 1", "expected a number in 65536.."),
    ("[topic bad]\nmemory.bytes = 255k", "expected a number in 262144.."),
    ("[topic bad]\nflush.on.ack = maybe", "true|false"),
    ("[topic bad]\naccess.read = *", "use writers, readers and direct"),
    ("[topic bad]\nretention.queues = q", "busd maintains it"),
    ("[topic bad]\nshare.retry.backoff.ms = 1", "has no key"),
    ("[topic bad]\nttl = 1s", "has no key"),
    ("[table bad]\nttl = 10", "expected a duration"),
    ("[table bad]\nretention.ms = 1s", "its ttl"),
    ("[queue bad]\ncleanup.policy = compact", "would delete"),
    ("[topic bad]\nwriters = " + ",".join(f"user:{i}" for i in range(64)), "at most 63"),
    ("\n[service bad]\ncallers = *", "add servers"),
    ("[topic bad]\nretention.ms 1w", "expected [KIND NAME] or KEY = VALUE"),
    ('[topic bad]\nreaders = user:"CN=a', "expected user:NAME"),
    ("[service bad]\nmax.message.bytes = 8m\nservers = *", "set memory.bytes"),
    ("[service bad]\nreplies = public\nservers = *", "expected private or shared"),
    ("[topic bad]\nreplies = shared", "has no key"),
    ("[group bad]\nmembers = group:0", "list each user"),
    ("\n[group bad]", "add members"),
    ("\n[group *]\nmembers = user:1", "cannot be a pattern"),
    ("\n[group lock.bad]\nmembers = user:1", "write [lock bad]"),
    ("\n[stream bad]", "unknown kind"),
    ("\n[topic bad.dead]", "belongs to another topic"),
    ("\n[topic __consumer_offsets]", "reserved"),
    ("\n[topic bad/name]", "bad/name"),
)


def test_errors(bus):
    """An error names its file and line, and skips only that file or section."""
    bus.start()
    directory = bus.directory / "definitions.d"
    directory.mkdir()
    (directory / "ignored.conf~").write_text("nonsense")
    (directory / ".ignored.conf").write_text("nonsense")
    (directory / "dangling.conf").symlink_to("missing")
    (directory / "masked.conf").symlink_to("/dev/null")
    os.mkfifo(directory / "pipe.conf")
    (directory / "z.conf").write_bytes(b"\xef\xbb\xbf[topic last]\r\nwriters = *\r\n")
    for i, text in enumerate(BAD_FILES):
        (directory / f"{i}.conf").write_text(text)

    done = bus.busctl("apply", directory, check=False)
    places = [f"/{i}.conf:2: " for i in range(len(BAD_FILES))]
    expect_failure(done, 1, *places, "dangling.conf: cannot open", "pipe.conf: not a regular file")
    assert len(done.stderr.splitlines()) == len(BAD_FILES) + 2, done

    for text, message in BAD_SECTIONS:
        expect_failure(apply(bus, f"{text}\n[topic good]"), 1, "bus.conf:2: ", message)
    assert topics(bus) == ["good", "last"]

    done = apply(bus, "[topic good]\nwriters = user:1\nwriters = user:2")
    expect_failure(done, 1, "bus.conf:3: writers is already set")
    assert settings(bus, "good")["access.write"] == "*"


MISTAKES = (
    "retention = 30d",
    "retention.ms = soon",
    "retention.ms 30d",
    "segment.ms = 1h\nsegment.ms = 2h",
    "writers = user:1, bert",
    "writer = user:1",
)


def test_mistake_revokes(bus):
    """A mistake in another line does not keep a removed user in a role."""
    bus.start()
    for mistake in MISTAKES:
        changes(bus, "[topic t]\nreaders = user:1, user:2")
        expect_failure(apply(bus, f"[topic t]\n{mistake}\nreaders = user:1"), 1, "bus.conf:")
        assert lists(bus, "t")[2] == "self,user:1", mistake

    # The roles after a header without brackets are meant for another topic.
    expect_failure(apply(bus, "[topic t]\ntopic other\nreaders = *"), 1, "is ignored")
    assert lists(bus, "t")[2] == "self,user:1"

    expect_failure(apply(bus, "[topic t]\nreader = user:3"), 1, "has no key")
    assert lists(bus, "t")[2] == "self"


def test_dry_run_validates(bus):
    """A dry run fails if, and only if, the real run does."""
    bus.settings["partitions.max"] = 100
    bus.start()
    changes(bus, "[topic t]\n[topic u]\nmax.compaction.lag.ms = 1s")
    bus.busctl("group", "reset", "--execute", "taken", "t", "--to", "end")
    lags = "max.compaction.lag.ms = 1s\nmin.compaction.lag.ms = 1h"

    for text in (
        *(f"[{kind} new]\nreplicas = 3" for kind in ("topic", "table", "queue")),
        "[service new]\nreplicas = 3\nservers = *",
        "[queue taken]",
        "[topic t]\npartitions = 1000",
        f"[topic new]\n{lags}",
        f"[topic t]\n{lags}",
    ):
        dry, done = apply(bus, text, "--force", "--dry-run"), apply(bus, text, "--force")
        assert (dry.returncode, done.returncode, dry.stdout) == (1, 1, done.stdout), (dry, done)

    changes(bus, "[topic u]\nmax.compaction.lag.ms = 2h\nmin.compaction.lag.ms = 1h")
    changes(bus, "[queue q]\nerrors.deadletterqueue.group.enable = true")


def test_same_name(bus):
    """Of two sections with one name, neither is applied."""
    bus.start()
    changes(bus, "[topic audit]\nreaders = user:1")
    write(bus, "\n[topic audit]\nreaders = user:2", "10-new.conf")

    done = bus.busctl(
        "apply", bus.directory / "10-new.conf", bus.directory / "bus.conf", check=False
    )
    expect_failure(done, 1, "10-new.conf:2: audit is also defined at ", "bus.conf:1: audit is also")
    assert done.stdout == "" and lists(bus, "audit") == ["self", "self", "self,user:1"]


def test_rejected_setting(bus):
    """A value that only busd rejects blocks no other setting."""
    bus.start()
    changes(bus, "[topic t]\nmax.compaction.lag.ms = 1s")
    done = apply(bus, "[topic t]\nmin.compaction.lag.ms = 1h\nsegment.ms = 1h")
    expect_failure(done, 1, "bus.conf:2: cannot set min.compaction.lag.ms")
    assert settings(bus, "t")["segment.ms"] == "3600000"


def test_unknown_user(bus):
    """An unknown name is a warning, when its list is written and in each dry run."""
    bus.start()
    text = "[topic t]\nwriters = user:root, user:no-such-user\nreaders = group:no-such-group"
    done = apply(bus, text)
    assert done.returncode == 0 and len(done.stderr.splitlines()) == 2, done
    assert "bus.conf:2: warning: this host has no user no-such-user" in done.stderr, done
    assert "bus.conf:3: warning: this host has no group no-such-group" in done.stderr, done
    assert changes(bus, text) == []
    assert apply(bus, text, "--dry-run").stderr == done.stderr


def test_name_of_a_consumer_group(bus):
    """A consumer group with the name of a service is reported, and the topics are closed."""
    bus.start()
    bus.busctl("topic", "create", "other")
    bus.busctl("group", "reset", "--execute", "door", "other", "--to", "end")
    expect_failure(apply(bus, "[service door]\nservers = user:1"), 1, "group delete door")
    assert settings(bus, "door")["access.read"] == "self,user:1"


# ---- --boot --------------------------------------------------------------------------------------


def test_boot_socket(bus):
    """--boot uses the socket that the configuration of busd names."""
    bus.start()
    variables = {"BUSD_SOCKET_PATH": str(bus.socket), "BUSD_DATA_DIR": str(bus.data)}
    env = harness.without_leak_check(bus.environment(extra=variables))
    done = bus.run(BUSCTL, "apply", "--boot", write(bus, "[topic t]"), env=env)
    assert (done.returncode, done.stdout) == (0, "topic t: created\n"), done


def test_boot_loses_busd(bus):
    """--boot ends when it loses busd, instead of waiting for a restart that it would block."""
    bus.start()
    path = write(bus, "".join(f"[topic {i:0240}]\n" for i in range(300)))

    # The run cannot end by itself, because its output does not fit into the pipe.
    output, other_end = os.pipe()
    fcntl.fcntl(output, fcntl.F_SETPIPE_SZ, 4096)
    command = BUSCTL, "--socket", bus.socket, "apply", "--boot", path
    run = bus.spawn(command, "apply", preexec=lambda: os.dup2(other_end, 1))
    os.close(other_end)

    assert os.read(output, 1)
    bus.kill()
    assert run.wait() == 1
    assert "lost the connection to busd, so some definitions" in run.err(), run.tail()
    os.close(output)


def leaders(broker, service):
    """Returns the preferred leaders of a service's topics."""
    return {broker.partitions(service + suffix)[0]["replicas"][0] for suffix in ("", ".replies")}


def test_cluster():
    """In a cluster, --boot applies nothing, and a run without a quorum fails before any change."""
    with cluster.Cluster() as brokers:
        a, b, c = brokers
        brokers.wait_healthy()
        text = "[service door]\nservers = user:1\n[queue mail]\nreplicas = 3"

        done = apply(b, text, "--boot")
        assert done.returncode == 0 and "other voters" in done.stderr and topics(b) == [], done

        assert len(changes(b, text)) == 3
        harness.until(lambda: apply(c, text, "--dry-run").stdout == "", "the changes on broker 3")
        assert changes(c, text) == []
        assert {each["replicas"] for each in b.json("topic", "list")} == {3}

        # Each service has one leader: any broker after `apply`, or else that of its first server.
        applied = "lift", "ramp", "gate"
        changes(b, "".join(f"[service {name}]\nservers = user:1\n" for name in applied))
        for name in "arm", "leg":
            server = c.spawn(
                [c.program("busctl"), "--socket", c.socket, "reply", name, "--", "cat"], name
            )
            server.wait_for_line("serving")
            assert server.stop() == 0 and leaders(c, name) == {c.node}
        placed = [leaders(b, name) for name in applied]
        assert all(len(nodes) == 1 for nodes in placed) and len(set.union(*placed)) > 1, placed

        # A reload changes nothing either, but fails while the bus differs from the files.
        assert apply(b, "[service door]\nservers = user:1", "--reload").returncode == 0
        done = apply(b, "[service door]\nservers = user:2", "--reload")
        expect_failure(done, 1, "not applied: service door", "busd.conf was reloaded", "ctl apply'")
        assert lists(b, "door")[2] == "self,user:1"

        # The replicas of a queue include its dead letters.
        b.busctl("topic", "alter", "mail.dead", "-r", 1)
        expect_failure(apply(b, text), 1, "topic alter mail.dead -r 3")
        b.busctl("topic", "alter", "mail", "-r", 3)
        assert changes(b, text) == []

        b.kill()
        c.kill()
        harness.until(lambda: a.status()["controller"] in (None, -1), "the end of the quorum")
        expect_failure(apply(a, "[topic t]"), 1, "no quorum")
        assert apply(a, "[topic t]", "--boot").returncode == 0
        expect_failure(apply(a, text, "--reload"), 1, "no quorum", "busd.conf was reloaded")
        assert apply(a, "", "--reload").returncode == 0
