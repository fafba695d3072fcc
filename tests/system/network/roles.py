# SPDX-License-Identifier: Apache-2.0
"""The rights that definitions give to monitors, to the users of groups and locks, and to logins.
The daemon is the system service, and each user has its own uid."""

import json
import os
import re
import struct
import subprocess

import certificates
import harness
import kafka_wire as wire
import pytest
import scram
import web
from harness import expect_failure

NAMES = "shmbus", "web", "billing", "analytics", "eve", "monitor", "operator", "inspector"
UIDS = {name: 61001 + i for i, name in enumerate(NAMES)}
GROUPS = {"shmbus": 61010, "shmbus-monitor": 61013}
# The other users are in the group shmbus.
MEMBERS = {"monitor": ["shmbus-monitor"], "operator": ["shmbus", "shmbus-monitor"]}

JOIN_GROUP, LEAVE_GROUP, SASL_HANDSHAKE, INIT_PRODUCER_ID, SASL_AUTHENTICATE = 11, 13, 17, 22, 36
LIST_OFFSETS = 2
GROUP_DENIED = 30
UNIT = "Warehouse " * 5 + "#1; north"

pytestmark = pytest.mark.root


class Host:
    def __init__(self, bus):
        self.bus, self.home = bus, bus.directory / "home"
        self.home.mkdir()
        users = {"root": 0, **UIDS}.items()
        (self.home / "passwd").write_text("".join(f"{n}:x:{i}:{i}::/:/\n" for n, i in users))
        members = {g: ",".join(u for u in MEMBERS if g in MEMBERS[u]) for g in GROUPS}
        members["shmbus"] += ",eve"
        lines = (f"{name}:x:{gid}:{members[name]}\n" for name, gid in GROUPS.items())
        (self.home / "group").write_text("".join(lines))

        bus.daemon, self.tool = bus.program("busd"), bus.program("busctl")
        subprocess.run(["chmod", "-R", "a+rX", bus.directory], check=True)
        os.chown(bus.directory, UIDS["shmbus"], -1)
        self.env = harness.without_leak_check(bus.environment(extra={"BUS_SOCKET": bus.socket}))

    def gids(self, user):
        return [GROUPS[name] for name in MEMBERS.get(user, ["shmbus"])]

    def become(self, user):
        def enter():
            for name in "passwd", "group":
                harness.bind_mount(self.home / name, f"/etc/{name}")()
            os.setgroups(self.gids(user))
            os.setgid(UIDS[user])
            os.setuid(UIDS[user])

        return enter

    def run(self, user, line, stdin="secret\n"):
        command = self.tool, *line.split()
        return self.bus.run(*command, stdin=stdin, env=self.env, preexec=self.become(user))

    def must(self, user, line, **options):
        done = self.run(user, line, **options)
        assert done.returncode == 0, done
        return done.stdout

    def deny(self, user, line, *words):
        expect_failure(self.run(user, line), 1, "not authorized", *words)

    def apply(self, text):
        """Applies definitions without a warning. A second run must find nothing to change."""
        path = self.home / "bus.conf"
        path.write_text(text)
        path.chmod(0o644)
        done = self.run("shmbus", f"apply {path}")
        assert (done.returncode, done.stderr) == (0, ""), done
        assert self.must("shmbus", f"apply {path}") == ""

    def connect(self, user):
        with harness.as_user(UIDS[user], *self.gids(user)):
            return wire.Client(self.bus.socket)

    def join(self, user, group):
        """Joins with a protocol that no other client has, and returns the error code."""
        body = wire.text(group) + struct.pack(">ii", 60000, 60000) + wire.text("") + wire.text("x")
        with self.connect(user) as client:
            protocols = struct.pack(">i", 1) + wire.text("x") + struct.pack(">i", 0)
            response = client.request(JOIN_GROUP, 2, body + protocols)
        return [response.number(fmt) for fmt in "ih"][1]

    def get(self, user, path):
        with harness.as_user(UIDS[user]):
            return web.get(self.bus, path)


