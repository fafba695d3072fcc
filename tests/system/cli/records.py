# SPDX-License-Identifier: Apache-2.0
"""Tests the input formats of `busctl produce`, `consume` with several topics, and the aliases,
confirmations and units of the other commands."""

import base64
import json
import os
import resource
import signal

import harness
import pytest
from harness import expect_failure

BINARY = bytes(range(256)) * 9 + b"\n\n"

bus = harness.Bus()


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


def encoded(data):
    return {"base64": base64.b64encode(data).decode()}


def lines(*records):
    return "".join(json.dumps(record) + "\n" for record in records)


def create(*arguments):
    bus.busctl("topic", "create", *arguments)


def contents(topic):
    """Returns the records of a topic, by partition and offset, without the name of the topic."""
    rows = bus.json("consume", "-e", topic)
    rows.sort(key=lambda row: (row["partition"], row["offset"]))
    return [{name: row[name] for name in row if name != "topic"} for row in rows]


def values(topic):
    return [row["value"] for row in contents(topic)]


def shell(line, **variables):
    """Runs a command line in which `busctl` connects to the test's busd."""
    function = f'busctl() {{ "{bus.program("busctl")}" --socket "{bus.socket}" "$@"; }}'
    env = harness.without_leak_check(bus.environment(extra=variables))
    return bus.run("bash", "-c", f"set -o pipefail; {function}; {line}", env=env)


def test_whole_files():
    """produce --whole sends each file as one record, and --key sets the key."""
    create("whole")
    binary, empty, large = (bus.directory / name for name in ("binary", "empty", "large"))
    binary.write_bytes(BINARY)
    empty.touch()
    large.write_bytes(b"x" * 3_000_000)
    bus.busctl("produce", "-w", "--key", "k", "whole", binary, empty, "-", stdin="a\nb\n")
    bus.busctl("produce", "--key", "", "whole", stdin="c\n")
    pairs = [(row["key"], row["value"]) for row in contents("whole")]
    assert pairs == [("k", encoded(BINARY)), ("k", ""), ("k", "a\nb\n"), ("", "c")], pairs
    done = bus.busctl("produce", "-w", "whole", large, check=False)
    expect_failure(done, 1, str(large), "max.message.bytes", "nothing was sent")
    bus.busctl("topic", "alter", "whole", "-c", "max.message.bytes=4MB")
    bus.busctl("produce", "-w", "whole", large)
    assert values("whole")[4:] == ["x" * 3_000_000]
    for options in ("-w -k :", "-w -D x", "--key a -k :", "-J -w", "-J -Z", "-J --key a"):
        done = bus.busctl("produce", *options.split(), "whole", check=False)
        expect_failure(done, 2, "cannot be used with")


