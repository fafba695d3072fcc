# SPDX-License-Identifier: Apache-2.0
"""Tests users, ACLs, SASL and TLS, using busctl as root and as "nobody", hand-made frames, and
kcat if it is installed.

An ACL applies on every listener. A client that loses access to a log that it has mapped is
evicted."""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import time

import certificates
import harness
import kafka_wire as wire
import pytest
import scram

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
PASSWORD = "pencil and paper"


@contextlib.contextmanager
def running_bus(**settings):
    with harness.Bus(settings={**harness.SMALL_SEGMENTS, **settings}) as bus:
        bus.start()
        yield bus
        assert bus.stop() == 0, bus.busd.tail()


def as_nobody(bus, *arguments, stdin=None):
    command = [bus.program("busctl"), "--socket", bus.socket, *arguments]
    return bus.run(*command, stdin=stdin, preexec=harness.drop_root)


def expect_denied(done, *words):
    assert done.returncode == 1, (done.returncode, done.stdout, done.stderr)
    for word in words:
        assert word in done.stderr, (word, done.stderr)


def expect_allowed(done):
    assert done.returncode == 0, done.stderr
    return done.stdout


# ---- users and ACLs -----------------------------------------------------------------------------


def test_users_persist():
    """Users persist, and their passwords are not stored."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        bus.busctl(
            "user", "add", "bert", "-m", "scram-sha-512", "-i", "4096", "-f", "-", stdin="x\n"
        )
        listed = [(u["user"], u["mechanism"], u["iterations"]) for u in bus.json("user", "list")]
        expected = [("anna", f"SCRAM-SHA-{n}", 8192) for n in (256, 512)] + [
            ("bert", "SCRAM-SHA-512", 4096)
        ]
        assert listed == expected, listed
        expect_denied(
            bus.busctl("user", "add", "anna", stdin="y\n", check=False), "anna", "user passwd"
        )
        expect_denied(
            bus.busctl("user", "passwd", "carl", stdin="y\n", check=False), "carl", "user add"
        )
        expect_denied(bus.busctl("user", "add", "carl", stdin="\n", check=False), "empty")
        expect_denied(bus.busctl("user", "delete", "carl", check=False), "carl", "user list")
        expect_denied(as_nobody(bus, "user", "list"), "not authorized to describe users")
        expect_denied(
            as_nobody(bus, "user", "add", "eve", stdin="e\n"), "not authorized to describe users"
        )
        assert bus.stop() == 0
        stored = b"".join(path.read_bytes() for path in (bus.data / "meta").iterdir())
        assert PASSWORD.encode() not in stored and PASSWORD.encode().hex().encode() not in stored
        assert PASSWORD not in bus.busd.err()
        bus.start()
        bus.busctl("user", "delete", "anna")
        assert [u["user"] for u in bus.json("user", "list")] == ["bert"]
        assert bus.stop() == 0


def test_long_user_names():
    """User names may have 255 bytes."""
    names = ["u" * n for n in (62, 63, 255)]
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        for name in names:
            bus.busctl("user", "add", name, stdin=f"{PASSWORD}\n")
        assert bus.busctl("user", "add", "u" * 256, stdin="x\n", check=False).returncode != 0
        for restores_backup in False, True:
            assert bus.stop() == 0
            if restores_backup:
                (bus.data / "meta/data.mdb").unlink()
            bus.start()
            for name in names:
                with wire.Client(bus.kafka()[0]) as client:
                    assert log_in(client, name, PASSWORD) == (0, "")
        bus.busctl("user", "delete", names[-1])


def test_acls_persist():
    """ACLs persist."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl(
            "acl", "add", "-x", "anna", "-t", "orders-*", "-g", "team", "-o", "read,Describe"
        )
        bus.busctl("acl", "add", "-x", "*", "-d", "-C", "-o", "alter", "-H", "10.0.0.1")
        bus.busctl("acl", "add", "anna", "-g", "team", "-o", "read")  # a duplicate changes nothing
        assert bus.stop() == 0
        bus.start()
        acls = bus.json("acl", "list")
        assert len(acls) == 5, acls
        deny_all = {
            **{"principal": "User:*", "permission": "deny", "operation": "alter"},
            **{"resource": "cluster", "name": "kafka-cluster", "host": "10.0.0.1"},
        }
        assert deny_all in acls, acls
        matching = bus.json("acl", "list", "-t", "orders-7")
        assert {r["name"] for r in matching} == {"orders-*"} and len(matching) == 2, matching
        bus.busctl("acl", "add", "-x", "anna", "-d", "-g", "team", "-o", "read")
        assert len(bus.json("acl", "remove", "anna", "-g", "team", "-o", "read")) == 1
        assert len(bus.json("acl", "list", "-d")) == 2
        assert len(bus.json("acl", "remove", "--open", "anna", "-d", "-g", "team")) == 1
        assert len(bus.json("acl", "remove", "--open", "-y")) == 4
        assert bus.json("acl", "list") == []
        for wrong in (
            ["-t", "t"],
            ["-o", "read"],
            ["-t", "t", "-o", "fly"],
            ["-t", "", "-o", "read"],
        ):
            assert bus.busctl("acl", "add", "anna", *wrong, check=False).returncode == 2, wrong
        assert bus.stop() == 0