@pytest.fixture(scope="module")
def authority():
    with certificates.temporary_directory() as directory:
        new = certificates.Authority(directory)
        certificates.certificate(directory, "plain", "/CN=kiosk")
        certificates.certificate(directory, "long", f"/OU={UNIT}/CN=anna")
        certificates.certificate(directory, "similar", f"/OU={UNIT}2/CN=anna")
        certificates.certificate(directory, "forged", "/CN=anna%2CO=there")
        subprocess.run(["chmod", "-R", "a+rX", directory], check=True)
        yield new


@pytest.fixture(scope="module")
def host(authority):
    settings = {
        **web.LISTENER,
        **authority.settings(listeners="SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"),
        "ssl.client.auth": "required",
        "socket.mode": None,
        "group.initial.rebalance.delay.ms": 0,
    }
    with harness.Bus(settings=settings) as bus:
        new = Host(bus)
        bus.start("--system", "--config", "/dev/null", preexec=new.become("shmbus"))
        web.url(bus)
        new.apply("[topic open]\n[topic eves]\nreaders = user:eve")
        yield new


def test_no_false_denials(host):
    """A command that succeeds leaves no denial in the log of busd."""
    host.apply("[topic frames]\nwriters = user:web\nreaders = user:billing")
    for line in "queue create chores", "topic create notes", "produce chores", "produce frames":
        host.must("shmbus", line)
    host.must("shmbus", "acl add analytics -t chores -g chores -o read -x -y")
    host.must("shmbus", "acl add analytics -t notes -o write -x -y")
    host.must("shmbus", "acl add inspector -t chores -o read -y")
    host.must("shmbus", "acl add inspector -g chores -o describe -y")
    start = len(host.bus.busd.err())

    for line in "work --print -c 1 chores", "queue jobs chores", "queue create chores":
        host.must("analytics", line)
    for user in "monitor", "inspector":
        host.must(user, "queue create chores")
    host.must("analytics", "produce notes")
    assert "frames" in host.must("web", "topic list")
    state = json.loads(host.must("monitor", "topic describe --json frames"))["partitions"][0]
    assert (state["start_offset"], state["end_offset"]) == (0, 1)

    host.deny("billing", "produce frames")
    host.bus.busd.wait_for_line("denied .* write .*frames")
    denials = re.findall(".* denied .*", host.bus.busd.err()[start:])
    assert all("write to topic frames" in line for line in denials), denials

    # A command that fails for want of the right is logged with the remedy.
    host.deny("analytics", "topic describe chores")
    host.bus.busd.wait_for_line("denied DescribeConfigs")


def expect_no_denial(host, start):
    """Fails if the log has a denial after its first `start` characters."""
    host.must("shmbus", f"queue create marker{start}")
    host.bus.busd.wait_for_line(f"queue marker{start}: created")
    assert re.findall(".* denied .*", host.bus.busd.err()[start:]) == []


@pytest.mark.parametrize("user", ["monitor", "inspector"])
def test_declaring_an_unstarted_queue(host, user):
    """The {user} may not start a queue without offsets, and causes no denial by declaring it."""
    name = f"unstarted-{user}"
    host.must("shmbus", f"queue create {name}")
    host.must("shmbus", f"group delete-offsets {name} {name} -y")
    if user == "inspector":
        host.must("shmbus", f"acl add {user} -g {name} -o describe -x -y")
    start = len(host.bus.busd.err())
    host.must(user, f"queue create {name}")
    expect_no_denial(host, start)


@pytest.mark.parametrize("is_admin", [False, True])
def test_starting_a_closed_queue(is_admin):
    """Of the users that may not read its jobs, only an administrator starts a queue: {is_admin}."""
    settings = {"super.users": "User:nobody"} if is_admin else {}
    with harness.Bus(settings=settings) as bus:
        bus.directory.chmod(0o755)
        bus.start()
        rights = "-c", "access.read=user:root", "-c", "access.direct=user:root"
        bus.busctl("queue", "create", "sealed", *rights)
        bus.busctl("group", "delete-offsets", "sealed", "sealed", "-y")

        command = bus.program("busctl"), "--socket", bus.socket, "queue", "create", "sealed"
        done = bus.run(*command, preexec=harness.drop_root)
        assert done.returncode == 0, done
        assert ('"topic"' in bus.busctl("group", "describe", "--json", "sealed").stdout) == is_admin
        assert "denied" not in bus.busd.err()


