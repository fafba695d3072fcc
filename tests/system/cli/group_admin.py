# SPDX-License-Identifier: Apache-2.0
"""Tests the commands that show and change offsets: busctl group, topic offsets and topic
delete-records."""

import struct
import sys
import time

import wire_member
import harness
import pytest
from harness import expect_failure

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection  # noqa: E402

HOUR_MS = 3600 * 1000
LONG_SESSION_MS = 60000

bus = harness.Bus(settings={**harness.SMALL_SEGMENTS, **wire_member.SETTINGS})


@pytest.fixture(scope="module", autouse=True)
def running_bus():
    with bus:
        bus.start()
        yield


def create(topic, partitions=2, records=10):
    """Creates a topic with `records` records in each partition."""
    bus.busctl("topic", "create", topic, "-p", partitions)
    for number in range(partitions):
        bus.busctl("produce", "-p", number, topic, stdin="x\n" * records)
    return topic


def create_with_timestamps(topic, times):
    """Creates a topic with one partition whose records have these timestamps."""
    bus.busctl("topic", "create", topic)
    path = bus.directory / f"{topic}.script"
    path.write_text("".join(f"{time_ms} - 78\n" for time_ms in times))
    with open(path, encoding="utf-8") as text:
        worker = bus.worker("script", topic, 0, 0, stdin=text)
        assert worker.wait() == 0, worker.tail()
    return topic


def reset(group, *arguments, **options):
    return bus.json("group", "reset", "--execute", group, *arguments, **options)


def describe(group, *arguments):
    (one,) = bus.json("group", "describe", *arguments, group)
    return one


def committed(group):
    return {
        (row["topic"], row["partition"]): row["committed"] for row in describe(group)["partitions"]
    }


def groups():
    return {row["group"]: row for row in bus.json("group", "list")}


def encode_assignment(topic, *partitions):
    """Returns an assignment in Kafka's consumer protocol, as a string: all its bytes are below
    128."""
    raw = struct.pack(">hi", 0, 1) + wire_member.text(topic)
    raw += struct.pack(f">i{len(partitions)}i", len(partitions), *partitions) + struct.pack(">i", 0)
    return raw.decode()


def member(group, topic, *partitions):
    """Joins a group as its only member."""
    one = wire_member.Member(bus, "painter", group, topic, LONG_SESSION_MS)
    one.start_join()
    error, listed = one.read_join()
    assert error == 0 and listed == [one.id], (error, listed)
    one.send_sync(
        {one.id: encode_assignment(topic, *partitions) if partitions else "\x01own words"}
    )
    assert one.read_sync() == 0
    return one


def leave(one):
    body = wire_member.text(one.group) + struct.pack(">i", 1) + wire_member.text(one.id)
    response = one.request(wire_member.LEAVE, 3, body + struct.pack(">h", -1))
    response.number("i")
    assert response.number("h") == 0


# ---- list and describe --------------------------------------------------------------------------


def test_group_list():
    """Group list."""
    assert groups() == {} and bus.busctl("group", "list").stdout == ""
    create("listed"), create("listed2")
    reset("lister", "listed", "--to", "offset", "4")
    reset("lister", "listed2:1", "--to", "end")
    row = groups()["lister"]
    expected = {
        "group": "lister",
        "type": "classic",
        "state": "Empty",
        "members": 0,
        "lag": 12,
        "topics": "listed,listed2",
    }
    assert row == expected, row
    one = member("live-lister", "listed", 0, 1)
    row = groups()["live-lister"]
    assert row["state"] == "Stable" and row["members"] == 1 and row["topics"] == "listed", row
    text = bus.busctl("group", "list").stdout
    assert "GROUP" in text and "live-lister" in text and "listed,listed2" in text, text
    leave(one)
    row = groups()["live-lister"]
    assert row["state"] == "Empty" and row["members"] == 0 and row["topics"] is None, row