def test_logs_only_completed_acl_changes():
    """The removal of an ACL is logged only if it succeeded."""
    with harness.Bus() as bus:
        armed = bus.directory / "armed"
        bus.start(env=bus.environment(fault="before:fdatasync@data.mdb:1+:ENOSPC", when=armed))
        bus.busctl("acl", "add", "-x", "anna", "-t", "t", "-o", "read")
        armed.touch()
        assert bus.busctl("acl", "remove", "--open", "-y", check=False).returncode == 1
        assert not re.search("remove. the ACL", bus.busd.err()), bus.busd.err()
        armed.unlink()
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        bus.busctl("acl", "remove", "--open", "-y")
        bus.busd.wait_for_line('removed the ACL "Allow User:anna Read on topic t"')


def test_first_acl_needs_a_choice():
    """An ACL that would end default rights needs an option."""
    with running_bus() as bus:

        def add(arguments):
            return bus.busctl("acl", "add", *arguments.split(), check=False)

        expect_allowed(add("anna -t a -t b* -o read --exclusive"))
        before = bus.json("acl", "list")
        for resource in "-t c", "-t a*", "-t *", "-g a", "-T a", "-C", "-d -t c", "-t a -t c":
            done = add(f"bert {resource} -o describe")
            expect_denied(done, "local programs", "--keep-defaults", "--exclusive")
        assert add("bert -t c -o read -k -x").returncode == 2
        expect_denied(add("bert -t c -o read -k -H nowhere"), "invalid ACL host")
        expect_denied(add("Users:keep-defaults -t a -o read"), "cannot be restricted")
        assert bus.json("acl", "list") == before

        # None of these takes a right away.
        expect_allowed(add("bert -t a -t b1 -t b2* -o read"))
        expect_allowed(add("* -t c -o all"))
        bus.busctl("config", "set", "allow.everyone.if.no.acl.found=false")
        expect_allowed(add("bert -t d -o read"))


@pytest.mark.root
def test_defaults_are_kept_exactly():
    """--keep-defaults neither takes nor adds rights."""
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:

        def add(arguments):
            bus.busctl("acl", "add", *arguments.split())

        def writes(topic):
            return as_nobody(bus, "produce", topic, stdin="secret\n").returncode == 0

        def reads(user, topic):
            with wire.Client(bus.kafka()[0]) as client:
                assert log_in(client, user, PASSWORD) == (0, "")
                return b"secret" in client.fetch(topic, 0).raw

        bus.busctl("topic", "create", "t", "t.replies", "closed")
        for user in "anna", "bert":
            bus.busctl("user", "add", user, stdin=f"{PASSWORD}\n")
        add("anna -t closed -o read --exclusive")
        add("anna -t t -t closed -g g -o read --keep-defaults")
        add("bert -t t -o write")
        assert writes("t") and writes("t.replies") and not writes("closed")
        assert expect_allowed(as_nobody(bus, "consume", "-G", "g", "-e", "t")) == "secret\n"
        expect_denied(as_nobody(bus, "topic", "delete", "-y", "t"))
        assert reads("anna", "t") and not reads("bert", "t") and reads("bert", "t.replies")

        add("anna -t * -o read --deny --keep-defaults")
        assert writes("t") and not writes("closed") and not reads("anna", "t")
        add("bert -t t -o write --exclusive")
        assert not writes("t")

        expect_denied(bus.busctl("acl", "remove", "anna", check=False), "topic closed", "--open")
        assert not writes("closed")
        bus.busctl("acl", "remove", "--open", "anna")
        assert writes("closed")
        assert [acl["principal"] for acl in bus.json("acl", "list")] == ["User:bert"]

        # An `acl add` for another topic has kept the defaults, and has yet to add its ACL.
        add("Users:keep-defaults -t other -o all --keep-defaults")
        bus.busctl("acl", "remove", "--open", "bert")
        assert [acl["principal"] for acl in bus.json("acl", "list")] == ["Users:keep-defaults"]