def test_retry_without_settings(host):
    """A user may send dead letters back without the right to see the settings of their topic."""
    host.must("shmbus", "queue create faxes -c share.delivery.count.limit=1")
    host.must("shmbus", "produce faxes")
    host.run("shmbus", "work -c 1 faxes -- false")
    harness.until(lambda: host.bus.partitions("faxes.dead")[0]["end_offset"], "the dead letter")
    host.must("shmbus", "topic delete-records -y faxes --before 1")  # only the copy is left
    host.must("shmbus", "acl add analytics -t faxes.dead -o read -o delete -x -y")
    start = len(host.bus.busd.err())
    assert "1 job sent back" in host.must("analytics", "queue retry faxes")
    expect_no_denial(host, start)


def test_listed_offsets():
    """A list of one write-only topic causes no denial, but a command that fails at two does."""
    with harness.Bus() as bus:
        bus.directory.chmod(0o755)
        bus.start()
        command = bus.program("busctl"), "--socket", bus.socket

        bus.busctl("topic", "create", "a", "-c", "access.read=self")
        done = bus.run(*command, "topic", "list", preexec=harness.drop_root)
        assert done.returncode == 0 and re.search("(?m)^a ", done.stdout), done
        assert "denied" not in bus.busd.err()

        bus.busctl("topic", "create", "b", "-c", "access.read=self")
        done = bus.run(*command, "topic", "offsets", "a", "b", preexec=harness.drop_root)
        assert done.returncode == 1, done
        bus.busd.wait_for_line("denied ListOffsets")


def test_denied_offsets_of_kafka_client():
    """A Kafka consumer may fail at the offsets of its topics, and the log must say why."""
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus:
        bus.start()
        bus.busctl("topic", "create", "a", "b", "-c", "access.read=self")
        topics = b"".join(wire.text(name) + struct.pack(">iiq", 1, 0, -1) for name in "ab")
        address = bus.kafka()[0]
        with harness.as_user(UIDS["eve"]):
            client = wire.Client(address)
        with client:
            client.request(LIST_OFFSETS, 1, struct.pack(">ii", -1, 2) + topics)
        bus.busd.wait_for_line("denied ListOffsets")


def test_monitor(host):
    """A monitor sees the problems and the lag of a closed queue and group, but no record."""
    host.apply(
        "[queue mail]\nshare.delivery.count.limit = 1\nwriters = user:web\nworkers = user:billing\n"
        "[topic sales]\nwriters = user:web\nreaders = user:billing\n"
        "[group sums]\nmembers = user:billing"
    )
    host.must("billing", "group reset --execute sums sales --to end")
    for topic in "mail", "sales", "open":
        host.must("web", f"produce {topic}")
    host.run("billing", "work -c 1 mail -- false")
    host.bus.wait_problem("dead_letters")

    for user in "monitor", "operator":
        done = host.run(user, "health")
        assert done.returncode == 1 and "1 in mail.dead" in done.stdout, done
        assert "hidden" not in done.stdout, done

        metrics = host.get(user, "/metrics").text
        for text in "shmbus_health_status 1", 'topic="mail.dead"', 'group="sums"', 'group="mail"':
            assert text in metrics, text
        assert '"lag":1' in host.must(user, "group describe sums --json").replace(" ", "")
        for line in "queue describe mail", "queue list", "client list", "cluster status":
            host.must(user, line)

        for line in "consume -e mail.dead", "consume -e sales", "queue jobs mail", "acl list":
            host.deny(user, line)
        for line in "group reset --execute sums sales --to end", "health --acknowledge":
            assert host.run(user, line).returncode != 0, line

    # Only the group shmbus gives the rights on what is open.
    assert host.must("operator", "consume -e open") == "secret\n"
    for line in "consume -e open", "produce open":
        host.deny("monitor", line)
    assert host.join("monitor", "unused") == GROUP_DENIED

    output = host.must("eve", "health")
    assert "shmbus-monitor" in output and "mail" not in output, output
    assert "mail" not in host.get("eve", "/metrics").text


