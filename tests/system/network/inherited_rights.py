# SPDX-License-Identifier: Apache-2.0
"""Tests that no client reads or writes a closed topic by way of dead letters or replies.

The outsider is a Kafka client without a login. It has all rights on groups and on the topics named
mine*, and may create any topic."""

import contextlib
import os
import socket
import sys

import harness
import kafka_wire
import pytest

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, share  # noqa: E402

TOPIC, GROUP, CLUSTER = 2, 3, 4
ALL, READ, WRITE, CREATE = 2, 3, 4, 5
LITERAL, PREFIXED = 3, 4
TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED = 29, 30, 31
ATTACH_PARTITION = 1000
READER, WRITER, OUTSIDER = 61001, 61002, "ANONYMOUS"
ENABLE = {"errors.deadletterqueue.group.enable": "true"}
TARGET = "errors.deadletterqueue.topic.name"
COPY = {"errors.deadletterqueue.copy.record.enable": "true", "share.auto.offset.reset": "earliest"}

pytestmark = pytest.mark.root
STRICT = pytest.mark.parametrize("w", ["false"], ids=["strict"], indirect=True)


class World:
    """A broker with an administrator, a reader, a writer and the outsider."""

    def __init__(self, stack, mode, method):
        settings = {"listeners": "127.0.0.1:0", "allow.everyone.if.no.acl.found": mode}
        self.bus = stack.enter_context(harness.Bus(settings={**harness.SMALL_SEGMENTS, **settings}))
        self.is_strict, self.method = mode == "false", method
        os.chmod(self.bus.directory, 0o755)
        self.bus.start()
        self.outsider = stack.enter_context(connection.Client(self.bus.kafka()[0]))
        self.admin, self.reader, self.writer = (
            stack.enter_context(self.connect(uid)) for uid in (0, READER, WRITER)
        )
        if self.is_strict:
            self.allow("*", ALL, "*", GROUP)
            self.allow(OUTSIDER, CREATE, "kafka-cluster", CLUSTER)
            self.allow(OUTSIDER, ALL, "mine", pattern=PREFIXED)

    def connect(self, uid):
        with harness.as_user(uid):
            return connection.Client(self.bus.socket)

    def allow(self, user, operation, name, kind=TOPIC, pattern=LITERAL, permission=3):
        acl = {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": pattern}
        acl.update(Principal=f"User:{user}", Operation=operation, PermissionType=permission)
        (row,) = self.admin.call("CreateAcls", 3, Creations=[{**acl, "Host": "*"}])["Results"]
        assert row["ErrorCode"] == 0, row

    def open(self, topic):
        if self.is_strict:
            self.allow(OUTSIDER, ALL, topic)

    def close(self, topic):
        """Leaves the topic to the reader and the writer."""
        if self.is_strict or self.method == "ACLs":
            self.allow(READER, READ, topic)
            self.allow(WRITER, WRITE, topic)
        if self.method == "settings":
            lists = {"access.read": f"user:{READER}", "access.write": f"user:{WRITER}"}
            assert alter(self.admin, topic, lists, TOPIC) == 0
        elif self.is_strict:
            self.allow(OUTSIDER, ALL, topic, permission=2)

    def worker(self, client, group, topic):
        joined = share.heartbeat(client, group, topic, topics=[topic])
        assert joined["ErrorCode"] == 0, joined
        return share.Worker(client, group, joined["Assignment"]["TopicPartitions"][0]["TopicId"])

    def fail_job(self, client, group, topic):
        offset = share.send(self.admin, topic, b"job")
        worker = self.worker(client, group, topic)
        assert worker.take() and worker.ack(share.batch(offset, offset, share.REJECT)) == 0

    def wait_records(self, topic, count):
        harness.until(
            lambda: fixture.fetch(self.admin, topic, version=11)["HighWatermark"] == count,
            f"{count} records in {topic}",
        )


@contextlib.contextmanager
def running_world(mode=None, method="settings"):
    with contextlib.ExitStack() as stack:
        world = World(stack, mode, method)
        yield world
        assert world.bus.stop() == 0
        world.bus.start()


@pytest.fixture
def w(request):
    """A world, whose parameter is the value of allow.everyone.if.no.acl.found."""
    with running_world(getattr(request, "param", None)) as world:
        yield world


def configs(settings):
    return [{"Name": name, "Value": value} for name, value in settings.items()]


def alter(client, name, settings, kind=share.GROUP_RESOURCE):
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs(settings)}
    (row,) = client.call("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    return row["ErrorCode"]


def create(client, name, settings=None):
    topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}
    topics = [{**topic, "Configs": configs(settings or {})}]
    return client.call("CreateTopics", 7, Topics=topics, timeoutMs=30000)["Topics"][0]["ErrorCode"]