# The ACLs, the arguments of `acl remove`, and the resources on which clients would gain rights.
REMOVALS = (
    (["anna -g g -T i -C"], "anna", "cluster kafka-cluster,group g,transactional-id i"),
    (["anna -t a"], "anna", "topic a"),
    (["anna -t a", "bert -t a"], "anna", ""),
    (["anna -t a", "bert -t a"], "-t a", "topic a"),
    (["anna -t a", "bert -t b"], "-y", "topic a,topic b"),
    (["anna -t a -k"], "anna", ""),
    (["* -t a -o all"], "-t a", ""),
    # Only a wider pattern of the same type, which does not keep the defaults, closes a resource.
    (["anna -t ab -t ac*", "bert -t a*"], "anna", ""),
    (["anna -t a*", "bert -t *"], "anna", ""),
    (["anna -t a*", "bert -t a -t ab* -g *"], "anna", "topic a*"),
    (["anna -t *", "bert -t a*"], "anna", "topic *"),
    (["anna -t a", "bert -t * -k"], "anna", "topic a"),
    # A deny ACL closes a resource too. Its own denial counts unless --deny names it.
    (["anna -d -t a"], "anna -d -t a", "topic a"),
    (["anna -d -t a -k"], "anna -d -t a", ""),
    (["anna -d -t a -k"], "anna", "topic a"),
    (["anna -d -t a", "* -t a*"], "anna", "topic a"),
    (["anna -d -t * -o describe", "bert -t *", "* -t a"], "anna", "topic *"),
    (["anna -d -t a", "anna -t a", "bert -t a", "* -t a -o write"], "anna", ""),
    (["anna -d -t a", "* -t a", "* -d -t a*"], "anna", ""),
)
REMOVALS_WITHOUT_DEFAULTS = (
    (["anna -t a -t b*"], "anna", ""),
    (["anna -d -t a", "* -t a"], "anna", "topic a"),
    (["anna -t a.replies -t letters", "bert -t a"], "anna", "topic a.replies,topic letters"),
)


def test_removal_needs_a_choice():
    """A removal that gives clients rights needs --open."""
    with running_bus() as bus:

        def check(acls, arguments, expected):
            for acl in map(str.split, acls):
                acl += [] if "-o" in acl else ["-o", "read"]
                bus.busctl("acl", "add", *acl, *([] if "-k" in acl else ["-x"]))
            before = bus.json("acl", "list")

            done = bus.busctl("acl", "remove", *arguments.split(), check=False)
            named = ",".join(sorted(re.findall(r"(?m)^  (\S+ \S+): ", done.stderr)))
            assert (named, done.returncode) == (expected, bool(expected)), (acls, done)
            assert (bus.json("acl", "list") == before) == bool(expected), (acls, done)
            bus.busctl("acl", "remove", "--open", "-y")

        for removal in REMOVALS:
            check(*removal)

        bus.busctl("topic", "create", "a")
        bus.busctl("topic", "create", "letters", "-c", "access.parent=a")
        bus.busctl("config", "set", "allow.everyone.if.no.acl.found=false")
        for removal in REMOVALS_WITHOUT_DEFAULTS:
            check(*removal)


def test_removal_hints():
    """The hints of a removal fit its ACLs, and a removal of nothing says so."""
    with running_bus() as bus:
        bus.busctl("acl", "add", "-x", "anna", *"-t a* -g g -T i -C -o describe".split())
        done = bus.busctl("acl", "remove", "anna", check=False)
        commands = re.findall(r"(?m)^  \S+ (acl add .*)", done.stderr)
        assert len(commands) == 4 and "deny" not in done.stderr, done
        for command in commands:
            bus.busctl(*shlex.split(command))
        assert "no ACL matches" not in bus.busctl("acl", "remove", "anna").stderr

        bus.busctl("acl", "add", "-k", "bert", "-d", "-t", "b", "-o", "read")
        done = bus.busctl("acl", "remove", "bert", check=False)
        assert "keep a deny ACL" in done.stderr and "acl add" not in done.stderr, done

        for arguments in ["bert", "-t", "b"], ["bret"]:
            done = bus.busctl("acl", "remove", *arguments)
            assert "no ACL matches" in done.stderr, done
            assert ("--deny" in done.stderr) == ("-t" in arguments), done