def test_idle_group(host):
    """A user that may read none of its topics can neither join an empty group nor close it."""
    host.apply("[topic orders]\nwriters = user:web\nreaders = user:billing")
    host.must("billing", "group reset --execute idle orders --to end")

    for user in "eve", "web", "operator":
        assert host.join(user, "idle") == GROUP_DENIED, user
    host.deny("eve", "consume -G idle -e open", "group delete-offsets")
    assert host.run("eve", "group reset --execute idle eves --to end").returncode == 1

    host.must("web", "produce orders")
    assert host.must("billing", "consume -G idle -e orders") == "secret\n"


def test_closed_topic(host):
    """After one of its topics is closed to it, a group goes on reading the other."""
    host.apply("[topic current]\n[topic former]")
    host.must("billing", "group reset --execute moved current former --to end")
    host.apply("[topic former]\nreaders = user:analytics")

    host.must("web", "produce current")
    assert host.must("billing", "consume -G moved -e current") == "secret\n"
    host.deny("billing", "consume -G moved -e former")


def test_lock(host):
    """A user that may not write the locks can neither take a free lock nor remove a holder."""
    host.apply("[table locks]\nwriters = user:billing, user:web\nreaders = user:analytics")
    for user in "eve", "analytics":
        assert host.join(user, "lock.plan") == GROUP_DENIED, user

    command = host.tool, "lock", "plan", "--", "sh", "-c", "echo held; exec tail -f /dev/null"
    holder = host.bus.spawn(command, "holder", env=host.env, preexec=host.become("billing"))
    holder.wait_for_line("held")
    (member,) = host.bus.json("group", "describe", "--members", "lock.plan")[0]["members"]
    with host.connect("analytics") as client:
        body = wire.text("lock.plan") + wire.text(member["member"])
        assert client.request(LEAVE_GROUP, 0, body).number("h") == GROUP_DENIED
    holder.stop()

    host.apply("[lock plan]\nholders = user:billing")
    host.deny("web", "lock --wait 0 plan -- true")
    host.must("web", "lock other -- true")
    host.must("billing", "lock plan -- true")


def test_log_suggests_definitions(host):
    """busd suggests a definition for a local user, and an ACL only where no role can help."""

    def logged_hint(user, line, denial):
        host.deny(user, line)
        pattern = f"User:{user} is not authorized for {denial}; (.*)"
        return harness.until(lambda: re.search(pattern, host.bus.busd.err()), pattern)[1]

    host.apply("[topic letters]\nreaders = user:billing")
    host.must("billing", "group reset --execute couriers letters --to end")
    for line, denial in (
        ("topic create news", "Create on topic news"),
        ("queue create tasks", "Create on topic tasks.*?"),
        ("consume -G couriers -e open", "Read on group couriers"),
    ):
        hint = logged_hint("eve", line, denial)
        assert "a role" in hint and "definitions.d" in hint and "acl add" not in hint, hint

    host.apply("[topic letters]\nreaders = user:billing, user:eve")
    host.must("eve", "consume -G couriers -e open")

    host.apply("[group couriers]\nmembers = user:billing")
    hint = logged_hint("web", "consume -G couriers -e open", "Read on group couriers")
    assert re.match("if /etc/shmbus/definitions.d reserves .* acl add User:web", hint), hint

    # A user that is only a monitor has no default rights, so roles on the topics would not do.
    assert host.join("monitor", "spare") == GROUP_DENIED
    host.bus.busd.wait_for_line("to allow the request, run: .* acl add User:monitor -g spare")

    hint = logged_hint("eve", "topic delete --yes open", "Delete on topic open")
    assert "acl add User:eve -t open -o delete" in hint and "definitions" not in hint, hint