def test_exact_copy():
    """consume -J | produce -J copies a topic exactly."""
    create("-p", 3, "-c", "retention.ms=unlimited", "source", "copy")
    fields = [None, "", "text \u00e4\U0001f600\n", "nul\0nul", encoded(BINARY), encoded(b"\xff")]
    headers = [{"key": "same", "value": field} for field in fields] + [{"key": "", "value": "x"}]
    records = [
        {
            "partition": partition,
            "offset": i,
            "timestamp": (i * 7919) % 1000 * 1_700_000_001,
            "key": fields[i % 6],
            "value": fields[i // 6 % 6],
            "headers": headers[: i % 8],
        }
        for partition, count in ((0, 36), (2, 1100))
        for i in range(count)
    ]
    bus.busctl("produce", "-J", "source", stdin=lines(*records))
    assert contents("source") == records
    done = shell("busctl consume -e -J source | busctl produce -J copy")
    assert (done.returncode, done.stdout, done.stderr) == (0, "", ""), done
    assert contents("copy") == records


def test_json_defaults():
    """produce -J fills in omitted fields, and applies -p and -H."""
    create("narrow")
    text = lines({"value": "a", "partition": 5, "headers": [{"key": "own", "value": "1"}]})
    done = bus.busctl("produce", "-J", "narrow", stdin=text, check=False)
    expect_failure(done, 1, "line 1", "-p any")
    bus.busctl("produce", "-J", "-p", "any", "-H", "added=2", "narrow", stdin=f"\n{text} \r\n")
    (row,) = contents("narrow")
    assert row["key"] is None and row["timestamp"] > 1_700_000_000_000, row
    assert [header["key"] for header in row["headers"]] == ["own", "added"], row


def test_json_notations():
    """produce -J reads every notation that JSON has for a record."""
    create("notations")
    text = (
        ' {\t"\\u0076alue" : "\\"\\\\\\/\\b\\f\\n\\r\\t\\u007F\\u0080\\u07ff\\u0800\\uFFFF" } \n'
        '{"value":"\\ud800\\udc00\\uDBFF\\uDFFF\u00e4","key":{ "base64":"\\/w==" },"headers":[ ]}\n'
        '{"headers":null,"value":{"base64":""},"partition":-0,"topic":[{}],"offset":1e3}\n'
    )
    bus.busctl("produce", "-J", "notations", stdin=text)
    assert [(row["key"], row["value"]) for row in contents("notations")] == [
        (None, '"\\/\b\f\n\r\t\x7f\x80\u07ff\u0800\uffff'),
        (encoded(b"\xff"), "\U00010000\U0010ffff\u00e4"),
        (None, ""),
    ]


@pytest.mark.parametrize(
    "options, text, expected",
    [
        (
            "-k ,",
            "\ufeffa,1\r\n\ufeffb,\r2\r\r\nc,3\r",
            [("a", "1"), ("b", "\r2\r"), ("c", "3\r")],
        ),
        ("-k ,", "a,\ufeff1\r\n\ufeff", [("a", "\ufeff1")]),
        ("-Z -k ,", "a,\r\n", [("a", None)]),
        ("-k ,", "\ufeff", []),
        (r"-k , -D \n", "\ufeffa,1\r\n\ufeffb,2", [("a", "1\r"), ("\ufeffb", "2")]),
        (r"-k , -D \r\n", "\ufeffa,1\r\r\n", [("a", "1\r")]),
        ("-J", '\ufeff{"value":"1"}\r\n\r\n' * 2, [(None, "1")] * 2),
        ("--key k", "\ufeff1\r\n", [("k", "\ufeff1\r")]),
    ],
    ids=["keys", "value", "tombstone", "empty", "newline", "crlf", "json", "plain"],
)
def test_windows_text(options, text, expected, request):
    """With -k or -J, each file loses its byte-order mark and, without -D, the CR of each CRLF."""
    topic = f"windows.{request.node.callspec.id}"
    create(topic)
    path = bus.directory / topic
    path.write_bytes(text.encode())
    bus.busctl("produce", *options.split(), topic, path, "-", stdin=text)
    assert [(row["key"], row["value"]) for row in contents(topic)] == expected * 2


def test_lines_that_end_with_cr():
    """With -k, a file whose lines end with CR alone is rejected, and the hint works."""
    create("cr")
    path = bus.directory / "cr"
    for data in b"a,1\rb,2\r\n", b"z,0\na,1\rb,2", b"a,1\rb,2\r":
        path.write_bytes(data)
        done = bus.busctl("produce", "-k", ",", "cr", path, check=False)
        expect_failure(done, 1, "carriage return", r"-D '\r'")

    bus.busctl("produce", "-k", ",", "-D", r"\r", "cr", path)
    assert [(row["key"], row["value"]) for row in contents("cr")][-2:] == [("a", "1"), ("b", "2")]
    assert not any("\r" in value for value in values("cr"))


@pytest.mark.parametrize("value", ["1\r", "1\r2"])
def test_value_with_cr(value):
    """With -k, the only record keeps a CR that no second key follows: {value}."""
    topic = f"cr.{len(value)}"
    create(topic)
    path = bus.directory / topic
    path.write_bytes(f"a,{value}".encode())
    bus.busctl("produce", "-k", ",", topic, path)
    assert [(row["key"], row["value"]) for row in contents(topic)] == [("a", value)]


def test_other_encodings():
    """With -k or -J, UTF-16 is rejected. A value of -k may still have any bytes."""
    create("encodings")
    path = bus.directory / "encoded"
    text = '{"value":"\u00e4"}\r\n'
    for options, data in (
        ("-k :", f"\ufeff{text}".encode("utf-16-le")),
        ("-k :", f"\ufeff{text}".encode("utf-16-be")),
        ("-k :", f"\ufeff{text}".encode("utf-32-le")),
        ("-k :", f"\ufeff{text}".encode("utf-32-be")),
        ("-k ::", "\ufeffk::v\r\n".encode("utf-16-le")),
        ("-k :", "\ufeff\r\nk:v\r\n".encode("utf-16-le")),
        ("-k :", "\ufeff\u4e0a:v\r\n".encode("utf-16-le")),  # half of that key is a newline
        ("-k :", "\ufeff\u4e3a:v\r\n".encode("utf-16-be")),  # half of that key is a colon
        ("-k :", "\ufeff\u043a\r\nk:v\r\n".encode("utf-16-le")),  # and so is half of that title
        ("-k ,", "\ufeff\u672c\u4e0a,100\r\n".encode("utf-16-le")),
        ("-J", f"\ufeff{text}".encode("utf-16-le")),
        ("-J", text.encode("utf-16-le")),
        ("-J", text.encode("latin-1")),
    ):
        path.write_bytes(data)
        done = bus.busctl("produce", *options.split(), "encodings", path, check=False)
        expect_failure(done, 1, "save the file as UTF-8", "nothing was sent")

    path.write_bytes(b"k:\xff\xfe\0\n")
    bus.busctl("produce", "-k", ":", "encodings", path)
    bus.busctl("produce", "encodings", "-w", path)
    assert values("encodings") == [encoded(b"\xff\xfe\0"), encoded(b"k:\xff\xfe\0\n")]

    # Only the first line can show that a file is in UTF-16.
    path.write_bytes(b"k:1\n\xff\xfe:2\n")
    bus.busctl("produce", "-k", ":", "encodings", path)
    assert contents("encodings")[-1]["key"] == encoded(b"\xff\xfe")


def test_binary_first_key():
    """With -k, a first key is stored even if it begins like the mark of UTF-16 or UTF-32."""
    create("binary.keys")
    path = bus.directory / "binary.keys"
    records = [
        (b"\xff\xfek", b"v"),
        (b"\xff\xfe", b"v\0"),
        (b"\xff\xfeab", bytes(4) + b"\1"),
        (b"\xfe\xff" + bytes(6), b"v"),
        (b"\xff\xfe\0\0", b"v"),
        (b"\0\0\xfe\xff", b"v"),
    ]
    for key, value in records:
        path.write_bytes(key + b":" + value + b"\n")
        bus.busctl("produce", "-k", ":", "binary.keys", path)

    assert [row["key"] for row in contents("binary.keys")] == [encoded(key) for key, _ in records]


@pytest.mark.unsanitized("a sanitizer needs more memory than the limit")
@pytest.mark.parametrize(
    "command, setting",
    [
        ("produce endless", "max.message.bytes"),
        ("produce -w endless", "max.message.bytes"),
        ("produce -J endless", "max.message.bytes"),
        ("produce --compression zstd endless", "buffer.memory"),
        ("table put endless key", "max.message.bytes"),
        ("request endless", "max.message.bytes"),
        ("request -w endless", "max.message.bytes"),
    ],
)
def test_endless_input(command, setting):
    """An input without an end is rejected within 64 MiB of memory."""
    bus.busctl("table", "create", "endless")

    def prepare():
        os.dup2(os.open("/dev/zero", os.O_RDONLY), 0)
        resource.setrlimit(resource.RLIMIT_DATA, (64 << 20, 64 << 20))

    done = bus.busctl(*command.split(), check=False, preexec=prepare)
    expect_failure(done, 1, "more than 33554432 bytes", "too large for topic endless", setting)


def test_large_input():
    """A record that exceeds buffer.memory is sent if its topic can take it, also as JSON."""
    create("-c", "max.message.bytes=3m", "roomy")
    produce = "produce", "-X", "buffer.memory=64k"
    value = "\0" * 3_000_000
    bus.busctl(*produce, "roomy", stdin=value)
    bus.busctl(*produce, "-J", "roomy", stdin=lines({"value": value}))
    bus.busctl(*produce, "-X", "create.topics=memory", "enlarged", stdin=value)
    bus.busctl("produce", "--compression", "zstd", "roomy", stdin=value * 2)
    sizes = bus.busctl("consume", "-e", "-f", "%S ", "roomy", "enlarged").stdout.split()
    assert sorted(sizes) == ["3000000"] * 3 + ["6000000"]

    done = bus.busctl(*produce, "roomy", stdin=value * 2, check=False)
    expect_failure(done, 1, "more than 3145728 bytes")


def test_libraries_on_demand():
    """Only a command that needs libcrypto or Snappy loads it, and it says so if that fails."""
    broken = bus.directory / "broken"
    broken.mkdir()
    for name in "libcrypto.so.3", "libsnappy.so.1":
        (broken / name).touch()
    env = bus.environment(extra={"LD_LIBRARY_PATH": str(broken)})

    create("unlinked")
    bus.busctl("produce", "unlinked", stdin="a\n", env=env)
    assert values("unlinked") == ["a"]
    done = bus.busctl("user", "add", "ann", stdin="secret\n", env=env, check=False)
    expect_failure(done, 1, "cannot load", "libcrypto.so.3")


def test_invalid_files():
    """An invalid file sends nothing.

    Nothing is sent, neither from the invalid file nor from the one before it."""
    create("checked")
    good, bad = bus.directory / "good", bus.directory / "bad"
    good.write_text(lines(*({"value": f"k:{i}"} for i in range(1500))))
    for line, words in (
        ('{"value":"cut', "malformed JSON"),
        ('{"value":"a"} \x1b', "malformed JSON"),
        ('{"value":"a","value":"b"}', "duplicate"),
        ("[" * 100_000, "malformed JSON"),
        ('{"value":"a",}', "malformed JSON at column 14"),
        ('{"value":"\\ud800"}', "malformed JSON"),
        ('{"value":{"base64":"","base64":""}}', "duplicate"),
        ('{"value":"a","topic":{"a":1,"a":2}}', "duplicate"),
        ('{"value":"a","offset":9223372036854775808}', "too big"),
        ('{"value":"a","timestamp":9223372036854775808}', "too big"),
        ('{"value\\u0000":"a"}', "NUL"),
        ('{"kye":"b","value":', "malformed JSON"),
        ('{"value":"a","timestamp":1.0}', '"timestamp" must be'),
        ("[]", "expected an object"),
        ('{"key":"a"}', '"value" is missing'),
        ('{"value":"a","kye":"b"}', 'unknown field "kye"'),
        ('{"value":"a","transaction":"data"}', "may have been aborted"),
        ('{"value":{"a":1}}', '"value" must be a string'),
        ('{"value":"a","key":{"base64":"@@@@"}}', '"key" is not valid Base64'),
        ('{"value":"a","timestamp":"now"}', '"timestamp" must be'),
        ('{"value":"a","partition":4294967296}', '"partition" must be'),
        ('{"value":"a","partition":1}', "no partition 1"),
        ('{"value":"a","headers":{}}', "must be an array"),
        ('{"value":"a","headers":[7]}', "a header must be"),
        ('{"value":"a","headers":[{"key":"\\u0000","value":null}]}', "NUL"),
    ):
        bad.write_text(f'{{"value":"a"}}\n\n{line}\n{{"value":"b"}}\n')
        done = bus.busctl("produce", "-J", "checked", good, bad, check=False)
        expect_failure(done, 1, f"{bad}: line 3: ", words, "nothing was sent")
        assert "\x1b" not in done.stderr
    expect_failure(shell(f"busctl produce -J checked <{bad}"), 1, "line 3", "nothing was sent")
    done = bus.busctl("produce", "--strict", "-k", ":", "checked", good, bad, check=False)
    expect_failure(done, 1, "record 2", "nothing was sent")
    assert values("checked") == []
    assert shell(f"{{ read -r; busctl produce -J checked; }} <{good}").returncode == 0
    assert values("checked") == [f"k:{i}" for i in range(1, 1500)]


def test_invalid_stream():
    """A stream stops at the invalid line.

    Exactly the records before the invalid line are sent, also if the topic rejects it."""
    create("-c", "max.message.bytes=64k", "stream")
    good = [str(i) for i in range(1500)]
    text = lines(*({"value": value} for value in good))
    for line in ("{", json.dumps({"value": "x" * 100_000})):
        done = bus.busctl("produce", "-J", "stream", stdin=f"{text}\n{line}\n{text}", check=False)
        expect_failure(done, 1, "standard input: line 1502: ", "preceding records were sent")
    assert values("stream") == good * 2


@pytest.mark.step
def test_several_topics():
    """consume reads several topics and patterns."""
    create("-p", 2, "m.a", "m.b", "m.empty", "other")
    for topic in ("m.a", "m.b", "other"):
        bus.busctl("produce", "-p", 1, topic, stdin="1\n2\n")
    bus.busctl("group", "reset", "--execute", "g", "other", "--to", "latest")

    def printed(*arguments):
        return sorted(bus.busctl("consume", "-e", "-f", "%t:%s ", *arguments).stdout.split())

    assert printed("other", "m.a", "other") == ["m.a:1", "m.a:2", "other:1", "other:2"]
    assert printed("-o", "-1", "^m\\.", "m.a", "other") == ["m.a:2", "m.b:2", "other:2"]
    assert printed("-o", "earliest:1", "-p", 1, "m.a", "m.b") == ["m.a:1", "m.b:1"]
    assert printed("-o", "@-1h:latest", "m.a") == ["m.a:1", "m.a:2"]
    assert printed("-o", "latest", "^m") == [] and len(printed("-c", 3, "^m")) == 3
    assert "no topic matches" in bus.busctl("consume", "-e", "^__").stderr
    expect_failure(bus.busctl("consume", "m.a", "missing", check=False), 1, "missing")
    for command in "consume", "consume -w", "consume -G g", "work --print":
        expect_failure(bus.busctl(*command.split(), "orders.*", check=False), 1, "begins with ^")
    expect_failure(bus.busctl("consume", "^(", check=False), 2, "invalid topic pattern")
    expect_failure(bus.busctl("consume", "-p", 0, "^m", check=False), 2, "-p", "pattern")


def test_pattern_follows_topics():
    """A pattern follows new and deleted topics."""
    create("named")
    bus.busctl("produce", "named", stdin="old\n")
    command = [bus.program("busctl"), "--socket", bus.socket, "consume"]
    lonely = bus.spawn([*command, "^live.b"], "lonely")
    reader = bus.spawn([*command, "^live", "named"], "reader")
    expected = []

    def expect(value, topic=None):
        if topic:
            bus.busctl("produce", topic, stdin=f"{value}\n")
        expected.append(value)
        reader.wait_for_line(f"^{value}$")

    expect("old")
    create("live.a")
    expect("first", "live.a")
    create("live.b")
    expect("second", "live.b")
    lonely.wait_for_line("^second$")
    bus.busctl("topic", "rm", "live.a")
    create("live.a")
    expect("recreated", "live.a")
    bus.busctl("topic", "rm", "live.a")
    expect("third", "live.b")
    lonely.signal(signal.SIGINT)
    assert lonely.wait() == 0, lonely.tail()
    bus.busctl("topic", "rm", "named")
    assert reader.wait() == 1 and "named" in reader.err(), reader.tail()
    assert reader.lines() == expected, reader.tail()


def test_added_partitions():
    """consume reads added partitions once, from their beginning, unless -p selects some."""
    create("growing", "grown.a")
    command = [bus.program("busctl"), "--socket", bus.socket, "consume"]
    every = bus.spawn([*command, "growing", "^grown"], "every")
    selected = bus.spawn([*command, "-p", "0", "growing"], "selected")
    expected = []

    def expect(topic, partition):
        expected.append(f"{len(expected)}")
        bus.busctl("produce", "-p", partition, topic, stdin=f"{expected[-1]}\n")
        every.wait_for_line(f"^{expected[-1]}$")

    expect("growing", 0)
    selected.wait_for_line("^0$")
    for topic in "growing", "grown.a":
        bus.busctl("topic", "alter", topic, "-p", 3)
        expect(topic, 2)

    create("grown.b")  # consume makes a new assignment, which must keep the positions
    expect("grown.b", 0)
    for topic, partition in ("growing", 2), ("grown.a", 2), ("growing", 0):
        expect(topic, partition)
    selected.wait_for_line("^6$")
    assert every.lines() == expected and selected.lines() == ["0", "6"]
    assert every.stop() == selected.stop() == 0


def test_named_topic_deleted_with_matching():
    """consume fails if a named topic is deleted together with a matching one."""
    create("both", "pair.a")
    bus.busctl("produce", "both", stdin="read\n")
    command = [bus.program("busctl"), "--socket", bus.socket, "consume", "^pair", "both"]
    reader = bus.spawn(command, "pair")
    reader.wait_for_line("^read$")
    reader.signal(signal.SIGSTOP)
    reader.wait_stopped()
    bus.busctl("topic", "rm", "both", "pair.a")
    reader.signal(signal.SIGCONT)
    assert reader.wait() == 1 and "both" in reader.err(), reader.tail()


def test_formats():
    """consume -f prints hex, Base64 and dates."""
    create("-c", "retention.ms=unlimited", "styles")
    header = {"key": "h", "value": "\0\1"}
    record = {"value": encoded(BINARY), "timestamp": 1785592800250, "headers": [header]}
    bus.busctl("produce", "-J", "styles", stdin=lines(record))
    tokens = "%{hex}s|%{base64}s|%{hex}k|%{hex}h|%{date}T|%{%d.%m. %H:%M}T|%T"
    done = shell(f"busctl consume -e -f '{tokens}' styles", TZ="XYZ-2")
    expected = [BINARY.hex(), encoded(BINARY)["base64"], "", "h=0001"]
    expected += ["2026-08-01T16:00:00.250+0200", "01.08. 16:00", "1785592800250"]
    assert done.stdout.split("|") == expected, done
    expect_failure(bus.busctl("consume", "-f", "%{oct}s", "styles", check=False), 2, "'%{oct}s'")


@pytest.mark.step
def test_confirmations():
    """Each change is confirmed."""
    for words, *expected in (
        ["topic create a b", "topic a: created", "topic b: created"],
        ["topic create --if-not-exists -p 1 a c", "topic a: already exists", "topic c: created"],
        ["topic alter a -c segment.ms=1w", "topic a: segment.ms set to 1w"],
        ["topic create --if-not-exists -r 1 a -c segment.ms=7d", "topic a: already exists"],
        ["topic alter a -p 2", "topic a: partitions increased to 2"],
        ["topic alter a -r 1", "topic a: replication factor set to 1"],
        ["config unset -t a segment.ms", "topic a: segment.ms unset"],
        ["config set num.partitions=2", "setting num.partitions: set to 2"],
        ["config unset num.partitions", "setting num.partitions: unset"],
        ["acl add -x anna -t a -o read,write", "principal User:anna: 2 allow ACLs added"],
        ["user add anna", "user anna: added"],
        ["user passwd anna", "user anna: password changed"],
        ["user rm anna", "user anna: deleted"],
        ["group rm g", "group g: deleted"],
        ["topic rm --if-exists b d", "topic b: deleted", "topic d: does not exist"],
        ["--json topic rm c", '{"topic":"c","result":"deleted"}'],
    ):
        done = bus.busctl(*words.split(), stdin="a password\n")
        assert done.stdout.splitlines() == expected, done
        assert "acl add anna" in done.stderr if words == "user add anna" else not done.stderr, done
    done = bus.busctl("topic", "create", "a", "e", check=False)
    assert (done.returncode, done.stdout) == (1, "topic e: created\n"), done
    for options, status, difference in (
        ("-p 3", 0, "keeps partitions=2 instead of 3"),
        ("-r 2", 0, "keeps replicas=1 instead of 2"),
        ("-c access.read=self", 1, "access.read=* instead of self"),
        ("--memory 8m", 0, "storage.type=disk instead of memory"),
        ("-c retention.ms=soon", 1, "retention.ms"),
    ):
        done = bus.busctl("topic", "create", "--if-not-exists", "a", *options.split(), check=False)
        assert min(done.returncode, 1) == status and difference in done.stderr, done
    done = bus.busctl("topic", "create", "--if-not-exists", "a/b", check=False)
    assert (done.returncode, done.stdout) == (1, ""), done


@pytest.mark.step
def test_aliases():
    """The aliases ls and rm work."""
    for group in ("topic", "group", "acl", "user", "config"):
        assert bus.busctl(group, "ls").stdout == bus.busctl(group, "list").stdout
    assert len(bus.json("acl", "rm", "--open", "anna")) == 2
    assert "Alias: cluster rm" in bus.busctl("help", "cluster", "rm").stdout
    expect_failure(bus.busctl("ls", check=False), 2, "did you mean 'topic list' or")


def test_units():
    """Sizes and durations take units, and may be unlimited."""
    create("units", "-m", "8MiB", "-c", "retention.ms=2w", "-c", "flush.ms=unlimited")
    bus.busctl("config", "set", "offsets.retention.minutes=2d", "quota.producer.default=1GB")
    rows = bus.json("config", "ls", "-t", "units") + bus.json("config", "ls", "-b")
    found = {row["name"]: row["value"] for row in rows}
    expected = {
        "segment.bytes": 2 << 20,
        "retention.ms": 14 * 86400_000,
        "flush.ms": (1 << 63) - 1,
        "offsets.retention.minutes": 2880,
        "quota.producer.default": 10**9,
    }
    assert {name: int(found[name]) for name in expected} == expected
    bus.busctl("produce", "-X", "buffer.memory=1GB", "--linger", "1s", "units")
    bus.busctl("top", "-b", "-n", 1, "-d", "100ms")
    for words in ("topic describe units", "config ls", "config ls -b", "config explain flush.ms"):
        text = bus.busctl(*words.split()).stdout
        assert "unlimited" in text and "92233720368" not in text, (words, text)
    done = bus.busctl("topic", "alter", "units", "-c", "flush.ms=1y", check=False)
    expect_failure(done, 1, "from 0 to unlimited", "h, d, w")
    expect_failure(bus.busctl("topic", "create", "x", "-m", "1w", check=False), 2, "1GB")


def test_restart():
    """busd stops and starts again."""
    bus.expect_restart()