@pytest.mark.root
def test_acls_apply_to_local_users():
    """ACLs apply to local users by login name."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "t", "other")
        expect_allowed(as_nobody(bus, "produce", "t", stdin="one\n"))
        bus.busctl("acl", "add", "-x", "nobody", "-t", "t", "-o", "read")
        expect_denied(
            as_nobody(bus, "produce", "t", stdin="two\n"),
            "User:nobody",
            "topic t",
            "denied by the ACLs",
        )
        assert expect_allowed(as_nobody(bus, "consume", "t", "-e")) == "one\n"
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "*", "-o", "describe")
        assert expect_allowed(as_nobody(bus, "topic", "list", "--json")) == ""
        assert "other" in bus.busctl("topic", "list").stdout
        bus.busctl("acl", "remove", "--open", "-y")
        expect_allowed(as_nobody(bus, "produce", "t", stdin="two\n"))
        expect_denied(
            as_nobody(bus, "topic", "create", "mine"), "not authorized to create topic mine"
        )
        bus.busctl("acl", "add", "-x", "nobody", "-t", "mine*", "-o", "all")
        expect_allowed(as_nobody(bus, "topic", "create", "mine-1"))
        expect_allowed(as_nobody(bus, "topic", "delete", "-y", "mine-1"))
        expect_denied(
            as_nobody(bus, "acl", "add", "-x", "nobody", "-C", "-o", "all"),
            "not authorized to change ACLs",
        )


@pytest.mark.root
def test_denied_group_hides_no_other():
    """A group without access does not hide other groups.

    A user who can list groups but not describe one of them still sees the lag of the others."""
    with running_bus() as bus:
        bus.busctl("topic", "create", "open", "closed")
        for topic in "open", "closed":
            bus.busctl("produce", topic, stdin="1\n2\n")
            bus.busctl(
                "consume", "-G", f"of-{topic}", topic, "-c", "1", "-X", "auto.offset.reset=earliest"
            )
        bus.busctl("acl", "add", "-x", "nobody", "-C", "-o", "describe")
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-g", "of-closed", "-o", "describe")
        rows = map(
            json.loads, expect_allowed(as_nobody(bus, "group", "list", "--json")).splitlines()
        )
        rows = {row["group"]: row for row in rows}
        assert rows["of-open"]["lag"] == 1 and rows["of-open"]["topics"] == "open", rows
        assert rows["of-closed"]["lag"] is None, rows
        seen = expect_allowed(as_nobody(bus, "top", "-b", "-n", "1"))
        assert "of-open" in seen and "of-closed" in seen, seen
        expect_denied(as_nobody(bus, "group", "describe", "of-closed"), "of-closed")


@pytest.mark.root
def test_deny_without_acls():
    """Access without an ACL is denied if so configured."""
    with running_bus(
        **{"allow.everyone.if.no.acl.found": "false", "super.users": "User:anna;User:bert"}
    ) as bus:
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="one\n")
        expect_denied(as_nobody(bus, "produce", "t", stdin="two\n"), "t")
        bus.busctl("config", "list")
        bus.busctl("acl", "add", "-x", "nobody", "-t", "t", "-o", "write")
        expect_allowed(as_nobody(bus, "produce", "t", stdin="two\n"))


@pytest.mark.root
def test_super_users_are_protected():
    """Only administrators may change a super user's password."""
    with running_bus(**{"super.users": "User:anna;User:bert"}) as bus:
        bus.busctl("acl", "add", "-x", "nobody", "-C", "-o", "alter")
        bus.busctl("user", "add", "anna", stdin="x\n")
        for change in ("passwd", "anna"), ("delete", "anna"), ("add", "bert"):
            expect_denied(as_nobody(bus, "user", *change, stdin="y\n"), "listed in super.users")
        expect_allowed(as_nobody(bus, "user", "add", "ann", stdin="y\n"))
        bus.busctl("user", "delete", "anna")
        assert {user["user"] for user in bus.json("user", "list")} == {"ann"}


def evicts(kind, operation, others):
    """A new ACL evicts a process of user "nobody" that has the log mapped. Other clients
    continue."""
    with running_bus(**{"topic.access.direct": "*"}) as bus:
        bus.busctl("topic", "create", "t")
        ours = bus.worker(others, "t", 1, 0, "worker.pause_us=1000")
        shutil.copy(
            harness.BUILD / "tests/system/lib/worker", bus.program("busctl").parent / "worker"
        )
        path = bus.program("busctl").parent / "worker"
        command = [path, kind, bus.socket, "t", "2", "0", "worker.pause_us=1000"]
        theirs = bus.spawn(command, kind, env=bus.environment(), preexec=harness.drop_root)
        word = "read" if kind == "consume" else "ack"
        ours.wait_for_lines("ack", 50)
        theirs.wait_for_lines(word, 50)
        before = bus.generations()
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "t", "-o", operation)
        # The new generation has to wait for the append lock.
        harness.until(lambda: bus.generations() != before, "a new shm generation")
        theirs.wait_for_line("TOPIC_AUTHORIZATION_FAILED|not authorized")
        ours.wait_for_lines("ack", 50)
        ours.signal(signal.SIGTERM)
        assert ours.wait() == 0, ours.tail()
        sent = [line.split() for line in ours.lines()]
        done = {fields[2] for fields in sent if fields[0] == "ack"}
        seen = [line.split() for line in bus.read_all("t")]
        found = [fields[4] for fields in seen if fields[0] == "read" and fields[3] == "1"]
        assert set(found) == done and len(found) == len(done), (len(found), len(done))
        if kind == "produce":
            acked = {f[2] for f in map(str.split, theirs.lines()) if f[0] == "ack"}
            kept = [f[4] for f in seen if f[0] == "read" and f[3] == "2"]
            assert acked <= set(kept) and len(kept) == len(set(kept)), (len(acked), len(kept))


@pytest.mark.root
def test_producer_is_evicted():
    """A producer that loses write access is evicted."""
    evicts("produce", "write", "produce")


@pytest.mark.root
def test_consumer_is_evicted():
    """A consumer that loses read access is evicted."""
    evicts("consume", "read", "produce")


# ---- SASL with hand-made frames -----------------------------------------------------------------


def handshake(client, mechanism, version=1):
    response = client.request(SASL_HANDSHAKE, version, wire.text(mechanism))
    code = response.number("h")
    return code, [response.text() for _ in range(response.number("i"))]


def authenticate(client, token):
    """Returns the error code, the error message, the server's token and the session lifetime."""
    response = client.request(SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token)
    return (
        response.number("h"),
        response.bytes("h").decode(),
        response.bytes("i"),
        response.number("q"),
    )