def test_group_describe():
    """Group describe."""
    create("shown", 3)
    one = member("shower", "shown", 0, 1)
    assert one.commit(7) == 0
    description = describe("shower", "--members")
    assert description["state"] == "Stable" and description["assignor"] == "range", description
    assert (
        description["protocol"] == "consumer"
        and description["member_count"] == 1
        and description["lag"] == 3
    )
    assert (description["type"], description["epoch"]) == ("classic", None), description
    first, second = description["partitions"]
    assert first["topic"] == "shown" and first["partition"] == 0, first
    assert (first["committed"], first["log_start"], first["log_end"], first["lag"]) == (
        7,
        0,
        10,
        3,
    ), first
    assert (
        first["member"] == one.id
        and first["client"] == "painter"
        and first["host"].startswith("unix:")
    )
    # The second partition has no committed offset, so its lag is unknown.
    assert (second["partition"], second["committed"], second["lag"]) == (1, None, None), second
    assert second["log_end"] == 10 and second["member"] == one.id, second
    (info,) = description["members"]
    assert info["member"] == one.id and info["assignment"] == "shown:0,1", info
    assert info["partitions"] == 2 and info["lag"] == 3 and info["instance"] is None, info
    assert (info["type"], info["epoch"]) == ("classic", None), info
    assert "members" not in describe("shower")
    text = bus.busctl("group", "describe", "--members", "shower").stdout
    assert "COMMITTED" in text and one.id in text and "shown:0,1" in text, text
    leave(one)
    rows = describe("shower")["partitions"]
    assert [(row["partition"], row["member"], row["lag"]) for row in rows] == [(0, None, 3)], rows
    done = bus.busctl("group", "describe", "no-such", "shower", check=False)
    expect_failure(done, 1, "group no-such does not exist", "group list")
    assert "shower" in done.stdout, "the other group must still be shown"


def test_consumer_group():
    """Every command works on a consumer group.

    A classic group is converted, shown in mid-rebalance, emptied, reset and deleted."""
    create("modern")
    old = member("mixed", "modern", 0, 1)
    assert old.commit(7) == 0
    with connection.Client(bus.socket, "newcomer") as client:

        def heartbeat(epoch, **fields):
            ids = {"GroupId": "mixed", "MemberId": "new", "InstanceId": "till-1"}
            response = client.call("ConsumerGroupHeartbeat", 1, **ids, MemberEpoch=epoch, **fields)
            assert response["ErrorCode"] == 0, response
            if response["Assignment"] and not fields:
                heartbeat(response["MemberEpoch"], **response["Assignment"])
            return response["MemberEpoch"]

        def members():
            rows = describe("mixed", "-m")["members"]
            return [(m["member"], m["type"], m["epoch"], m["partitions"]) for m in rows]

        first = {"RebalanceTimeoutMs": LONG_SESSION_MS, "TopicPartitions": []}
        epoch = heartbeat(0, SubscribedTopicNames=["modern"], **first)
        shown = describe("mixed")
        fields = [shown[key] for key in ("type", "state", "epoch", "assignor", "lag")]
        assert fields == ["consumer", "Reconciling", epoch, "uniform", 3], shown
        assert members() == [(old.id, "classic", old.generation, 2), ("new", "consumer", epoch, 0)]
        row = groups()["mixed"]
        assert (row["type"], row["members"], row["topics"]) == ("consumer", 2, "modern"), row
        listed = {row["client_id"]: row["group"] for row in bus.json("client", "list")}
        assert listed["newcomer"] == "mixed", listed

        bus.busctl("group", "remove-member", "mixed", old.id)
        heartbeat(epoch)
        shown = describe("mixed", "-m")
        assert shown["state"] == "Stable" and shown["members"][0]["assignment"] == "modern:0,1"
        assert [row["client"] for row in shown["partitions"]] == ["newcomer"] * 2, shown
        heartbeat(-2)
        assert members() == [("new", "consumer", -2, 2)]
    for command in ("delete", "mixed"), ("reset", "mixed", "--to", "end"):
        expect_failure(bus.busctl("group", *command, check=False), 1, "1 member: till-1 (client")
    done = bus.busctl("group", "delete-offsets", "mixed", "modern", check=False)
    expect_failure(done, 1, "members subscribed to topic modern")
    bus.busctl("group", "remove-member", "mixed", "till-1")
    reset("mixed", "--to", "end")
    assert committed("mixed") == {("modern", 0): 10, ("modern", 1): 10}
    assert (groups()["mixed"]["type"], groups()["mixed"]["state"]) == ("consumer", "Empty")
    bus.busctl("group", "delete", "mixed")
    assert "mixed" not in groups()