def delete(client, name):
    (row,) = client.call("DeleteTopics", 5, TopicNames=[name], TimeoutMs=30000)["Responses"]
    return row["ErrorCode"]


def records(client, topic):
    found = batches.read(fixture.fetch(client, topic, version=11)["Records"])
    return [record for _, batch in found for record in batch]


def write(client, topic, value=b"forged", headers=()):
    batch = batches.build([(fixture.NOW, None, value, headers)])
    return fixture.produce(client, topic, batch)["ErrorCode"]


def rights(client, topic):
    codes = {"r": fixture.fetch(client, topic, version=11)["ErrorCode"], "w": write(client, topic)}
    assert set(codes.values()) <= {0, TOPIC_DENIED}, codes
    return "".join(right for right, code in codes.items() if code == 0)


def queue_closed_later(w):
    w.bus.busctl("queue", "create", "pay", "-t", "orders")
    w.open("orders")
    assert rights(w.outsider, "pay.dead") == "rw"
    w.close("orders")
    w.fail_job(w.reader, "pay", "orders")
    w.wait_records("pay.dead", 2)
    assert [rights(c, "pay.dead") for c in (w.reader, w.writer, w.outsider)] == ["r", "w", ""]
    assert delete(w.outsider, "pay.dead") == TOPIC_DENIED
    assert alter(w.outsider, "pay", {TARGET: "mine"}) == GROUP_DENIED
    assert alter(w.outsider, "own", {TARGET: "pay.dead"}) == TOPIC_DENIED
    changed = alter(w.outsider, "pay", {"share.delivery.count.limit": "1"})
    assert changed == (0 if w.is_strict else GROUP_DENIED)  # an ACL on the group permits it
    assert delete(w.admin, "orders") == 0
    assert [rights(c, "pay.dead") for c in (w.reader, w.outsider)] == ["r", ""]


def shared_and_recreated(w):
    for name in "ab":
        assert create(w.admin, name) == alter(w.admin, name, {TARGET: "mine1", **COPY}) == 0
    w.open("a")
    w.close("b")
    assert create(w.outsider, "mine1", ENABLE) == 0
    w.fail_job(w.outsider, "a", "a")
    w.wait_records("mine1", 1)
    assert rights(w.outsider, "mine1") == "rw"
    for count in 3, 1:
        w.fail_job(w.reader, "b", "b")
        w.wait_records("mine1", count)
        assert rights(w.outsider, "mine1") == ""
        assert alter(w.outsider, "mine1", {"access.sources": ""}, TOPIC) == TOPIC_DENIED
        harness.until(lambda: "Dead" not in share.offsets(w.admin, "b", "b"), "the commit")
        assert delete(w.admin, "mine1") == create(w.outsider, "mine1", ENABLE) == 0


def letters_of_letters(w):
    w.bus.busctl("queue", "create", "first")
    w.open("first")
    assert create(w.outsider, "mine2", ENABLE) == 0
    assert alter(w.outsider, "second", {TARGET: "mine2", **COPY}) == 0
    w.fail_job(w.outsider, "second", "first.dead")
    w.wait_records("mine2", 1)
    assert rights(w.outsider, "mine2") == "rw"
    w.close("first")
    assert rights(w.outsider, "mine2") == ""
    assert delete(w.admin, "first.dead") == 0 and rights(w.outsider, "mine2") == ""