def log_in(client, user, password, digest="sha256"):
    """Authenticates with SCRAM and verifies the server's signature."""
    assert handshake(client, f"SCRAM-SHA-{digest[3:]}")[0] == 0
    login = scram.Login(user, password, digest)
    code, why, challenge, _ = authenticate(client, login.first())
    assert code == 0, (code, why)
    code, why, last, _ = authenticate(client, login.last(challenge))
    assert code != 0 or last == login.server(), last
    return code, why


def test_scram_accepts():
    """SCRAM accepts the right password."""
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        bus.busctl("topic", "create", "t")
        bus.busctl("acl", "add", "-x", "anna", "-t", "t", "-o", "read,write")
        for digest in ("sha256", "sha512"):
            with wire.Client(bus.kafka()[0]) as client:
                assert SASL_HANDSHAKE in client.api_versions()
                assert log_in(client, "anna", PASSWORD, digest) == (0, "")
                client.produce("t", wire.batch([digest.encode()]))
                assert digest.encode() in client.fetch("t", 0).raw
        # Large frames are accepted only after authentication.
        with wire.Client(bus.kafka()[0]) as client:
            assert log_in(client, "anna", PASSWORD) == (0, "")
            client.produce("t", wire.batch([os.urandom(1000) for _ in range(300)]))
        with wire.Client(bus.kafka()[0]) as client:
            frame = client.frame(wire.API_VERSIONS, 0, b"")[4:]
            client.socket.sendall(struct.pack(">i", 8192) + frame + bytes(8192 - len(frame)))
            assert client.receive().number("h") == 0
            client.socket.sendall(struct.pack(">i", 8193))
            assert client.closed()
            bus.busd.wait_for_line(f"{client.name()}.*8193")
        # So are many requests, whose responses would take memory and time.
        with wire.Client(bus.kafka()[0]) as client:
            client.socket.sendall(17 * client.frame(wire.API_VERSIONS, 0, b""))
            assert all(client.receive().number("h") == 0 for _ in range(16))
            assert client.closed()
            bus.busd.wait_for_line(f"{client.name()}.*more than 16 requests before authentication")
        # Before authentication, only ApiVersions and the SASL requests are allowed.
        with wire.Client(bus.kafka()[0]) as client:
            client.send(wire.METADATA, 1, struct.pack(">i", 0))
            assert client.closed()
        with wire.Client(bus.kafka()[0]) as client:
            assert handshake(client, "SCRAM-SHA-256")[0] == 0
            client.send(wire.METADATA, 1, struct.pack(">i", 0))
            assert client.closed()


def test_password_files():
    """A password file in UTF-8 gives its password, and one in another encoding is rejected."""
    password = 'Zoë #1; "x"'
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        path = bus.directory / "password"
        path.touch(0o600)
        for encoding in ("utf-16", "utf-16-le", "utf-16-be", "utf-32", "latin-1"):
            path.write_bytes(f"{password}\r\n".encode(encoding))
            done = bus.busctl("user", "add", "anna", "-f", path, check=False)
            expect_denied(done, "save the file as UTF-8")

        for user, text in (("anna", password), ("bert", "ë" * 512)):
            path.write_bytes(f"{text}\r\n".encode("utf-8-sig"))
            bus.busctl("user", "add", user, "-f", path)
            with wire.Client(bus.kafka()[0]) as client:
                assert log_in(client, user, text) == (0, "")

        for text, reason in (("ë" * 1000, "too long"), ("secret \r\n", "ends with a blank")):
            path.write_bytes(text.encode())
            expect_denied(bus.busctl("user", "add", "carl", "-f", path, check=False), reason)


def test_sasl_root_is_no_administrator():
    """A SASL user named root is not an administrator."""
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        bus.busctl("user", "add", "root", stdin=f"{PASSWORD}\n")
        bus.busctl("acl", "add", "-x", "root", "-t", "*", "-o", "read,write")
        for topic, readers in ("closed", "self,group:root"), ("named", "user:root"):
            bus.busctl("topic", "create", topic, "-c", f"access.read={readers}")
            bus.busctl("produce", topic, stdin="secret\n")
        with wire.Client(bus.kafka()[0]) as client:
            assert log_in(client, "root", PASSWORD) == (0, "")
            assert b"secret" not in client.fetch("closed", 0).raw
            assert b"secret" in client.fetch("named", 0).raw


@pytest.mark.root
def test_sessions_end():
    """Removing a user or an administrator ends its sessions.

    The clients send nothing more, so busd must close their connections by itself."""
    settings = {"socket.mode": "0666", "super.users": "User:nobody"}
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0", **settings) as bus:
        bus.directory.chmod(0o755)
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        bus.busctl("topic", "create", "t", "-c", "access.read=user:anna")
        bus.busctl("acl", "add", "-x", "anna", "-t", "t", "-o", "read")
        with harness.as_user(harness.NOBODY):
            admin = wire.Client(bus.socket)
        with admin, wire.Client(bus.kafka()[0]) as client:
            admin.api_versions()
            assert log_in(client, "anna", PASSWORD, "sha256")[0] == 0
            bus.busctl("user", "delete", "anna")
            bus.busctl("config", "set", "super.users=User:root")
            assert client.closed() and admin.closed()
        bus.busd.wait_for_line("User:anna logged in has been changed or deleted")
        bus.busd.wait_for_line("no longer an administrator")
        bus.busd.wait_for_line("User:anna was deleted, but is still named in 1 ACL and .* 1 topic,")