def test_custom_assignment_format():
    """Group describe with an unknown assignment format.

    An assignment in an unknown format cannot be shown, but the rest of the group can."""
    create("foreign")
    one = member("foreigner", "foreign")
    (info,) = describe("foreigner", "--members")["members"]
    assert info["partitions"] is None and info["assignment"] is None, info
    leave(one)


# ---- reset --------------------------------------------------------------------------------------


def test_reset_targets():
    """Group reset --to each kind of target."""
    create("placed")
    for target, offset in (
        (("beginning",), 0),
        (("end",), 10),
        (("offset", "4"), 4),
        (("4k",), None),  # past the log end
        (("shift", "-3"), 7),
        (("shift", "+2"), 9),
        (("shift 1",), 10),
        (("6",), 6),
        (("time", "-1h"), 0),
        (("@-1h",), 0),
        (("time", "2001-01-01"), 0),
    ):
        done = bus.busctl(
            "--json", "group", "reset", "--execute", "placer", "placed", "--to", *target
        )
        expected = 10 if offset is None else offset
        assert set(committed("placer").values()) == {expected}, (target, done)
        if offset is None:
            assert "2 of 2 partitions" in done.stderr and "past the log end" in done.stderr, done
    rows = reset("placer", "placed:1", "--to", "offset", "3")
    assert rows == [
        {
            "topic": "placed",
            "partition": 1,
            "committed": 0,
            "new_offset": 3,
            "new_lag": 7,
            "done": True,
            "remark": None,
        }
    ], rows
    assert committed("placer") == {("placed", 0): 0, ("placed", 1): 3}


def test_reset_scope():
    """Group reset of partitions, topics or all topics.

    Without topics, a reset covers all partitions of the topics that the group has offsets
    for."""
    create("wide", 3), create("wider"), create("other")
    reset("scoped", "wide:0,2", "wider:1", "--to", "offset", "5")
    assert sorted(committed("scoped")) == [("wide", 0), ("wide", 2), ("wider", 1)]
    done = bus.busctl("group", "reset", "--execute", "scoped", "--to", "shift", "-1")
    assert "2 of 5 partitions: no committed offset to shift" in done.stderr, done
    assert "nothing committed" in done.stdout, done
    assert sorted(committed("scoped").values()) == [4, 4, 4]
    reset("scoped", "--to", "end")
    assert len(committed("scoped")) == 5 and set(committed("scoped").values()) == {10}
    rows = reset("scoped", "wide:0-1", "wide:1,2", "--to", "beginning")
    assert [row["partition"] for row in rows] == [0, 1, 2], "each partition must appear once"


def test_dry_run():
    """Group reset --dry-run and --execute."""
    create("dry")
    reset("drier", "dry", "--to", "offset", "5")
    done = bus.busctl("--json", "group", "reset", "drier", "--to", "beginning", "--dry-run")
    assert (
        '"done":false' in done.stdout and '"new_offset":0' in done.stdout and not done.stderr
    ), done
    assert set(committed("drier").values()) == {5}
    done = bus.busctl("group", "reset", "made-up", "dry", "-n", "--to", "end")
    assert (
        "group made-up does not exist; the reset creates it" in done.stderr
        and "made-up" not in groups()
    ), done
    done = bus.busctl("group", "reset", "drier", "--to", "beginning")  # as from a script
    assert "use --execute" in done.stderr and set(committed("drier").values()) == {5}, done
    reset("drier", "--to", "beginning")
    assert set(committed("drier").values()) == {0}
    expect_failure(
        bus.busctl("group", "reset", "drier", "-n", "--execute", "--to", "end", check=False),
        2,
        "mutually exclusive",
    )


