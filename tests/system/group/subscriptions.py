# SPDX-License-Identifier: Apache-2.0
"""Tests subscriptions by pattern, the assignment of whole topics, and what a consumer reports:
offset resets, log messages and counters."""

import re
import resource
import signal
import string
import subprocess

import harness
import programs
import pytest
from group_member import Member, create_topic, poll_until, poll_until_error, send, start_bus
from group_member import subscribed

ALL, BEGINNING, END = -2, -2, -1
RARELY = "metadata.max.age.ms=3600000"  # no case may depend on the periodic refresh


def topics_of(*members):
    return sorted(topic for member in members for topic, _ in member.owned)


@pytest.fixture(scope="module")
def bus():
    with harness.Bus() as shared:
        start_bus(shared)
        yield shared


@pytest.mark.parametrize("name", ["uniform", "range"])
def test_follows_topics(bus, name):
    """{name}: a pattern follows new and deleted topics.

    Every poll must succeed, also when a topic is deleted."""
    a, b, c = (f"{name}.{n}" for n in range(3))
    settings = (RARELY, f"group.id={name}", f"group.remote.assignor={name}")
    settings += ("allow.auto.create.topics=true",)
    one, two = (subscribed(bus, *settings, topics=f"^{name}\\.[0-9]+$") for _ in range(2))
    poll_until(lambda: one.epoch() == two.epoch() > 0, one, two)
    for topic in (f"x{a}", f"{a}x", a, b):
        create_topic(bus, topic, records=1)
    poll_until(lambda: {r[0] for r in one.read + two.read} == {a, b}, one, two)
    bus.busctl("topic", "alter", b, "-p", "2")
    poll_until(lambda: topics_of(one, two) == [a, b, b], one, two)
    bus.busctl("topic", "delete", "-y", a)
    poll_until(lambda: topics_of(one, two) == [b, b], one, two)
    bus.kill()
    bus.start()
    create_topic(bus, c)
    poll_until(lambda: topics_of(one, two) == [b, b, c], one, two)
    assert a not in bus.busctl("topic", "list").stdout.split()
    one.end()
    two.end()


def test_names_and_patterns(bus):
    """A subscription mixes names and patterns."""
    for topic in ("named", "both", "bother"):
        create_topic(bus, topic)
    one = subscribed(bus, RARELY, "group.id=mixed", topics="^__ named both ^both")
    poll_until(lambda: one.owned, one)
    assert topics_of(one) == ["both", "bother", "named"]
    one.do("subscribe ^both\\w")
    poll_until(lambda: topics_of(one) == ["bother"], one)
    assert sum(event.startswith("assigned") for event in one.events) == 3, one.events
    one.expect_error("subscribe ^a(", "INVALID_ARGUMENT", "^a(")
    one.do("subscribe ^" + "(" * 300 + "a" + ")" * 300)  # too deep for the coordinator
    poll_until_error(one, "INVALID_REGULAR_EXPRESSION", "group mixed")
    one.do("subscribe named")
    poll_until(lambda: topics_of(one) == ["named"], one)
    one.end()