def test_unauthenticated_connections_are_evicted():
    """A valid client displaces unauthenticated connections.

    A client with a password can log in however many unauthenticated connections are idle."""
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "max.connections": 16}
    for limit in {}, {"max.connections.per.ip": 1}:
        with running_bus(**settings, **limit) as bus, contextlib.ExitStack() as clients:
            bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
            bus.busctl("topic", "create", "t")
            bus.busctl("acl", "add", "-x", "anna", "-t", "t", "-o", "read,write")
            (address,) = bus.kafka()
            silent = [clients.enter_context(wire.Client(address)) for _ in range(20)]
            with wire.Client(address) as client:
                log_in(client, "anna", PASSWORD)
                assert client.produce("t", wire.batch([b"one"])) == 0
                assert silent[0].closed()
                for _ in range(20):
                    clients.enter_context(wire.Client(address))
                assert client.produce("t", wire.batch([b"two"])) == 1
            bus.busd.wait_for_line("evicting this unauthenticated client to admit a new one")


def test_logins_share_connections():
    """No SASL user can take all connections.

    The allowance of the connections follows the principal, not the address or the uid."""
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0", **{"max.connections": 8}) as bus:
        with contextlib.ExitStack() as clients:

            def connect(user):
                with contextlib.suppress(ConnectionError):
                    client = clients.enter_context(wire.Client(bus.kafka()[0]))
                    return log_in(client, user, PASSWORD) == (0, "")
                return False

            for user in "anna", "bert":
                bus.busctl("user", "add", user, "-i", "4096", stdin=f"{PASSWORD}\n")
            assert [connect("anna") for _ in range(7)] == [True] * 6 + [False]
            bus.busd.wait_for_line("User:anna has used up its share")
            assert connect("bert")


def test_scram_rejects():
    """SCRAM rejects wrong credentials without saying which."""
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        texts = set()
        for user, password in (("anna", "guess"), ("nobody-there", "guess")):
            with wire.Client(bus.kafka()[0]) as client:
                code, why = log_in(client, user, password)
                assert code == 58, (code, why)
                texts.add(why)
                assert client.closed()
                bus.busd.wait_for_line(f"{client.name()}.*invalid credentials")
        assert len(texts) == 1, texts  # must not reveal whether the user or the password was wrong
        with wire.Client(bus.kafka()[0]) as client:
            code, offered = handshake(client, "PLAIN")
            assert (code, offered) == (33, ["SCRAM-SHA-256", "SCRAM-SHA-512"]), (code, offered)
            assert client.closed()
        with wire.Client(bus.kafka()[0]) as client:
            assert authenticate(client, b"\0anna\0" + PASSWORD.encode())[0] == 34
            assert client.closed()
        bus.busctl("user", "passwd", "anna", stdin="a new one\n")
        for password, expected in ((PASSWORD, 58), ("a new one", 0)):
            for digest in ("sha256", "sha512"):
                with wire.Client(bus.kafka()[0]) as client:
                    assert log_in(client, "anna", password, digest)[0] == expected, (
                        password,
                        digest,
                    )
        # A deleted user can no longer log in with the old password.
        bus.busctl("user", "delete", "anna")
        with wire.Client(bus.kafka()[0]) as client:
            assert log_in(client, "anna", "a new one")[0] == 58


def test_failed_logins_are_throttled():
    """Failed logins throttle their address but do not lock it out.

    Repeated failures are logged. A client with the right password still logs in from that
    address."""
    settings = {"failed.logins.per.minute": 3, "connection.failed.authentication.delay.ms": 0}
    with running_bus(listeners="SASL_PLAINTEXT://127.0.0.1:0", **settings) as bus:
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        for _ in range(4):
            with wire.Client(bus.kafka()[0]) as client:
                assert log_in(client, "anna", "guess")[0] == 58
        bus.busd.wait_for_line("too many failed logins from 127.0.0.1")
        before = time.monotonic()
        with wire.Client(bus.kafka()[0]) as client:
            assert log_in(client, "anna", PASSWORD) == (0, "")
        print(f"# a valid login from the same address waited {time.monotonic() - before:.1f} s")


# ---- TLS ----------------------------------------------------------------------------------------


@contextlib.contextmanager
def temporary_authority():
    with certificates.temporary_directory() as directory:
        yield certificates.Authority(directory)