def delete_records(topic, offset):
    """Sends DeleteRecords to move the log start of partition 0 to `offset`."""
    client = wire_member.Member(bus, "cutter")
    body = (
        struct.pack(">i", 1) + wire_member.text(topic) + struct.pack(">iiqi", 1, 0, offset, 30000)
    )
    response = client.request(21, 0, body)
    response.number("i"), response.number("i"), response.text(), response.number("i")
    assert (response.number("i"), response.number("q"), response.number("h")) == (0, offset, 0)


def test_below_log_start():
    """Group reset to an offset before the log start."""
    create("short", 1, 100)
    reset("shorter", "short", "--to", "offset", "20")
    delete_records("short", 50)
    (row,) = describe("shorter")["partitions"]
    assert (row["committed"], row["log_start"], row["lag"]) == (20, 50, 50), row
    for target in (("shift", "0"), ("shift", "-30"), ("offset", "7")):
        done = bus.busctl("--json", "group", "reset", "--execute", "shorter", "--to", *target)
        assert "1 of 1 partitions: the offset is before the log start" in done.stderr, done
        assert '"new_offset":50' in done.stdout and '"remark":"log start"' in done.stdout, done
    assert committed("shorter") == {("short", 0): 50}


def test_future():
    """Group reset --to time, including future times."""
    now = int(time.time() * 1000)
    create_with_timestamps("clock", [now - 2 * HOUR_MS, now - HOUR_MS, now - 1000])
    target = ("--to", "time", str(now + HOUR_MS))
    done = bus.busctl("--json", "group", "reset", "--execute", "clocker", "clock", *target)
    assert "is in the future" in done.stderr and "reset to the end" in done.stderr, done
    assert '"remark":"no record that recent"' in done.stdout and committed("clocker") == {
        ("clock", 0): 3
    }
    done = bus.busctl("group", "reset", "--execute", "clocker", "--to", "time", "-90m")
    assert done.stderr == "" and committed("clocker") == {("clock", 0): 1}, done
    # A record with a future timestamp is found.
    create_with_timestamps("ahead", [now, now + 3 * HOUR_MS])
    reset("clocker", "ahead", "--to", "time", str(now + HOUR_MS))
    assert committed("clocker")[("ahead", 0)] == 1


def test_active_group():
    """A group with active members cannot be changed."""
    create("busy")
    one = member("worker", "busy", 0, 1)
    assert one.commit(3) == 0
    hint = (one.id, "painter", "unix:", "stop it")
    expect_failure(
        bus.busctl("group", "reset", "worker", "--to", "end", check=False), 1, "1 member:", *hint
    )
    expect_failure(
        bus.busctl("group", "reset", "worker", "busy", "-n", "--to", "end", check=False), 1, *hint
    )
    expect_failure(bus.busctl("group", "delete", "worker", check=False), 1, "1 member:", *hint)
    done = bus.busctl("group", "delete-offsets", "worker", "busy", check=False)
    expect_failure(done, 1, "members subscribed to topic busy", "stop them")
    assert committed("worker")[("busy", 0)] == 3
    # Offsets of topics that no member subscribes to can still be deleted.
    create("left")
    leave(one)
    reset("worker", "left", "--to", "end")
    one = member("worker", "busy", 0)
    bus.busctl("group", "delete-offsets", "worker", "left")
    assert sorted(topic for topic, _ in committed("worker")) == ["busy"]
    leave(one)
    reset("worker", "--to", "end")
    assert set(committed("worker").values()) == {10}
    bus.busctl("group", "delete", "worker")
    assert "worker" not in groups()