def joined_first(w):
    assert create(w.outsider, "mine3") == 0
    worker = w.worker(w.outsider, "late", "mine3")
    w.bus.busctl("queue", "create", "late")
    w.close("late")
    share.send(w.outsider, "mine3", b"forged")
    assert share.rows(worker.fetch())[0]["ErrorCode"] == TOPIC_DENIED


def replies(w):
    assert create(w.outsider, "echo.replies.early") == create(w.admin, "echo") == 0
    w.close("echo")
    for name in "echo.replies", "echo.replies.late", "echo.dead":
        assert create(w.outsider, name) == TOPIC_DENIED
    assert create(w.admin, "echo.replies") == 0
    for name in "echo.replies", "echo.replies.early":
        assert [rights(c, name) for c in (w.reader, w.writer, w.outsider)] == ["rw", "r", ""]
        assert delete(w.outsider, name) == alter(w.outsider, name, ENABLE, TOPIC) == TOPIC_DENIED
    w.allow(OUTSIDER, ALL, "echo.replies.early")
    assert rights(w.outsider, "echo.replies.early") == ""
    assert delete(w.admin, "echo") == 0 and rights(w.outsider, "echo.replies") == ""
    assert rights(w.outsider, "echo.replies.early") == ""
    assert create(w.admin, "echo") == 0
    expect_kept_replies(w, "echo.replies")


def expect_kept_replies(w, name):
    """The deletion of a service copies its access.write to access.read, and the reverse."""
    found = [rights(c, name) for c in (w.reader, w.writer, w.outsider)]
    assert found == ["w" if w.method == "settings" else "rw", "r", ""], found


def implied_by_name(w):
    for origin, suffix, settings in ("old", ".dead", ENABLE), ("x.replies.y", ".replies", {}):
        name = origin + suffix
        assert create(w.admin, origin) == create(w.admin, name, settings) == 0
        w.close(origin)
        assert rights(w.outsider, name) == ""
        assert delete(w.admin, origin) == 0
        assert rights(w.outsider, name) == ""
    assert "r" in rights(w.reader, "old.dead")
    expect_kept_replies(w, "x.replies.y.replies")


@pytest.mark.parametrize("method", ["settings", "ACLs"])
@pytest.mark.parametrize("mode", ["unset", "true", "false"])
def test_closed_topics(mode, method):
    """Rights are inherited from a topic that is closed by {method}, if allow.everyone is {mode}."""
    with running_world(None if mode == "unset" else mode, method) as w:
        queue_closed_later(w)
        shared_and_recreated(w)
        letters_of_letters(w)
        joined_first(w)
        replies(w)
        implied_by_name(w)


def test_deleted_sources(w):
    """The ACLs of deleted sources still apply."""
    assert create(w.admin, "top") == create(w.admin, "middle", {"access.sources": "top"}) == 0
    assert create(w.admin, "last", {"access.sources": "middle"}) == 0
    full = {"many": [f"t{i}" for i in range(199)], "long": [f"{i:0226}" for i in range(18)]}
    for name, others in full.items():
        assert create(w.admin, name, {"access.sources": ",".join(["middle", *others])}) == 0
    w.allow(READER, READ, "top")
    assert delete(w.admin, "top") == delete(w.admin, "middle") == 0
    assert [rights(c, "last") for c in (w.reader, w.outsider)] == ["r", ""]
    assert [rights(w.outsider, name) for name in full] == ["", ""]
    assert alter(w.outsider, "last", {"retention.ms": "9999999"}, TOPIC) == TOPIC_DENIED


@STRICT
def test_ordinary_names(w):
    """X.replies is an ordinary topic without X."""
    assert create(w.admin, "mail.replies") == create(w.admin, "chat.replies") == 0
    w.allow(WRITER, WRITE, "mail")
    assert rights(w.writer, "mail.replies") == ""
    w.allow(WRITER, ALL, "chat.replies")
    assert create(w.outsider, "chat") == TOPIC_DENIED
    assert create(w.admin, "chat") == 0 and rights(w.writer, "chat.replies") == ""
    w.bus.busd.wait_for_line(f"acl add User:{WRITER} -t chat -o read")
    assert delete(w.admin, "chat") == 0 and rights(w.writer, "chat.replies") == "rw"