def test_reserved_group(host):
    """Only its members use a group, although other users read its topic."""
    topic = "[topic ledger]\nreaders = user:billing, user:analytics\n"
    reset = "group reset --execute ledger ledger --to end"

    for members, allowed in (
        ("user:billing", {"billing"}),
        (f"user:{UIDS['analytics']}", {"analytics"}),
        ("", set()),
        ("*", {"billing", "analytics"}),
    ):
        host.apply(f"{topic}[group ledger]\nmembers = {members}")
        users = "billing", "analytics"
        assert {user for user in users if host.run(user, reset).returncode == 0} == allowed


def test_revoked_member_leaves(host):
    """A member that has lost its group does not keep its partition when it exits."""
    text = "[topic feed]\nwriters = user:web\nreaders = user:billing\n[group feed]\nmembers ="
    host.apply(f"{text} user:billing")
    host.must("web", "produce feed")
    command = host.tool, "consume", "-G", "feed", "feed"
    member = host.bus.spawn(command, "member", env=host.env, preexec=host.become("billing"))
    member.wait_for_line("secret")

    host.apply(text)
    assert member.wait() == 1, member.tail()
    assert "members: none" in host.must("shmbus", "group describe --members feed")


def test_queue_on_another_topic(host):
    """Only the workers of a queue take its jobs, and those that fail become dead letters."""
    host.apply(
        "[queue post]\ntopic = parcels\nshare.delivery.count.limit = 1\nworkers = user:billing\n"
        "[topic parcels]\nwriters = user:web\nreaders = user:billing, user:analytics"
    )
    host.must("web", "produce parcels")
    host.deny("analytics", "work -c 1 --topic parcels post -- true")

    host.run("billing", "work -c 1 --topic parcels post -- false")
    assert host.must("billing", "consume -c 1 post.dead") == "secret\n"
    host.deny("eve", "consume -e post.dead")
    host.must("shmbus", "topic delete-records --yes post.dead --before end")


def test_settings_of_a_hidden_queue(host):
    """A writer is not told that a queue was updated with a setting that it may not change."""
    host.apply("[queue pdf]\nwriters = user:web\nworkers = user:billing")
    host.must("web", "queue create pdf")
    host.deny("web", "queue create pdf -c share.delivery.count.limit=7")


def may_read(client, topic):
    with client:
        return b"secret" in client.fetch(topic, 0).raw


def test_certificate(host, authority):
    """A role names the subject of a certificate, whatever its length and its characters."""
    subject = "CN=anna,OU=" + UNIT.replace(";", "\\;")
    host.apply(
        "[topic stock]\nwriters = user:web\n"
        f'readers = user:CN=kiosk, user:"CN=anna,O=there", user:"{subject}" # a comment'
    )
    host.must("web", "produce stock")

    names = "plain", "anna", "long", "similar", "forged"
    address = host.bus.kafka()[0]
    readers = [name for name in names if may_read(authority.client(address, name), "stock")]
    assert readers == ["plain", "anna", "long"]


def test_password(host):
    """A role gives a login exactly that right on the topic, and * gives it none."""

    def log_in():
        def authenticate(token):
            response = client.request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token)
            assert response.number("h") == 0
            return (response.text(), response.bytes("i"))[1]

        client, login = wire.Client(host.bus.kafka()[1]), scram.Login("bert", "a long password")
        assert client.request(SASL_HANDSHAKE, 1, wire.text("SCRAM-SHA-256")).number("h") == 0
        authenticate(login.last(authenticate(login.first())))
        return client

    host.bus.busctl("user", "add", "bert", stdin="a long password\n")
    host.apply("[topic inbox]\nwriters = user:bert\nreaders = *")
    with log_in() as client:
        response = client.request(INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, 60000))
        assert [response.number(fmt) for fmt in "ih"] == [0, 0]
        client.produce("inbox", wire.batch([b"secret"]))
    assert not may_read(log_in(), "inbox")

    host.apply("[topic inbox]\nreaders = user:bert")
    assert may_read(log_in(), "inbox")

    host.bus.busctl("acl", "add", "bert", "--deny", "-t", "inbox", "-o", "read", "--keep-defaults")
    assert not may_read(log_in(), "inbox")