def test_static_member():
    """A stopped static member stays in its group.

    A static member stays in the group after it exits, so that it gets its partitions back."""
    create("fixed")
    settings = ("-X", "group.instance.id=me", "-X", f"session.timeout.ms={LONG_SESSION_MS}")
    bus.busctl("consume", "-G", "fixer", *settings, "-c", "1", "fixed")
    (one,) = describe("fixer", "--members")["members"]
    assert one["instance"] == "me" and one["client"] == "busctl", one
    done = bus.busctl("group", "reset", "fixer", "--to", "end", check=False)
    expect_failure(done, 1, "1 member: me (client", "session.timeout.ms", "group remove-member")
    bus.busctl("group", "remove-member", "fixer", "me")
    reset("fixer", "--to", "end")


def test_remove_member():
    """Group remove-member.

    A member that disappeared without leaving can be removed before its session expires."""
    create("parted")
    one = member("parter", "parted", 0, 1)
    one.socket.close()
    expect_failure(
        bus.busctl("group", "remove-member", "parter", "you", check=False),
        1,
        "parter has no member you",
    )
    expect_failure(
        bus.busctl("group", "remove-member", "no-such", one.id, check=False),
        1,
        "no-such has no member",
    )
    expect_failure(bus.busctl("group", "remove-member", "parter", check=False), 2, "missing")
    done = bus.busctl("group", "remove-member", "parter", "you", one.id, check=False)
    expect_failure(done, 1, "no member you")
    assert groups()["parter"]["state"] == "Empty", "the valid member must still be removed"


def test_hostile_names():
    """Control characters in names are escaped.

    Control characters in client ids are escaped, so they cannot control the terminal."""
    create("loud")
    one = wire_member.Member(bus, "e\x1b[2Jvil\n", "loud", "loud", LONG_SESSION_MS)
    one.start_join()
    assert one.read_join()[0] == 0
    done = bus.busctl("group", "reset", "loud", "--execute", "--to", "end", check=False)
    expect_failure(done, 1, "e\\x1b[2Jvil\\n", "1 member")
    text = bus.busctl("group", "describe", "-m", "loud").stdout
    assert "\x1b" not in done.stderr + text and "e\\x1b[2Jvil\\n" in text, (done, text)
    leave(one)


# ---- deleting -----------------------------------------------------------------------------------


def test_delete_groups_and_offsets():
    """Group delete and delete-offsets."""
    create("gone"), create("kept")
    reset("doomed", "gone", "kept", "--to", "end")
    reset("doomed2", "gone", "--to", "end")
    done = bus.busctl("group", "delete-offsets", "doomed", "gone:1", "kept")
    assert done.stdout == "group doomed: offsets of 3 partitions deleted\n", done
    assert done.stderr == "" and sorted(committed("doomed")) == [("gone", 0)], done
    expect_failure(
        bus.busctl("group", "delete-offsets", "doomed", "kept", check=False),
        1,
        "no committed offsets for these partitions",
    )
    expect_failure(
        bus.busctl("group", "delete-offsets", "no-such", "kept", check=False),
        1,
        "group no-such does not exist",
    )
    expect_failure(
        bus.busctl("group", "delete-offsets", "doomed", "no-topic", check=False),
        1,
        "topic no-topic does not exist",
    )
    expect_failure(
        bus.busctl("group", "delete-offsets", "doomed", "gone:7", check=False), 1, "partition 7"
    )
    expect_failure(bus.busctl("group", "delete-offsets", "doomed", check=False), 2, "missing")
    done = bus.busctl("group", "delete", "doomed", "no-such", "doomed2", check=False)
    expect_failure(done, 1, "group no-such does not exist", "group list")
    assert "doomed" not in groups() and "doomed2" not in groups()


def test_empty_group_id():
    """A group with an empty id.

    Older Java clients commit under the empty group id by default."""
    old = wire_member.Member(bus, "old", group="", topic=create("unnamed", partitions=1))
    assert old.commit(4) == 0 and committed("") == {("unnamed", 0): 4}
    reset("", "--to", "end")
    assert groups()[""]["state"] == "Empty" and committed("") == {("unnamed", 0): 10}
    bus.busctl("group", "delete", "")
    assert "" not in groups()