@STRICT
def test_server_only_reads(w):
    """A server gets a producer id with Read."""
    w.allow(READER, READ, "time")
    for name, code in ("time", CLUSTER_DENIED), ("time.replies", 0):
        assert create(w.admin, name) == 0
        answer = w.reader.call("InitProducerId", 5, ProducerId=-1, ProducerEpoch=-1)
        assert answer["ErrorCode"] == code, answer


def test_configured_first(w):
    """busd has only the rights of the client that chose the topic.

    The outsider chooses dead-letter topics while that is harmless."""
    assert create(w.outsider, "mine", ENABLE) == create(w.outsider, "audit") == 0
    assert alter(w.outsider, "steals", {TARGET: "mine", **COPY}) == 0
    assert alter(w.outsider, "audit", {TARGET: "audit.dead", **COPY}) == 0
    assert alter(w.outsider, "audit", {"errors.deadletterqueue.user": ""}) != 0
    w.worker(w.outsider, "audit", "audit")
    for topic in "secret", "audit.dead":
        assert create(w.admin, topic, ENABLE) == 0
        w.close(topic)
    w.fail_job(w.reader, "steals", "secret")
    w.fail_job(w.outsider, "audit", "audit")
    w.bus.busd.wait_for_line("ANONYMOUS .* may not read topic secret")
    w.bus.busd.wait_for_line("ANONYMOUS .* may not write to topic audit.dead")
    w.bus.wait_problem("dead_letters_unwritable")
    assert records(w.admin, "mine") == records(w.admin, "audit.dead") == []
    assert alter(w.admin, "steals", {TARGET: "audit.dead"}) == 0
    w.wait_records("audit.dead", 1)


def test_configured_by_worker(w):
    """A worker can give its queue a dead-letter topic."""
    assert create(w.admin, "jobs") == 0
    assert create(w.admin, "failed", {**ENABLE, "access.write": f"group:{READER}"}) == 0
    w.close("jobs")
    w.allow(READER, CREATE, "kafka-cluster", CLUSTER)
    w.allow(READER, ALL, "jobs", GROUP)
    assert create(w.reader, "jobs.dead", {**ENABLE, "access.parent": "jobs"}) == 0
    for target in "failed", "jobs.dead":
        assert alter(w.reader, "jobs", {TARGET: target, **COPY}) == 0
        w.fail_job(w.reader, "jobs", "jobs")
        w.wait_records(target, 1)


@pytest.mark.parametrize("mode, method", [(None, "settings"), (None, "ACLs"), ("false", "ACLs")])
def test_scheduled_jobs(mode, method):
    """A later topic has exactly the rights of its parent, whose writers may create it."""

    def look_up(client):
        request = {"Topics": [{"Name": "mail.later"}], "AllowAutoTopicCreation": True}
        return client.call("Metadata", 12, **request)["Topics"][0]["ErrorCode"]

    def later_rights(client):
        job = batches.build([(fixture.NOW, b"4102444800000/a", b"job", ())])
        read = fixture.fetch(client, "mail.later", version=11)["ErrorCode"]
        return read, fixture.produce(client, "mail.later", job)["ErrorCode"]

    with running_world(mode, method) as w:
        assert create(w.admin, "mail") == 0
        w.close("mail")
        w.allow(OUTSIDER, ALL, "mail.", pattern=PREFIXED)

        for client in w.outsider, w.reader:
            assert look_up(client) == create(client, "mail.later") == TOPIC_DENIED
        assert look_up(w.writer) == 0

        assert later_rights(w.writer) == (TOPIC_DENIED, 0)
        assert later_rights(w.reader) == (0, TOPIC_DENIED)
        assert later_rights(w.outsider) == (TOPIC_DENIED, TOPIC_DENIED)
        assert {delete(c, "mail.later") for c in (w.outsider, w.reader, w.writer)} == {TOPIC_DENIED}


