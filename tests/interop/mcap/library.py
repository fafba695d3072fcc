# SPDX-License-Identifier: Apache-2.0
"""MCAP's own library, @mcap/core, reads what `export` writes, and `replay` reads its files."""

import json
import os
import re
import zlib

import harness
import pytest

MODULES = harness.BUILD / "tests/interop/clients/node_modules"
OLD_MS = 1_700_000_000_000

pytestmark = pytest.mark.needs("@mcap/core", found=(MODULES / "@mcap/core").exists())
bus = harness.Bus(settings=harness.SMALL_SEGMENTS)


def library(*arguments, stdin=None):
    script = harness.SOURCE / "tests/interop/mcap/library.js"
    env = {**os.environ, "NODE_PATH": str(MODULES)}

    # Node.js can deadlock at its exit, if a compiler thread then waits for a garbage collection.
    done = bus.run("node", "--single-threaded", script, *arguments, env=env, stdin=stdin)
    assert done.returncode == 0, done.stderr[-2000:]
    return done.stdout


def write(contents, **options):
    path = bus.directory / "foreign.mcap"
    library("write", path, stdin=json.dumps({**contents, "options": options}))
    return path


def export(*arguments):
    path = bus.directory / "own.mcap"
    path.unlink(missing_ok=True)
    bus.busctl("export", "-O", path, *arguments)
    data = path.read_bytes()
    summary = int.from_bytes(data[-28:-20], "little")
    assert zlib.crc32(data[: summary - 13]).to_bytes(4, "little") == data[summary - 4 : summary]
    return json.loads(library("read", path))


def replay(path, prefix, *arguments, check=True):
    options = ["--prefix", prefix, "--create", "-s", "max", "--keep-timestamps"]
    return bus.busctl("-J", "replay", "--file", path, *options, *arguments, check=check)


def produce(topic, pairs):
    bus.busctl("topic", "create", topic, "-p", "2")
    rows = [{"key": k, "value": v, "timestamp": OLD_MS + i} for i, (k, v) in enumerate(pairs)]
    bus.busctl("produce", "-J", topic, stdin="\n".join(map(json.dumps, rows)))


def values(topic):
    return [row["value"] for row in bus.json("consume", "-e", topic)]


def by_channel(contents):
    return {
        (channel["topic"], channel["encoding"]): [m[2] for m in contents["messages"] if m[0] == i]
        for i, channel in enumerate(contents["channels"])
    }


def nanoseconds(i):
    return str((OLD_MS + i) * 10**6)


def ros_channel(name):
    return {
        "topic": name,
        "encoding": "cdr",
        "metadata": {"offered_qos_profiles": f"- depth: {len(name)}"},
        "schema": ["test_msgs/msg/Text", "ros2msg", "string data"],
    }


# One topic after the other, each with its newest message first.
BAG = {
    "profile": "ros2",
    "channels": [ros_channel(name) for name in ("/imu/data", "/imu_data", "/silent")],
    "messages": [[i % 2, nanoseconds(i), f"m{i}"] for i in (6, 4, 2, 0, 7, 5, 3, 1)],
}


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


def test_chunks():
    """The library reads an export by its index and as a stream."""
    texts = [f"{i:1000}" for i in range(2000)]
    produce("bulk", [(str(i), text) for i, text in enumerate(texts)])
    contents = export("bulk")
    assert contents["messages"] == [[0, nanoseconds(i), text] for i, text in enumerate(texts)]
    assert contents["chunks"] == ["zstd"] * 3 and len(contents["attachments"]) == 3
    assert contents["channels"][0]["schema"] == ["bulk", "", ""]
    assert export("bulk", "--from", "end")["messages"] == []


def test_json_values():
    """JSON gets a schema, and other values another channel."""
    first = {"n": 1, "o": {"s": "", "z": None}, "a": [{"b": True}]}
    first |= {"mixed": [1, ""], "nested": [[]], "empty": []}
    good = [json.dumps(first), " { } ", r'{"\ud83d\ude00\n":[-0.5E+300,false]}']
    bad = ["ON", "", "21.5", "[1]", "{", "{}x", '{"a":1,}', '{"a" 1}', "{1:1}"]
    fields = ["01", "1.", "-", "1e999", "NaN", "tru", "[1}", '"\n"', r'"\ud83d"', r'"\x"', r'"\u1"']
    bad += ['{"a":%s}' % field for field in [*fields, "[" * 64 + "]" * 64]]
    binary = {"base64": "eyL/IjoxfQ=="}
    produce("mixed", [("k", value) for value in [*good, None, *bad, binary]])
    contents = export("mixed")
    expected = {("mixed", "json"): good, ("mixed#raw", "raw"): [*bad, '{"\xff":1}']}
    assert by_channel(contents) == expected, contents

    def fields_of(**properties):
        return {"type": "object", "properties": properties}

    _, encoding, schema = contents["channels"][0]["schema"]
    assert encoding == "jsonschema" and json.loads(schema) == fields_of(
        n={"type": "number"},
        o=fields_of(s={"type": "string"}),
        a={"type": "array", "items": fields_of(b={"type": "boolean"})},
    ), schema
    assert list(by_channel(export("mixed", "--encoding", "cbor"))) == [("mixed", "cbor")]