def test_topic_deleted():
    """Deleting a topic deletes its offsets."""
    create("going"), create("staying")
    reset("stayer", "going", "staying", "--to", "end")
    bus.busctl("topic", "delete", "going")
    harness.until(lambda: len(committed("stayer")) == 2, "the offsets to be deleted")
    assert sorted({topic for topic, _ in committed("stayer")}) == ["staying"]
    expect_failure(
        bus.busctl("group", "reset", "stayer", "going", "--to", "end", check=False),
        1,
        "topic going does not exist",
    )


def test_reset_survives_crash():
    """A reset survives a crash of busd."""
    create("durable")
    reset("durables", "durable", "--to", "offset", "6")
    bus.kill()
    bus.start()
    assert set(committed("durables").values()) == {6}


# ---- invalid arguments --------------------------------------------------------------------------


def test_invalid_arguments():
    """Invalid arguments are reported."""
    create("wrong")
    reset("wronger", "wrong", "--to", "end")
    for arguments, code, words in (
        (["group", "reset"], 2, ["missing"]),
        (["group", "reset", "wronger"], 2, ["missing --to"]),
        (["group", "reset", "wronger", "--to"], 2, ["--to"]),
        (
            ["group", "reset", "wronger", "--to", "middle"],
            2,
            ["'middle'", "beginning, end, offset N"],
        ),
        (["group", "reset", "wronger", "--to", "offset"], 2, ["'offset' requires a value"]),
        (["group", "reset", "wronger", "--to", "offset", "-5"], 2, ["offset '-5'"]),
        (["group", "reset", "wronger", "--to", "-5"], 2, ["'-5'", "shift"]),
        (["group", "reset", "wronger", "--to", "time", "soon"], 2, ["invalid time 'soon'"]),
        (["group", "reset", "wronger", "--to", "shift", "far"], 2, ["shift 'far'"]),
        (["group", "reset", "wronger", "wrong:", "--to", "end"], 2, ["wrong:", "0,2-5"]),
        (["group", "reset", "wronger", ":1", "--to", "end"], 2, ["TOPIC:0,2-5"]),
        (["group", "reset", "wronger", "wrong:2", "--to", "end"], 1, ["partition 2", "0 to 1"]),
        (
            ["group", "reset", "wronger", "no-topic", "--to", "end"],
            1,
            ["topic no-topic does not exist"],
        ),
        (["group", "reset", "no-such", "--to", "end"], 1, ["group no-such does not exist"]),
        (["group", "reset", "", "wrong", "--to", "end"], 1, ["a group with an empty name"]),
        (["group", "describe"], 2, ["missing"]),
        (["group", "delete"], 2, ["missing"]),
        (["group", "list", "extra"], 2, ["extra"]),
        (["group", "lst"], 2, ["group list"]),
        (["topic", "offsets", "--at", "soon", "wrong"], 2, ["invalid time 'soon'"]),
        (["topic", "offsets", "no-topic"], 1, ["topic no-topic does not exist"]),
    ):
        done = bus.busctl(*arguments, check=False)
        expect_failure(done, code, *words)
        assert done.stdout == "", done
    assert set(committed("wronger").values()) == {10}


# ---- offsets of topics --------------------------------------------------------------------------


