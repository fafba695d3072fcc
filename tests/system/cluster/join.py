# SPDX-License-Identifier: Apache-2.0
"""Brokers join a cluster with a token, also across crashes, and each mistake gets a clear error."""

import contextlib
import os
import shutil
import socket
import stat
import struct

import cluster
import harness
import kafka_wire as wire
import pytest

METADATA, DELETE_TOPICS, TOPIC_DELETION_DISABLED = 3, 20, 73


brokers = cluster.Cluster(0)


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global a
    with brokers:
        a = brokers.add({"log.retention.ms": 2222222})
        a.busctl("topic", "create", "before")
        yield


@contextlib.contextmanager
def outsider(number=100, **settings):
    """Returns a broker on the cluster's subnet that the cluster does not count."""
    address = f"{a.address.rsplit('.', 1)[0]}.{number}"
    with cluster.Broker(number, address, None, {**cluster.SETTINGS, **settings}) as broker:
        yield broker


def invite(*arguments):
    return a.busctl("cluster", "invite", *arguments).stdout


def give(broker, token):
    broker.token = broker.directory / "token"
    broker.token.write_text(token)


def expect_failure(broker, *texts, arguments=(), stdin=None):
    done = broker.run(*broker.command(*arguments), stdin=stdin)
    assert done.returncode in (1, 78) and all(text in done.stderr for text in texts), done


def members():
    return len(a.status()["brokers"])


def test_bad_listeners():
    """A broker that cannot listen does not join."""
    with outsider() as broker:
        give(broker, invite())
        for listener, text in (
            ("", "needs the address at which"),
            ("0.0.0.0:9192", "instead of a wildcard"),
            (broker.address, "expected HOST:PORT"),
            ("192.0.2.77:9192", "an address of this host"),
            (f"{a.address}:{cluster.PORT}", "choose another port"),
        ):
            broker.settings["cluster.listener"] = listener
            expect_failure(broker, text)
        broker.settings["cluster.listener"] = "[::]:9192"
        expect_failure(broker, "wildcard", arguments=("--check-config",))
        broker.settings["cluster.listener"] = f"{broker.address}:{cluster.PORT}"
        broker.socket = a.socket
        expect_failure(broker, "choose another --socket")
    assert members() == 1


def test_bad_tokens():
    """Garbled tokens, a wrong address and an impostor are reported."""
    token = invite()
    with outsider() as broker, outsider(101) as other:
        other.start()
        flipped = token[:-20] + ("0" if token[-20] != "0" else "1") + token[-19:]
        for bad, text in (
            ("", "the token is empty"),
            (token[:-10], "the token is garbled"),
            (flipped, "the token is garbled"),
            (token.replace(f":{cluster.PORT}/", ":1/"), "nothing listens there"),
            ("\0".join(token), "save the file as UTF-8"),
            ("\ufeff" + token.replace(f":{cluster.PORT}/", ":1/") + "\r\n", "nothing listens"),
            (token.replace(a.address, other.address), "has another key"),
        ):
            expect_failure(broker, text, arguments=("--join", "-"), stdin=bad)
        expect_failure(broker, "takes a file", arguments=("--join", token.strip()))
        expect_failure(broker, "cluster invite", arguments=("--join", broker.directory / "none"))
    assert members() == 1


def test_expired_token():
    """A token expires."""
    with outsider() as broker, outsider(101) as inviter:
        offset = inviter.directory / "offset"
        offset.write_bytes(struct.pack("q", 0))
        # A rule that never matches, to load the shim.
        env = inviter.environment("before:rename@none:1:EIO", extra={"SHMBUS_WALL": str(offset)})
        inviter.start(env=env)
        give(broker, inviter.busctl("cluster", "invite").stdout)
        with open(offset, "r+b") as file:
            file.write(struct.pack("q", 7200))
        expect_failure(broker, "has expired", "cluster invite")


def test_request_before_metadata():
    """A new broker applies the cluster's rules from the start."""
    with outsider() as broker, outsider(101, **{"delete.topic.enable": "false"}) as inviter:
        inviter.start()
        inviter.busctl("topic", "create", "kept")
        give(broker, inviter.busctl("cluster", "invite").stdout)
        # The broker joins, but exits before it connects to the cluster.
        failed = broker.launch(env=broker.environment(fault="before:chmod@bus.sock:1:EIO"))
        assert failed.wait() == 1 and "joined cluster" in failed.err(), failed.tail()
        with contextlib.ExitStack() as stack:
            with inviter.paused():
                broker.start()
                client = stack.enter_context(wire.Client(broker.socket))
                client.send(DELETE_TOPICS, 3, b"\0\0\0\1" + wire.text("kept") + bytes(4))
                reader = stack.enter_context(wire.Client(broker.socket))
                reader.send(METADATA, 1, struct.pack(">i", -1))
                assert not broker.status()["brokers"]
            assert b"kept" in reader.receive().raw
            response = client.receive().raw
        assert response.endswith(struct.pack(">h", TOPIC_DELETION_DISABLED)), response


def test_invite_errors():
    """Inviting takes a cluster.listener and a super user."""
    with harness.Bus() as single:
        single.start()
        done = single.busctl("cluster", "invite", check=False)
        assert done.returncode == 1 and "cluster.listener=HOST:PORT" in done.stderr, done
    if os.geteuid() != 0:
        pytest.skip("running as another user requires root")
    for words in ["invite"], ["tokens"], ["revoke", "all"]:
        command = a.program("busctl"), "--socket", a.socket, "cluster", *words
        done = a.run(*command, preexec=harness.drop_root)
        assert done.returncode == 1 and "not authorized" in done.stderr and not done.stdout, done