@pytest.mark.needs("openssl")
def test_requests_over_tls():
    """TLS carries requests and file data, with certificate and SASL principals."""
    with temporary_authority() as c:
        plain = {"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256", "ssl.client.auth": "requested"}
        listeners = "SSL://127.0.0.1:0,SASL_SSL://127.0.0.1:0"
        with running_bus(listeners=listeners, **c.settings(**plain)) as bus:
            bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
            bus.busctl("topic", "create", "t")
            bus.busctl("acl", "add", "-x", "User:CN=anna,O=there", "-t", "t", "-o", "write")
            ssl_address, sasl_address = bus.kafka()
            # Larger than a TLS record and than the socket buffers.
            values = [os.urandom(700) for _ in range(1200)]
            with c.client(ssl_address, "anna") as client:
                assert client.produce("t", wire.batch(values)) == 0
                assert client.fetch("t", 0).raw.count(values[0]) == 0  # write access only
            bus.busctl("acl", "remove", "--open", "-y")
            bus.busctl("acl", "add", "-x", "anna", "-t", "t", "-o", "read,write")
            with c.client(sasl_address) as client:
                assert handshake(client, "PLAIN") == (0, ["SCRAM-SHA-256", "PLAIN"])
                assert authenticate(client, b"\0anna\0" + PASSWORD.encode())[0] == 0
                raw = client.fetch("t", 0).raw
                assert all(value in raw for value in values), len(raw)
                # The limit on unauthenticated requests ends although a worker checked the password.
                assert client.produce("t", wire.batch(values[:100])) == len(values)
            with c.client(sasl_address) as client:
                assert log_in(client, "anna", PASSWORD) == (0, "")
            # A client that does not use TLS gets no response.
            with wire.Client(ssl_address) as client:
                client.send(wire.METADATA, 1, struct.pack(">i", 0))
                client.read_to_end()
                bus.busd.wait_for_line(f"{client.name()}.*TLS: the client is not using TLS")


@pytest.mark.needs("openssl")
def test_tls_on_plaintext_listener():
    """TLS on a plaintext listener is logged."""
    with temporary_authority() as c, running_bus(listeners="127.0.0.1:0") as bus:
        try:
            c.client(bus.kafka()[0])
        except (ssl.SSLError, ConnectionError):
            bus.busd.wait_for_line(
                "closing connection: the client sent a TLS handshake .*; use an SSL://"
            )
        else:
            raise AssertionError("the TLS handshake succeeded")


def test_http_on_kafka_listener():
    """An HTTP request to a Kafka listener is logged."""
    with running_bus(listeners="127.0.0.1:0") as bus:
        with socket.create_connection(bus.kafka()[0]) as client:
            client.sendall(b"GET / HTTP/1.1\r\n\r\n")
            bus.busd.wait_for_line("closing connection: .* HTTP request .* http.listener")


@pytest.mark.needs("openssl")
def test_client_certificates_required():
    """Client certificates can be required."""
    with temporary_authority() as c:
        settings = c.settings(**{"ssl.client.auth": "required"})
        # A public address is allowed, because every client must authenticate.
        with running_bus(listeners="SSL://0.0.0.0:0", **settings) as bus:
            address = ("127.0.0.1", bus.kafka()[0][1])
            with c.client(address, "anna") as client:
                assert client.brokers()
            try:
                with c.client(address) as client:
                    client.brokers()
            except (ssl.SSLError, ConnectionError, OSError):
                return
            raise AssertionError("a client without a certificate was served")


@pytest.mark.needs("openssl")
def test_unusable_subjects_are_rejected():
    """A certificate with an empty or long subject is rejected.

    A client with a valid certificate must not be served as User:ANONYMOUS."""
    with temporary_authority() as c:
        settings = c.settings(**{"ssl.client.auth": "required"})
        with running_bus(listeners="SSL://127.0.0.1:0", **settings) as bus:
            for parts in 5, 10, 0:
                subject = f"/OU={'x' * 60}" * parts or "/"
                certificates.certificate(c.directory, "odd", subject)
                with contextlib.suppress(ssl.SSLError, ConnectionError):
                    with c.client(bus.kafka()[0], "odd") as client:
                        client.brokers()
                    raise AssertionError(f"{subject} was served")
            bus.busd.until(
                lambda p: p.err().count("subject of the client certificate") == 3, "three log lines"
            )


@pytest.mark.needs("openssl")
def test_certificates_are_reloaded():
    """SIGHUP reloads the certificates."""
    with temporary_authority() as c:
        with running_bus(listeners="SSL://127.0.0.1:0", **c.settings()) as bus:

            def serial_number():
                with c.client(bus.kafka()[0]) as client:
                    return client.socket.getpeercert()["serialNumber"]

            before = serial_number()
            with c.client(bus.kafka()[0]) as client:
                certificates.certificate(c.directory, "server", "/CN=localhost")
                bus.busd.signal(signal.SIGHUP)
                bus.busd.wait_for_line("reloaded the TLS certificates")
                assert serial_number() != before
                assert client.brokers()  # existing connections stay open
            (c.directory / "server.pem").write_text("nonsense")
            kept = serial_number()
            bus.busd.signal(signal.SIGHUP)
            bus.busd.wait_for_line("keeping the current one: .*no PEM certificate")
            assert serial_number() == kept