def test_offsets():
    """Topic offsets."""
    now = int(time.time() * 1000)
    # The newest timestamp is not in the last record. On a tie, the first record wins.
    create_with_timestamps("mixed", [now - 5000, now - 1000, now - 3000, now - 1000, now - 4000])
    (row,) = bus.json("topic", "offsets", "mixed")
    expected = {"topic": "mixed", "partition": 0, "start_offset": 0, "end_offset": 5}
    assert row == {**expected, "newest_offset": 1, "newest_time": now - 1000}, row
    (row,) = bus.json("topic", "offsets", "--at", str(now - 3500), "mixed")
    assert (row["at_offset"], row["at_time"]) == (1, now - 1000), row
    (row,) = bus.json("topic", "offsets", "-a", "@-1h", "mixed")
    assert (row["at_offset"], row["at_time"]) == (0, now - 5000), row
    (row,) = bus.json("topic", "offsets", "--at", str(now + HOUR_MS), "mixed")
    assert row["at_offset"] is None, row
    bus.busctl("topic", "create", "void")
    (row,) = bus.json("topic", "offsets", "void")
    assert (row["end_offset"], row["newest_offset"]) == (0, None), row
    create("several", 3)
    rows = bus.json("topic", "offsets", "several:0,2", "mixed")
    assert [(row["topic"], row["partition"]) for row in rows] == [
        ("mixed", 0),
        ("several", 0),
        ("several", 2),
    ]
    text = bus.busctl("topic", "offsets", "several", "void").stdout
    assert "NEWEST TIME" in text and text.count("\n") == 5, text


def start_offsets(topic):
    return [row["start_offset"] for row in bus.json("topic", "offsets", topic)]


def test_records_deleted():
    """Topic delete-records."""
    create("aging", 3)
    (row,) = bus.json("topic", "delete-records", "aging:1", "--before", "offset", "4", "--dry-run")
    assert (row["old_start"], row["new_start"], row["done"]) == (0, 4, False) and start_offsets(
        "aging"
    ) == [0, 0, 0]
    (row,) = bus.json("topic", "delete-records", "aging:1", "--before", "offset", "4")
    assert (row["new_start"], row["end_offset"], row["done"]) == (4, 10, True) and start_offsets(
        "aging"
    ) == [0, 4, 0]
    assert bus.busctl("consume", "-e", "-p", "1", "-f", "%o", "aging").stdout == "456789"
    bus.busctl("topic", "delete-records", "aging", "--before", "2")
    assert start_offsets("aging") == [2, 4, 2], "a log start offset must not decrease"
    bus.busctl("topic", "delete-records", "aging:0,2", "--before", "end")
    assert start_offsets("aging") == [10, 4, 10]
    # An old record that follows a newer one is kept.
    now = int(time.time() * 1000)
    create_with_timestamps("dated", [now - 3 * HOUR_MS, now - 2 * HOUR_MS, now, now - 3 * HOUR_MS])
    bus.busctl("topic", "delete-records", "dated", "--before", "time", "-1h")
    assert start_offsets("dated") == [2]


def test_records_not_deleted():
    """Topic delete-records rejects invalid requests."""

    def attempt(*arguments):
        return bus.busctl("topic", "delete-records", *arguments, check=False)

    create("uneven")
    bus.busctl("produce", "-p", "0", "uneven", stdin="x\n")
    expect_failure(
        attempt("uneven", "--before", "11"), 1, "nothing was deleted", "uneven-1 ends at offset 10"
    )
    expect_failure(
        attempt("uneven", "unknown", "--before", "end"), 1, "topic unknown does not exist"
    )
    expect_failure(attempt("uneven"), 2, "missing --before")
    expect_failure(attempt("uneven", "--before", "time", "soon"), 2, "invalid time 'soon'")
    for target in ("-1h", "beginning", "shift 3"):
        expect_failure(attempt("uneven", "--before", target), 2, "expected end, offset N or time T")
    expect_failure(attempt("uneven", "--before", "time", "99990801140000"), 2, "in the future")
    bus.busctl("topic", "create", "values", "-c", "cleanup.policy=compact")
    for how in ("--yes", "--dry-run"):
        done = attempt("uneven", "values", "--before", "end", how)
        expect_failure(
            done, 1, "nothing was deleted", "values-0", "cleanup.policy does not include delete"
        )
    reset("retainer", "uneven", "--to", "end")
    expect_failure(attempt("__consumer_offsets", "--before", "end"), 1, "internal to busd")
    assert start_offsets("uneven") == [0, 0]


def test_restart():
    """busd stops and starts again."""
    bus.expect_restart()