def test_revoked_token():
    """A token is private, and can be listed and revoked."""
    a.busctl("cluster", "revoke", "all")
    assert a.json("cluster", "tokens") == []
    with outsider() as broker:
        give(broker, "")
        broker.token.chmod(0o644)
        script = '"$0" --socket "$1" cluster invite --uses 2 > "$2"'
        env = harness.without_leak_check(a.environment())
        done = a.run("sh", "-c", script, a.program("busctl"), a.socket, broker.token, env=env)
        assert done.returncode == 0 and broker.token.stat().st_mode & 0o777 == 0o600, done
        invite()
        first, second = a.json("cluster", "tokens")
        assert (first["uses_left"], first["broker"], first["replaces"]) == (2, a.node, None), first
        assert first["issuer"].startswith("User:"), first
        a.busctl("cluster", "revoke", first["id"])
        assert a.json("cluster", "tokens") == [second]
        expect_failure(broker, "has been revoked", "cluster invite")
        token = broker.token.read_text().strip()
    a.busd.wait_for_line(f"revoked token {first['id']}, issued by {first['issuer']}")
    history = a.busctl("cluster", "log").stdout
    assert f"token {first['id']} revoked" in history, history
    done = a.busctl("cluster", "revoke", token, check=False)
    harness.expect_failure(done, 2, "cluster tokens")
    assert token[-80:-16] not in done.stderr + history + a.busd.err()
    harness.expect_failure(a.busctl("cluster", "revoke", "00000000", check=False), 1, "unknown")


@pytest.mark.step
def test_former_single_broker():
    """A former single broker joins once it has no topics."""
    b = brokers.prepare({"log.retention.ms": 1111111})
    b.start()
    b.busctl("topic", "create", "own", wait=False)
    assert b.stop() == 0
    give(b, invite())
    expect_failure(b, "already has topics, such as own. To keep them")
    token, b.token = b.token, None
    b.start()
    b.busctl("topic", "delete", "own")
    assert b.stop() == 0
    b.token = token
    b.start()
    brokers.wait_healthy()
    assert b.status()["cluster_id"] == a.status()["cluster_id"]
    assert stat.S_IMODE((b.data / "cluster.key").stat().st_mode) == 0o600
    # The defaults of topics are those of the first broker's command line.
    assert "2222222" in b.busctl("topic", "describe", "--all", "before").stdout


@pytest.mark.step
def test_used_token():
    """A token admits one broker."""
    with outsider() as broker:
        give(broker, brokers.node(2).token.read_text())
        expect_failure(broker, "has already been used", "cluster invite")
    assert members() == 2


@pytest.mark.step
def test_crashes():
    """A join survives a kill at each step, and the loss of the token."""
    c = brokers.prepare()
    give(c, invite())
    for fault in (
        "before:rename@cluster.key:1",
        "after:rename@cluster.key:1",
        "before:rename@cluster.members:1",
        "after:rename@cluster.members:1",
    ):
        assert c.launch(env=c.environment(fault=f"{fault}:kill")).wait() == -9, c.busd.tail()
    # Each later flush in turn, until the broker gets to serve.
    for flushes in range(1, 100):
        with contextlib.suppress(RuntimeError):
            with contextlib.ExitStack() as stack:
                when = c.directory / "when"
                when.touch()
                stack.callback(when.unlink)
                c.start(env=c.environment(fault=f"after:fdatasync:{flushes}:kill", when=when))
            break
        assert c.busd.wait() == -9, c.busd.tail()
    c.kill()
    c.token.unlink()
    c.start()
    brokers.wait_healthy()
    assert members() == 3 and c.status()["node"] == 3


@pytest.mark.step
def test_bad_restarts():
    """A member needs its listener, its key and its own cluster."""
    c = brokers.node(3)
    c.kill()
    listener, c.settings["cluster.listener"] = c.settings["cluster.listener"], ""
    expect_failure(c, "belongs to broker 3", "cluster.listener=HOST:PORT")
    c.settings["cluster.listener"] = listener
    (c.data / "cluster.key").rename(c.data / "saved")
    expect_failure(c, "cluster.key is missing")
    (c.data / "saved").rename(c.data / "cluster.key")
    with outsider() as other:
        other.start()
        give(c, other.busctl("cluster", "invite").stdout)
    expect_failure(c, "of another cluster")
    c.token.unlink()


@pytest.mark.step
def test_new_address_and_copy():
    """A member may move, and a copy of it is kept out."""
    c = brokers.node(3)
    with outsider() as copy:
        shutil.copytree(c.data, copy.data)
        c.settings["cluster.listener"] = f"{c.address}:{cluster.PORT + 1}"
        c.start()
        brokers.wait_healthy()
        brokers.until(
            lambda: all(m["state"] == "up" for b in brokers for m in b.status()["brokers"]),
            "all brokers to be connected",
        )
        copy.start()
        for node in (1, 2):
            copy.busd.wait_for_line(f"cannot connect to broker {node} .* a copy of the data dir")
        c.busctl("topic", "create", "after", "-r", "3")
        brokers.wait_healthy()
        assert "after" not in copy.busctl("topic", "list").stdout


def test_unknown_clients():
    """Unknown clients are refused, and logged sparingly."""
    with outsider() as broker:
        broker.start()
        for _ in range(20):
            with socket.create_connection((broker.address, cluster.PORT), harness.TIMEOUT_S) as s:
                s.sendall(b"GET / HTTP/1.0\r\n\r\n")
                with contextlib.suppress(ConnectionResetError):
                    while s.recv(100):
                        pass
        broker.busd.wait_for_line("refused a connection .* a port for brokers only")
        assert broker.stop() == 0 and broker.busd.err().count("refused a connection") < 20


def test_shutdown():
    """The brokers shut down cleanly."""
    assert all(broker.stop() == 0 for broker in brokers)