def test_one_syntax(bus):
    """Assignments and subscriptions read a pattern alike."""
    names = ["s1", "s22", "sd", "s-1", "s.1", "s_A", "xs1"]
    for topic in names:
        create_topic(bus, topic, records=1)
    valid = r"^s\d ^s\D\d ^s\w+$ ^s\W ^sd|s1 ^(?:x|y)s ^s[\d.-]{2}$ ^s[^\w] ^s\-\d{1,} ^s\.1?"
    repeated = r"^s2{0}1 ^s2{2,}$ ^s(1|2){1,2}$ ^(s|x)+1$ ^s(|-)1 ^s(2*)*$ ^s[]d] ^s[^a-z1-]"
    for i, pattern in enumerate([*valid.split(), *repeated.split(), "^s[.]"]):
        expected = sorted(name for name in names if re.match(pattern, name))
        for group in ([], ["-G", f"syntax{i}"]):
            printed = bus.busctl("consume", *group, "-e", "-f", "%t\\n", pattern).stdout
            assert sorted(printed.split()) == expected, (pattern, group, printed)
    one = subscribed(bus, "group.id=syntax", topics="s1")
    one.do("unsubscribe")
    invalid = r"^(s)\1 ^s\b ^s+? ^s++ ^s{,2} ^s{x} ^(?i)s ^s)|(x ^[\.] ^[\w-z] ^[[.s.]] ^[s ^* ^s\ "
    malformed = r"^(s ^s{} ^s{2,1} ^s{1,2,3} ^[z-a] ^[a-c-e] ^[a-\d] ^[[:nope:]] ^s[.-.] ^[=s=]"
    for pattern in [*invalid.split(), *malformed.split()]:
        for command in (f"subscribe {pattern}", f"assign {pattern} 0 0"):
            one.expect_error(command, "INVALID_ARGUMENT", "invalid topic pattern")
    for pattern, name in ("^(?!x)", "lookaround"), ("^(?i)s", "flags"), ("^s.*?", "lazy"):
        one.expect_error(f"subscribe {pattern}", "INVALID_ARGUMENT", name)
    one.end()


def test_pattern_limit_of_a_group(bus):
    """A member's pattern works up to the limit, and is rejected at once beyond it."""
    create_topic(bus, "limit", records=1)

    def consume(size):
        pattern = "^limit|".ljust(size, "x")
        return bus.busctl("consume", "-G", f"limit{size}", "-e", pattern, check=False)

    done = consume(4090)
    assert (done.returncode, done.stdout.count("\n")) == (0, 1), done
    for size in 4091, 40000:
        harness.expect_failure(consume(size), 1, "may take 4096")


OVERSIZED_PATTERNS = (
    "^((a{1,1000}){1,1000}){1,1000}",
    "^a{99999999999999999999}",
    "^" + "(a{30000}){0}" * 500,
    "^(" + "a" * 30000 + "){500}",
)
# With other matchers, each of these takes gigabytes or minutes.
COSTLY_PATTERNS = (
    "^a{0,4000}",
    "^" + "a|" * 9000 + "a",
    "|".join(["^a?b?c?d?e"] * 1000),
    "|".join(["^a" + "b?" * 1000] * 20),
    "^(" + "|".join(["ab?c?d?e?"] * 1000) + ")*",
    "^" + "(" * 30000 + "a" + ")" * 30000,
    "^" + "(" * 25 + "a" + ")+" * 25,
    "^" + "(a?)*" * 30,
    "^" + "(a?|b?)" * 60,
    "^" + "($.*^)" * 300,
    "^(a?){0,250}",
    "^(" + "(a?)*(a?)*|" * 10 + "b)" + "b?" * 1000,
    "^(" + ("(a?)*" * 10 + "b|") * 24 + "b)",
    "^" + "((a?)*(a?)*|b)" * 15,
    "^" + "(^|$)" * 5 + "a?" * 1950,
    "^(a{1000}){100}",
)


def test_cost_of_patterns(bus):
    """A pattern either takes little memory, or is rejected for its size."""

    def limit_memory():
        if not harness.SANITIZED:  # whose shadow memory counts as data
            resource.setrlimit(resource.RLIMIT_DATA, (100 << 20,) * 2)

    def consume(pattern):
        return subprocess.run(
            [harness.BUILD / "tools/busctl/busctl", "consume", "-e", pattern],
            env={**bus.environment(), "BUS_SOCKET": str(bus.socket)},
            preexec_fn=limit_memory,
            capture_output=True,
            text=True,
            check=False,
        )

    create_topic(bus, "cost499", records=1)
    for pattern in OVERSIZED_PATTERNS:
        harness.expect_failure(consume(pattern), 2, "invalid topic pattern", "100,000 characters")

    names = "|".join(f"^cost{number}$" for number in range(1990))
    grouped = "^(" + "|".join(f"cost{number}" for number in range(10000)) + ")$"
    families = "|".join(rf"^cost{number}(\..*)?$" for number in range(1990))
    prefixes = "|".join(f"^cost{number}(.*)?" for number in range(450, 500))
    others = r"^cos[a-z]{1,249}\d{1,249}$", r"^(\w*\.?)*499(.*)?$"
    costly = [f"{pattern}never|^cost499" for pattern in COSTLY_PATTERNS]
    for pattern in names, grouped, families, prefixes, *others, *costly:
        done = consume(pattern)
        assert (done.returncode, done.stdout.count("\n")) == (0, 1), (pattern[:40], done.stderr)