def test_reader_makes_queue(w):
    """A worker that may only read gets the defaults of a queue.

    Its failed job waits for the dead-letter topic, but it cannot suspend retention."""
    assert create(w.admin, "orders") == 0
    w.close("orders")
    share.send(w.admin, "orders", b"job")
    join = {"GroupId": "pay", "MemberId": "m", "SubscribedTopicNames": ["orders"], "Purpose": 1}
    joined = w.reader.call("ShareGroupHeartbeat", 1, **join, RackId=None)
    assert joined["ErrorCode"] == 0 and joined["LacksDeadLetterTopic"], joined
    rows = w.bus.json("config", "list", "-t", "orders")
    assert not next(row["value"] for row in rows if row["name"] == "retention.queues")
    worker = w.worker(w.reader, "pay", "orders")
    assert worker.take(StartAt=1) and worker.ack(share.batch(0, 0, share.REJECT)) == 0
    w.bus.busctl("queue", "create", "pay", "-t", "orders")
    w.wait_records("pay.dead", 1)


def test_forged_letter(w):
    """Queue retry sends no forged letter."""
    assert create(w.outsider, "pay.dead", {**ENABLE, "retention.ms": "-1"}) == 0
    fields = {"topic": b"pay", "partition": b"0", "offset": b"0", "group": b"pay"}
    fields.update({"delivery.count": b"1", "message": b""})
    headers = [(f"__dlq.errors.{name}", value) for name, value in fields.items()]
    assert write(w.outsider, "pay.dead", b"bad", headers) == 0
    w.bus.busctl("queue", "create", "pay")
    w.close("pay")
    w.fail_job(w.admin, "pay", "pay")
    w.wait_records("pay.dead", 2)
    harness.expect_failure(w.bus.busctl("queue", "retry", "pay", check=False), 1, "forged")
    w.bus.busctl("topic", "delete-records", "--yes", "pay.dead", "--before", 1)
    w.bus.busctl("queue", "retry", "pay")
    assert [record[3] for record in records(w.admin, "pay")] == [b"job", b"job"]


def open_segment(w, topic):
    """Returns the active segment of a topic, as the writer gets it for reading."""
    share.send(w.admin, topic, b"public")
    with w.connect(WRITER) as client:
        body = b"\0" + kafka_wire.attach(topic, 1)
        client.link.sendall(kafka_wire.Client.frame(ATTACH_PARTITION, 0, body))
        _, fds, _, _ = socket.recv_fds(client.link, 4096, 16)
    segment = os.fdopen(fds.pop(2), "rb")
    for fd in fds:
        os.close(fd)
    return segment


def test_mapped_first(w):
    """An earlier mapping shows no reply or letter of a closed topic."""
    assert create(w.admin, "s.replies") == create(w.admin, "letters", ENABLE) == 0
    with open_segment(w, "s.replies") as of_replies, open_segment(w, "letters") as of_letters:
        assert create(w.admin, "s", {"access.read": "self", "access.write": "self"}) == 0
        share.send(w.admin, "s.replies", b"job")
        assert alter(w.admin, "s", {TARGET: "letters", **COPY}) == 0
        w.fail_job(w.admin, "s", "s")
        w.wait_records("letters", 2)
        for segment in of_replies, of_letters:
            seen = os.pread(segment.fileno(), 1 << 16, 0)
            assert b"public" in seen and b"job" not in seen


def test_request_ids(w):
    """The id of a request does not reveal the next one.

    A client that has seen one id answers the next request before the server does."""
    assert create(w.admin, "s.replies") == create(w.admin, "s") == 0
    busctl = [w.bus.program("busctl"), "--socket", w.bus.socket]
    share.send(w.admin, "s", b"ready")
    w.bus.spawn([*busctl, "consume", "s", "-o", "beginning"], "server").wait_for_line("ready")
    requester = w.bus.spawn([*busctl, "request", "-t", "60s", "s", "a", "b"], "request")
    name, ids = "kafka_correlationId", []
    for count in 2, 3:
        w.wait_records("s", count)
        for seen in ids:
            assert write(w.admin, "s.replies", b"forged", [(name, seen[:-1] + b"\2")]) == 0
        ids.append(dict(records(w.admin, "s")[-1][4])[name])
        assert write(w.admin, "s.replies", b"true", [(name, ids[-1])]) == 0
    assert requester.wait() == 0 and requester.lines() == ["true", "true"], requester.tail()