def test_keys():
    """With --channel-per-key, each key gets a channel."""
    pairs = [("a/1", "ON"), ("a/1", "{}"), ("a/1#json", "x"), ({"base64": "/wA="}, "y")]
    produce("keyed", [*pairs, (None, "z"), ("k" * 256, "long")])
    assert by_channel(export("keyed", "--channel-per-key")) == {
        ("keyed/a/1", "raw"): ["ON"],
        ("keyed/a/1#json", "json"): ["{}"],
        ("keyed/a/1%23json", "raw"): ["x"],
        ("keyed/%FF%00", "raw"): ["y"],
        ("keyed", "raw"): ["z", "long"],
    }


def test_rewritten():
    """A rewritten export is replayed without its keys."""
    produce("edited", [("k", "a"), ("k", None), ("k", "b")])
    done = replay(write(export("edited")), "re.")
    assert "has rewritten this file" in done.stderr, done
    rows = bus.json("consume", "-e", "re.edited")
    assert [(row["key"], row["value"]) for row in rows] == [(None, "a"), (None, "b")], rows


@pytest.mark.needs("lz4")
def test_layouts():
    """Each compression is replayed, with and without an index or chunks."""
    no_summary = dict.fromkeys(("repeatSchemas", "repeatChannels", "useStatistics"), False)
    for prefix, is_indexed, options in (
        ("none.", True, {}),
        ("zstd.", True, {"compression": "zstd"}),
        ("lz4.", True, {"compression": "lz4"}),
        ("unindexed.", False, {"useChunkIndex": False, "useSummaryOffsets": False, **no_summary}),
        ("unchunked.", False, {"useChunks": False}),
    ):
        path = write(BAG, chunkSize=60, **options)
        done = replay(path, prefix, "--from", OLD_MS + 1, "--to", OLD_MS + 7)
        assert f"/imu_data becomes topic {prefix}imu_data-2" in done.stderr, done
        step = 1 if is_indexed else -1
        assert values(prefix + "imu.data") == ["m2", "m4", "m6"][::step], prefix
        assert values(prefix + "imu_data-2") == ["m1", "m3", "m5"][::step], prefix
    path.write_bytes(path.read_bytes().replace(b"m3", b"m9"))
    harness.expect_failure(replay(path, "bad.", check=False), 1, "data section is corrupt")


def test_ros_bag():
    """A ROS 2 bag keeps its channels."""

    def expect_bag(pattern):
        contents = export(pattern)
        assert (contents["profile"], contents["channels"]) == ("ros2", BAG["channels"]), contents
        assert contents["messages"] == sorted(BAG["messages"], key=lambda message: message[1])

    path = write(BAG)
    replay(path, "bag.", "/imu_data")
    replay(path, "bag.", "^/imu/", "/silent")
    expect_bag("^bag|^__")
    replay(bus.directory / "own.mcap", "again.")
    expect_bag("^again")
    settings = bus.busctl("topic", "describe", "__mcap_channels").stdout
    assert re.search(r"access\.read\W+self", settings), settings
    assert re.search(r"access\.write\W+self", settings), settings

    other = {"profile": "", "channels": [ros_channel("/imu.data")], "messages": []}
    harness.expect_failure(replay(write(other), "bag.", check=False), 1, "name or schema differs")
    bus.busctl("topic", "delete", "-y", "bag.silent")
    produce("bag.silent", [(None, "new")])
    assert by_channel(export("bag.silent")) == {("bag.silent", "raw"): ["new"]}
    done = replay(write(BAG), "bag.", "/silent")
    assert "bag.silent already has other records" in done.stderr, done
    assert by_channel(export("bag.silent")) == {("bag.silent", "raw"): ["new"]}


def test_large():
    """Large messages, overlapping chunks and odd names are replayed."""
    names = ["/camera", "", "/a b\n", "x" * 300, "x" * 301]
    channels = [{**ros_channel(name), "schema": None} for name in names]
    messages = [[0, nanoseconds(i % 2), "x"] for i in range(40)]
    contents = {"profile": "", "channels": channels, "messages": messages}
    path = write(contents, compression="zstd", padding=1100_000, chunkSize=2 << 20)
    done = replay(path, "", "-n")
    summary = json.loads(done.stdout)
    assert "chunks overlap in time" in done.stderr and summary["records"] == 40, done
    targets = [row["into"] for row in summary["topics"]]
    assert targets == ["camera", "unnamed", "a_b_n", "x" * 249, "x" * 238 + "-2"], targets

    with harness.Bus() as default:
        default.start()
        path = write({**contents, "messages": messages[:2]}, padding=3 << 20)
        default.busctl("replay", "--file", path, "/camera", "--into", "images", "--create")
        assert default.busctl("consume", "-e", "-f", "%S ", "images").stdout == f"{3 << 20} " * 2


def test_busd_shuts_down_cleanly():
    """busd shuts down cleanly."""
    assert bus.stop() == 0, bus.busd.tail()