def make_turkish_locale(directory):
    """Makes the locale "tr", in which i sorts after z, and is not the lower case of I."""
    letters = [*string.ascii_lowercase.replace("i", ""), "i"]
    pairs = ";".join(f"(<U{ord(c) - 32:04X}>,<U{ord(c):04X}>)" for c in letters[:-1])
    order = "".join(f"<U{ord(c):04X}>\n" for c in letters)
    (directory / "source").write_text(
        f"LC_CTYPE\ntolower {pairs}\nEND LC_CTYPE\n"
        f"LC_COLLATE\norder_start forward\n{order}UNDEFINED\norder_end\nEND LC_COLLATE\n"
    )
    characters = "".join(f"<U{n:04X}> \\x{n:02x}\n" for n in range(128))
    (directory / "charmap").write_text(f"<code_set_name> ASCII\nCHARMAP\n{characters}END CHARMAP\n")
    command = "localedef", "-c", "-i", "./source", "-f", "./charmap", "./tr"
    subprocess.run(command, cwd=directory, capture_output=True, check=False)  # it warns


@pytest.mark.needs("localedef")
@programs.with_programs
def test_locale(bus):
    """The locale of a program changes neither what a pattern matches nor how settings are read."""
    make_turkish_locale(bus.directory)
    program = programs.Program(bus, 0)
    program.run(f"import locale; os.environ['LOCPATH'] = '{bus.directory}'")
    program.run("[locale.setlocale(part, 'tr') for part in (locale.LC_COLLATE, locale.LC_CTYPE)]")
    assert program.run("locale.strcoll('i', 'z')") > 0

    for name in "locale-imu", "locale-gps":
        bus.busctl("topic", "create", name, "-p", 1)
        bus.busctl("produce", name, stdin=f"{name}\n")
    program.run("consumer = open_consumer('^locale-[a-z]+$')")
    assert program.run("len(consumer.assignment())") == 2
    program.run("shmbus.Producer({'direct': 'REQUIRE', 'buffer.memory': '1MIB'}).close()")


def test_busctl_takes_patterns(bus):
    """busctl consume -G takes patterns."""
    create_topic(bus, "cli.a", records=2)
    create_topic(bus, "cli.b", records=1)
    printed = bus.busctl("consume", "-G", "cli", "-e", "-f", "%t\\n", "^cli\\.").stdout
    assert sorted(printed.split()) == ["cli.a", "cli.a", "cli.b"]
    assert "no topic matches" in bus.busctl("consume", "-G", "cli", "-e", "^typo").stderr
    assert bus.busctl("consume", "-e", "-f", "%t\\n", "^cli\\.").stdout.count("cli.") == 3


def test_whole_topic(bus):
    """A whole topic is assigned, with its later partitions."""
    create_topic(bus, "whole", partitions=2, records=3)
    one = Member(bus, RARELY)
    one.expect_error(f"assign absent {ALL} 0", "UNKNOWN_TOPIC_OR_PARTITION", "absent")
    one.do(f"assign whole {ALL} {END}")
    assert [one.offset(f"position whole {n}") for n in range(2)] == [3, 0]
    # One poll finds the partition, and reads it from its beginning.
    one.send("poll -1")
    bus.busctl("topic", "alter", "whole", "-p", "3")
    send(bus, "whole", 1, partition=2)
    assert one.receive()[0] == "read whole 2 0"
    one.do("wait 0")
    one.do("poll 0")
    bus.busctl("topic", "alter", "whole", "-p", "4")
    send(bus, "whole", 1, partition=3)
    while len(one.read) < 2:
        assert one.do("wait 60000") == ["readable"]
        one.do("poll 0")
    assert one.read[1] == ("whole", 3, 0)
    bus.busctl("topic", "delete", "-y", "whole")
    poll_until_error(one, "UNKNOWN_TOPIC_OR_PARTITION", "whole")
    one.end()