@pytest.mark.needs("openssl")
def test_invalid_certificates():
    """Invalid certificate settings are reported."""
    with temporary_authority() as c, harness.Bus() as bus:
        server, anna, nothing = (c.directory / name for name in ("server.pem", "anna.key", "none"))
        reason = "the file contains no PEM certificate"
        wide = c.directory / "utf-16.pem"
        wide.write_text(server.read_text(), "utf-16")
        for settings, message in (
            ({}, "set ssl.certificate.location"),
            ({"ssl.certificate.location": wide}, "UTF-16: save the file as UTF-8"),
            (
                {"ssl.certificate.location": nothing},
                f"location={nothing}: No such file or directory",
            ),
            ({"ssl.certificate.location": anna}, f"ssl.certificate.location={anna}: {reason}"),
            ({"ssl.certificate.location": server}, "set ssl.key.location"),
            (c.settings(**{"ssl.key.location": nothing}), f"{nothing}: No such file or directory"),
            (c.settings(**{"ssl.key.location": anna}), f"does not match the certificate {server}"),
            # Neither encryption nor an optional client certificate counts as authentication.
            (c.settings(listeners="SSL://0.0.0.0:0"), "unauthenticated clients"),
            (
                c.settings(listeners="SSL://0.0.0.0:0", **{"ssl.client.auth": "requested"}),
                "unauthenticated clients",
            ),
            (
                c.settings(**{"ssl.ca.location": "", "ssl.client.auth": "required"}),
                "set ssl.ca.location",
            ),
            (
                c.settings(**{"ssl.ca.location": anna, "ssl.client.auth": "required"}),
                f"{anna}: {reason}",
            ),
        ):
            bus.settings = {"listeners": "SSL://127.0.0.1:0", **settings}
            done = bus.run(*bus.command())
            assert done.returncode != 0 and message in done.stderr, (settings, done.stderr)


@pytest.mark.needs("openssl")
def test_encrypted_key():
    """An encrypted key is rejected.

    busd must not prompt for the key's password, because that would block its startup."""
    with temporary_authority() as c, harness.Bus() as bus:
        certificates.openssl(
            c.directory,
            *(
                "pkey",
                "-aes128",
                "-passout",
                "pass:secret",
                "-in",
                "server.key",
                "-out",
                "locked.key",
            ),
        )
        bus.settings = {"listeners": "SSL://127.0.0.1:0", **c.settings()}
        bus.settings["ssl.key.location"] = c.directory / "locked.key"
        busd = bus.spawn(bus.command(), "busd", stdin=subprocess.PIPE, preexec=os.setsid)
        assert busd.wait() != 0
        assert (
            "locked.key: the file contains no unencrypted PEM private key" in busd.err()
        ), busd.err()


@pytest.mark.needs("openssl")
def test_authentication_timeout():
    """Unauthenticated connections time out.

    Otherwise one address could take every connection slot without a password."""
    with temporary_authority() as c:
        listeners = "SASL_PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0"
        timeout = {"request.arrival.timeout.ms": 300}
        with running_bus(listeners=listeners, **c.settings(**timeout)) as bus:
            for address in bus.kafka():
                with wire.Client(address) as silent:
                    assert silent.closed()
                    bus.busd.wait_for_line(f"{silent.name()}.*request.arrival.timeout.ms")


@pytest.mark.needs("openssl", "kcat")
def test_kcat_connects():
    """kcat connects with SASL and TLS."""
    with temporary_authority() as c:
        listeners = "SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0"
        mechanisms = {"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"}
        with running_bus(listeners=listeners, **c.settings(**mechanisms)) as bus:
            bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
            bus.busctl("topic", "create", "t")
            bus.busctl("acl", "add", "-x", "anna", "ANONYMOUS", "-t", "t", "-o", "read,write")
            ports = [port for _, port in bus.kafka()]
            configs = [
                (0, "SASL_PLAINTEXT", "SCRAM-SHA-256"),
                (0, "SASL_PLAINTEXT", "SCRAM-SHA-512"),
            ]
            configs += [(1, "SASL_SSL", m) for m in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")]
            configs += [(2, "SSL", None)]

            def kcat(config, password, *arguments, stdin=None):
                index, protocol, mechanism = config
                options = {"security.protocol": protocol, "ssl.ca.location": c.directory / "ca.pem"}
                if mechanism:
                    options.update({"sasl.mechanism": mechanism, "sasl.username": "anna"})
                    options["sasl.password"] = password
                command = ["kcat", "-q", "-b", f"localhost:{ports[index]}"]
                for name, value in options.items():
                    command += ["-X", f"{name}={value}"]
                return bus.run(*command, *arguments, stdin=stdin)

            for i, config in enumerate(configs):
                expect_allowed(
                    kcat(config, PASSWORD, "-P", "-t", "t", stdin=f"{i} {config[1]} {config[2]}\n")
                )
            expected = [f"{i} {config[1]} {config[2]}" for i, config in enumerate(configs)]
            for config in configs:
                assert (
                    expect_allowed(kcat(config, PASSWORD, "-C", "-t", "t", "-e")).splitlines()
                    == expected
                ), config
            done = kcat(configs[0], "guess", "-L")
            assert done.returncode != 0, done.stdout
            bus.busd.wait_for_line("invalid credentials")