def test_reports_resets(bus):
    """A reset reaches the callback, the log and the counters."""
    create_topic(bus, "cut", records=10)
    Member(bus, "group.id=cut").do("commit cut 0 2")
    Member(bus, "group.id=cli-cut").do("commit cut 0 2")
    bus.busctl("topic", "delete-records", "-y", "--before", "offset", "7", "cut")
    one = Member(bus, "group.id=cut")
    one.do("verbose")
    one.do("subscribe cut")
    assert one.do("poll -1")[:3] == ["assigned cut 0 2", "reset cut 0 2 7", "read cut 0 7"]
    one.do("commit")
    assert "6 group cut: assigned cut-0\n4 cut-0: skipped offsets 2 to 6" in one.process.err()
    assert "unless the consumer was stopped" in one.process.err()
    counters = {name: value for name, value in one.counters().items() if value}
    expected = {"records": 3, "bytes": 3, "direct_records": 3, "rebalances": 1, "commits": 1}
    assert counters == {**expected, "offset_resets": 1, "skipped_records": 5}, counters
    assert one.do("path cut 0")[0].startswith("path direct ")
    one.expect_error("path cut 1", "WRONG_STATE")
    one.do("seek cut 0 20")
    assert one.do("poll -1")[0] == "reset cut 0 20 7"
    assert one.counters()["skipped_records"] == 5
    one.end()
    said = bus.busctl("consume", "-G", "cli-cut", "-e", "cut").stderr
    assert "cut-0: skipped offsets 2 to 6" in said, said


def test_busctl_reports_resets(bus):
    """busctl consume reports skipped records."""
    create_topic(bus, "overtaken", records=1)
    command = [bus.program("busctl"), "--socket", bus.socket, "consume", "-c", "2", "overtaken"]
    reader = bus.spawn(command, "reader", env=bus.environment())
    reader.wait_for_line("^0$")
    reader.signal(signal.SIGSTOP)
    reader.wait_stopped()
    send(bus, "overtaken", 5)
    bus.busctl("topic", "delete-records", "-y", "--before", "offset", "5", "overtaken")
    reader.signal(signal.SIGCONT)
    assert reader.wait() == 0 and reader.lines() == ["0", "4"], reader.tail()
    assert "overtaken-0: skipped offsets 1 to 4" in reader.err(), reader.tail()


def test_logs_failed_commits(bus):
    """Failed automatic commits are logged once.

    The group has a member, so it rejects the automatic commits of another consumer."""
    create_topic(bus, "taken", records=1)
    owner = subscribed(bus, "group.id=taken", topics="taken")
    poll_until(lambda: owner.owned, owner)
    one = Member(bus, "group.id=taken", "enable.auto.commit=true", "auto.commit.interval.ms=10")
    one.do("verbose")
    one.do(f"assign taken 0 {BEGINNING}")
    poll_until(lambda: one.counters()["failed_commits"] >= 2, one)
    assert one.process.err().count("4 cannot commit offsets: group taken") == 1, one.process.err()
    one.end()
    owner.end()


def test_assignment(bus):
    """A consumer lists its partitions with their positions."""
    create_topic(bus, "listed", partitions=3, records=2)
    one = subscribed(bus, "group.id=listed", topics="listed")
    poll_until(lambda: len(one.read) == 2, one)
    one.do("poll 0")
    assert one.do("assignment")[0].split() == ["assignment", "3", "listed-0@2", "listed-1@0"]
    one.do("unsubscribe")
    assert one.do("assignment")[-1].split() == ["assignment", "0"]
    one.end()
