# SPDX-License-Identifier: Apache-2.0
"""Tests users, ACLs, SASL and TLS, using busctl as root and as "nobody", hand-made frames, and
kcat if it is installed.

An ACL applies on every listener. A client that loses access to a log that it has mapped is
evicted."""

import contextlib
import json
import os
import shutil
import signal
import ssl
import struct
import subprocess
import time

import certificates
import harness
import kafka_wire as wire
import scram
import tap

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
PASSWORD = "pencil and paper"


@contextlib.contextmanager
def started(**settings):
    with harness.Bus(settings={**harness.SMALL, **settings}) as bus:
        bus.start()
        yield bus
        assert bus.stop() == 0, bus.busd.tail()


def as_nobody(bus, *arguments, stdin=None):
    command = [bus.program("busctl"), "--socket", bus.socket, *arguments]
    return bus.run(*command, stdin=stdin, preexec=harness.drop_root)


def refused(done, *words):
    assert done.returncode == 1, (done.returncode, done.stdout, done.stderr)
    for word in words:
        assert word in done.stderr, (word, done.stderr)


def granted(done):
    assert done.returncode == 0, done.stderr
    return done.stdout


# ---- users and ACLs -----------------------------------------------------------------------------


def users_are_kept():
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        bus.busctl("user", "add", "bert", "-m", "scram-sha-512", "-i", "4096", "-f", "-", stdin="x\n")
        told = [(u["user"], u["mechanism"], u["iterations"]) for u in bus.json("user", "list")]
        wanted = [("anna", f"SCRAM-SHA-{n}", 8192) for n in (256, 512)] + [("bert", "SCRAM-SHA-512", 4096)]
        assert told == wanted, told
        refused(bus.busctl("user", "add", "anna", stdin="y\n", check=False), "anna", "user passwd")
        refused(bus.busctl("user", "passwd", "carl", stdin="y\n", check=False), "carl", "user add")
        refused(bus.busctl("user", "add", "carl", stdin="\n", check=False), "empty")
        refused(bus.busctl("user", "delete", "carl", check=False), "carl", "user list")
        refused(as_nobody(bus, "user", "list"), "may not see the users")
        refused(as_nobody(bus, "user", "add", "eve", stdin="e\n"), "may not see the users")
        assert bus.stop() == 0
        held = b"".join(path.read_bytes() for path in (bus.data / "meta").iterdir())
        assert PASSWORD.encode() not in held and PASSWORD.encode().hex().encode() not in held
        assert PASSWORD not in bus.busd.err()
        bus.start()
        bus.busctl("user", "delete", "anna")
        assert [u["user"] for u in bus.json("user", "list")] == ["bert"]
        assert bus.stop() == 0


def rules_are_kept():
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("acl", "add", "anna", "-t", "orders-*", "-g", "team", "-o", "read,Describe")
        bus.busctl("acl", "add", "*", "-d", "-C", "-o", "alter", "-H", "10.0.0.1")
        bus.busctl("acl", "add", "anna", "-g", "team", "-o", "read")  # a duplicate changes nothing
        assert bus.stop() == 0
        bus.start()
        rules = bus.json("acl", "list")
        assert len(rules) == 5, rules
        everybody = {
            **{"principal": "User:*", "permission": "deny", "operation": "alter"},
            **{"resource": "cluster", "name": "kafka-cluster", "host": "10.0.0.1"},
        }
        assert everybody in rules, rules
        concerned = bus.json("acl", "list", "-t", "orders-7")
        assert {r["name"] for r in concerned} == {"orders-*"} and len(concerned) == 2, concerned
        bus.busctl("acl", "add", "anna", "-d", "-g", "team", "-o", "read")
        assert len(bus.json("acl", "remove", "anna", "-g", "team", "-o", "read")) == 1
        assert len(bus.json("acl", "list", "-d")) == 2
        assert len(bus.json("acl", "remove", "anna", "-d", "-g", "team", "-o", "read")) == 1
        assert len(bus.json("acl", "remove", "-y")) == 4
        assert bus.json("acl", "list") == []
        for wrong in (["-t", "t"], ["-o", "read"], ["-t", "t", "-o", "fly"], ["-t", "", "-o", "read"]):
            assert bus.busctl("acl", "add", "anna", *wrong, check=False).returncode == 2, wrong
        assert bus.stop() == 0


def rules_bind_local_users():
    with started() as bus:
        bus.busctl("topic", "create", "t", "other")
        granted(as_nobody(bus, "produce", "t", stdin="one\n"))
        bus.busctl("acl", "add", "nobody", "-t", "t", "-o", "read")
        refused(as_nobody(bus, "produce", "t", stdin="two\n"), "User:nobody", "topic t", "access rules")
        assert granted(as_nobody(bus, "consume", "t", "-e")) == "one\n"
        bus.busctl("acl", "add", "nobody", "-d", "-t", "*", "-o", "describe")
        assert granted(as_nobody(bus, "topic", "list", "--json")) == ""
        assert "other" in bus.busctl("topic", "list").stdout
        bus.busctl("acl", "remove", "-y")
        granted(as_nobody(bus, "produce", "t", stdin="two\n"))
        refused(as_nobody(bus, "topic", "create", "mine"), "may not create topic mine")
        bus.busctl("acl", "add", "nobody", "-t", "mine*", "-o", "all")
        granted(as_nobody(bus, "topic", "create", "mine-1"))
        granted(as_nobody(bus, "topic", "delete", "-y", "mine-1"))
        refused(as_nobody(bus, "acl", "add", "nobody", "-C", "-o", "all"), "change the access rules")


def one_group_hides_no_other():
    """A user who can list groups but not describe one of them still sees the lag of the others."""
    with started() as bus:
        bus.busctl("topic", "create", "open", "closed")
        for topic in "open", "closed":
            bus.busctl("produce", topic, stdin="1\n2\n")
            bus.busctl("consume", "-G", f"of-{topic}", topic, "-c", "1", "-X", "auto.offset.reset=earliest")
        bus.busctl("acl", "add", "nobody", "-C", "-o", "describe")
        bus.busctl("acl", "add", "nobody", "-d", "-g", "of-closed", "-o", "describe")
        rows = map(json.loads, granted(as_nobody(bus, "group", "list", "--json")).splitlines())
        rows = {row["group"]: row for row in rows}
        assert rows["of-open"]["lag"] == 1 and rows["of-open"]["topics"] == "open", rows
        assert rows["of-closed"]["lag"] is None, rows
        seen = granted(as_nobody(bus, "top", "-b", "-n", "1"))
        assert "of-open" in seen and "of-closed" in seen, seen
        refused(as_nobody(bus, "group", "describe", "of-closed"), "of-closed")


def without_rules_nobody():
    with started(**{"allow.everyone.if.no.acl.found": "false", "super.users": "User:anna;User:bert"}) as bus:
        bus.busctl("topic", "create", "t")
        bus.busctl("produce", "t", stdin="one\n")
        refused(as_nobody(bus, "produce", "t", stdin="two\n"), "t")
        bus.busctl("config", "list")
        bus.busctl("acl", "add", "nobody", "-t", "t", "-o", "write")
        granted(as_nobody(bus, "produce", "t", stdin="two\n"))


def evicts(kind, operation, others):
    """A new ACL evicts a process of user "nobody" that has the log mapped. Other clients
    continue."""
    with started(**{"topic.access.direct": "*"}) as bus:
        bus.busctl("topic", "create", "t")
        ours = bus.worker(others, "t", 1, 0, "worker.pause_us=1000")
        shutil.copy(harness.BUILD / "tests/system/lib/worker", bus.program("busctl").parent / "worker")
        path = bus.program("busctl").parent / "worker"
        command = [path, kind, bus.socket, "t", "2", "0", "worker.pause_us=1000"]
        theirs = bus.spawn(command, kind, env=bus.environment(), preexec=harness.drop_root)
        word = "read" if kind == "consume" else "ack"
        ours.told("ack", 50)
        theirs.told(word, 50)
        before = bus.generations()
        bus.busctl("acl", "add", "nobody", "-d", "-t", "t", "-o", operation)
        harness.until(lambda: bus.generations() != before, "a new shm generation")  # needs the append lock
        theirs.line("TOPIC_AUTHORIZATION_FAILED|may not")
        ours.told("ack", 50)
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


# ---- SASL with hand-made frames -----------------------------------------------------------------


def handshake(client, mechanism, version=1):
    answer = client.ask(SASL_HANDSHAKE, version, wire.text(mechanism))
    code = answer.number("h")
    return code, [answer.text() for _ in range(answer.number("i"))]


def authenticate(client, token):
    """Returns the error code, the error message, the server's token and the session lifetime."""
    answer = client.ask(SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token)
    return answer.number("h"), answer.bytes("h").decode(), answer.bytes("i"), answer.number("q")


def log_in(client, user, password, digest="sha256"):
    """Authenticates with SCRAM and verifies the server's signature."""
    assert handshake(client, f"SCRAM-SHA-{digest[3:]}")[0] == 0
    login = scram.Login(user, password, digest)
    code, why, challenge, _ = authenticate(client, login.first())
    assert code == 0, (code, why)
    code, why, last, _ = authenticate(client, login.last(challenge))
    assert code != 0 or last == login.server(), last
    return code, why


def scram_admits():
    with started(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        bus.busctl("topic", "create", "t")
        bus.busctl("acl", "add", "anna", "-t", "t", "-o", "read,write")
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
            client.socket.sendall(struct.pack(">i", 65536) + frame + bytes(65536 - len(frame)))
            assert client.receive().number("h") == 0
            client.socket.sendall(struct.pack(">i", 65537))
            assert client.closed()
            bus.busd.line(f"{client.name()}.*65537")
        # Before authentication, only ApiVersions and the SASL requests are allowed.
        with wire.Client(bus.kafka()[0]) as client:
            client.send(wire.METADATA, 1, struct.pack(">i", 0))
            assert client.closed()
        with wire.Client(bus.kafka()[0]) as client:
            assert handshake(client, "SCRAM-SHA-256")[0] == 0
            client.send(wire.METADATA, 1, struct.pack(">i", 0))
            assert client.closed()


def scram_refuses():
    with started(listeners="SASL_PLAINTEXT://127.0.0.1:0") as bus:
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        texts = set()
        for user, password in (("anna", "guess"), ("nobody-there", "guess")):
            with wire.Client(bus.kafka()[0]) as client:
                code, why = log_in(client, user, password)
                assert code == 58, (code, why)
                texts.add(why)
                assert client.closed()
                bus.busd.line(f"{client.name()}.*invalid credentials")
        assert len(texts) == 1, texts  # must not reveal whether the user or the password was wrong
        with wire.Client(bus.kafka()[0]) as client:
            code, offered = handshake(client, "PLAIN")
            assert (code, offered) == (33, ["SCRAM-SHA-256", "SCRAM-SHA-512"]), (code, offered)
            assert client.closed()
        with wire.Client(bus.kafka()[0]) as client:
            assert authenticate(client, b"\0anna\0" + PASSWORD.encode())[0] == 34
            assert client.closed()
        bus.busctl("user", "passwd", "anna", stdin="a new one\n")
        for password, wanted in ((PASSWORD, 58), ("a new one", 0)):
            for digest in ("sha256", "sha512"):
                with wire.Client(bus.kafka()[0]) as client:
                    assert log_in(client, "anna", password, digest)[0] == wanted, (password, digest)
        # A deleted user can no longer log in with the old password.
        bus.busctl("user", "delete", "anna")
        with wire.Client(bus.kafka()[0]) as client:
            assert log_in(client, "anna", "a new one")[0] == 58


def guesses_wait():
    """Repeated failures are logged. A client with the right password still logs in from that
    address."""
    settings = {"failed.logins.per.minute": 3, "connection.failed.authentication.delay.ms": 0}
    with started(listeners="SASL_PLAINTEXT://127.0.0.1:0", **settings) as bus:
        bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
        for _ in range(4):
            with wire.Client(bus.kafka()[0]) as client:
                assert log_in(client, "anna", "guess")[0] == 58
        bus.busd.line("127.0.0.1: too many logins from there have failed")
        before = time.monotonic()
        with wire.Client(bus.kafka()[0]) as client:
            assert log_in(client, "anna", PASSWORD) == (0, "")
        print(f"# a valid login from the same address waited {time.monotonic() - before:.1f} s")


# ---- TLS ----------------------------------------------------------------------------------------


@contextlib.contextmanager
def certified():
    with certificates.folder() as folder:
        yield certificates.Certified(folder)


def tls_carries():
    with certified() as c:
        plain = {"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256", "ssl.client.auth": "requested"}
        listeners = "SSL://127.0.0.1:0,SASL_SSL://127.0.0.1:0"
        with started(listeners=listeners, **c.settings(**plain)) as bus:
            bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
            bus.busctl("topic", "create", "t")
            bus.busctl("acl", "add", "User:CN=anna,O=there", "-t", "t", "-o", "write")
            open_one, asking = bus.kafka()
            # Larger than a TLS record and than the socket buffers.
            values = [os.urandom(700) for _ in range(1200)]
            with c.client(open_one, "anna") as client:
                assert client.produce("t", wire.batch(values)) == 0
                assert client.fetch("t", 0).raw.count(values[0]) == 0  # write access only
            bus.busctl("acl", "remove", "-y")
            with c.client(asking) as client:
                assert handshake(client, "PLAIN") == (0, ["SCRAM-SHA-256", "PLAIN"])
                assert authenticate(client, b"\0anna\0" + PASSWORD.encode())[0] == 0
                raw = client.fetch("t", 0).raw
                assert all(value in raw for value in values), len(raw)
            with c.client(asking) as client:
                assert log_in(client, "anna", PASSWORD) == (0, "")
            # A client that does not use TLS gets no response.
            with wire.Client(open_one) as client:
                client.send(wire.METADATA, 1, struct.pack(">i", 0))
                client.rest()
                bus.busd.line(f"{client.name()}.*TLS: the client does not speak it")


def tls_at_the_wrong_door():
    with certified() as c, started(listeners="127.0.0.1:0") as bus:
        try:
            c.client(bus.kafka()[0])
        except (ssl.SSLError, ConnectionError):
            bus.busd.line("connection cut: it speaks TLS, which is for listeners with SSL://")
        else:
            raise AssertionError("the TLS handshake succeeded")


def certificates_are_demanded():
    with certified() as c:
        demanded = c.settings(**{"ssl.client.auth": "required"})
        # A public address is allowed, because every client must authenticate.
        with started(listeners="SSL://0.0.0.0:0", **demanded) as bus:
            address = ("127.0.0.1", bus.kafka()[0][1])
            with c.client(address, "anna") as client:
                assert client.brokers()
            try:
                with c.client(address) as client:
                    client.brokers()
            except (ssl.SSLError, ConnectionError, OSError):
                return
            raise AssertionError("a client without a certificate was served")


def certificates_are_read_again():
    with certified() as c:
        with started(listeners="SSL://127.0.0.1:0", **c.settings()) as bus:
            def shown():
                with c.client(bus.kafka()[0]) as client:
                    return client.socket.getpeercert()["serialNumber"]

            before = shown()
            with c.client(bus.kafka()[0]) as client:
                certificates.certificate(c.folder, "server", "/CN=localhost")
                bus.busd.signal(signal.SIGHUP)
                bus.busd.line("read the certificates again")
                assert shown() != before
                assert client.brokers()  # existing connections stay open
            (c.folder / "server.pem").write_text("nonsense")
            kept = shown()
            bus.busd.signal(signal.SIGHUP)
            bus.busd.line("the certificates stay as they are")
            assert shown() == kept


def wrong_certificates():
    with certified() as c, harness.Bus() as bus:
        server, anna, nothing = (c.folder / name for name in ("server.pem", "anna.key", "none"))
        form = "it holds no certificate in PEM form"
        for settings, told in (
            ({}, "set ssl.certificate.location"),
            ({"ssl.certificate.location": nothing}, f"location={nothing}: No such file or directory"),
            ({"ssl.certificate.location": anna}, f"ssl.certificate.location={anna}: {form}"),
            ({"ssl.certificate.location": server}, "set ssl.key.location"),
            (c.settings(**{"ssl.key.location": nothing}), f"{nothing}: No such file or directory"),
            (c.settings(**{"ssl.key.location": anna}), f"another certificate than {server}"),
            # Neither encryption nor an optional client certificate counts as authentication.
            (c.settings(listeners="SSL://0.0.0.0:0"), "without authentication"),
            (c.settings(listeners="SSL://0.0.0.0:0", **{"ssl.client.auth": "requested"}), "without authentication"),
            (c.settings(**{"ssl.ca.location": "", "ssl.client.auth": "required"}), "set ssl.ca.location"),
            (c.settings(**{"ssl.ca.location": anna, "ssl.client.auth": "required"}), f"{anna}: {form}"),
        ):
            bus.settings = {"listeners": "SSL://127.0.0.1:0", **settings}
            done = bus.run(*bus.command())
            assert done.returncode != 0 and told in done.stderr, (settings, done.stderr)


def locked_key():
    """busd must not prompt for the key's password, because that would block its startup."""
    with certified() as c, harness.Bus() as bus:
        certificates.openssl(
            c.folder, *("pkey", "-aes128", "-passout", "pass:secret", "-in", "server.key", "-out", "locked.key")
        )
        bus.settings = {"listeners": "SSL://127.0.0.1:0", **c.settings()}
        bus.settings["ssl.key.location"] = c.folder / "locked.key"
        busd = bus.spawn(bus.command(), "busd", stdin=subprocess.PIPE, preexec=os.setsid)
        assert busd.wait() != 0
        assert "locked.key: it holds no key in PEM form that needs no password" in busd.err(), busd.err()


def strangers_do_not_stay():
    """Otherwise one address could take every connection slot without a password."""
    with certified() as c:
        listeners = "SASL_PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0"
        patience = {"request.arrival.timeout.ms": 300}
        with started(listeners=listeners, **c.settings(**patience)) as bus:
            for address in bus.kafka():
                with wire.Client(address) as silent:
                    assert silent.closed()
                    bus.busd.line(f"{silent.name()}.*request.arrival.timeout.ms")


def strangers_make_room():
    """A client with a password can log in however many unauthenticated connections are idle."""
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "max.connections": 16}
    for limit in {}, {"max.connections.per.ip": 1}:
        with started(**settings, **limit) as bus, contextlib.ExitStack() as clients:
            bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
            bus.busctl("topic", "create", "t")
            (address,) = bus.kafka()
            silent = [clients.enter_context(wire.Client(address)) for _ in range(20)]
            with wire.Client(address) as client:
                log_in(client, "anna", PASSWORD)
                assert client.produce("t", wire.batch([b"one"])) == 0
                assert silent[0].closed()
                for _ in range(20):
                    clients.enter_context(wire.Client(address))
                assert client.produce("t", wire.batch([b"two"])) == 1
            bus.busd.line("another one needs its place")


def kcat_comes_in():
    with certified() as c:
        listeners = "SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0"
        mechanisms = {"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"}
        with started(listeners=listeners, **c.settings(**mechanisms)) as bus:
            bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
            bus.busctl("topic", "create", "t")
            ports = [port for _, port in bus.kafka()]
            ways = [(0, "SASL_PLAINTEXT", "SCRAM-SHA-256"), (0, "SASL_PLAINTEXT", "SCRAM-SHA-512")]
            ways += [(1, "SASL_SSL", m) for m in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")]
            ways += [(2, "SSL", None)]

            def kcat(way, password, *arguments, stdin=None):
                index, protocol, mechanism = way
                told = {"security.protocol": protocol, "ssl.ca.location": c.folder / "ca.pem"}
                if mechanism:
                    told.update({"sasl.mechanism": mechanism, "sasl.username": "anna"})
                    told["sasl.password"] = password
                command = ["kcat", "-q", "-b", f"localhost:{ports[index]}"]
                for name, value in told.items():
                    command += ["-X", f"{name}={value}"]
                return bus.run(*command, *arguments, stdin=stdin)

            for i, way in enumerate(ways):
                granted(kcat(way, PASSWORD, "-P", "-t", "t", stdin=f"{i} {way[1]} {way[2]}\n"))
            wanted = [f"{i} {way[1]} {way[2]}" for i, way in enumerate(ways)]
            for way in ways:
                assert granted(kcat(way, PASSWORD, "-C", "-t", "t", "-e")).splitlines() == wanted, way
            done = kcat(ways[0], "guess", "-L")
            assert done.returncode != 0, done.stdout
            bus.busd.line("invalid credentials")


tap.run("users persist, and their passwords are not stored", users_are_kept)
tap.run("ACLs persist", rules_are_kept)
if os.geteuid() == 0:
    tap.run("ACLs apply to local users by login name", rules_bind_local_users)
    tap.run("a group without access does not hide other groups", one_group_hides_no_other)
    tap.run("access without an ACL is denied if so configured", without_rules_nobody)
    tap.run("a producer that loses write access is evicted", evicts, "produce", "write", "produce")
    tap.run("a consumer that loses read access is evicted", evicts, "consume", "read", "produce")
else:
    tap.skip("ACLs for local users", "switching users requires root")
tap.run("SCRAM accepts the right password", scram_admits)
tap.run("a valid client displaces unauthenticated connections", strangers_make_room)
tap.run("SCRAM rejects wrong credentials without saying which", scram_refuses)
tap.run("failed logins throttle their address but do not lock it out", guesses_wait)
for label, function in (
    ("TLS carries requests and file data, with certificate and SASL principals", tls_carries),
    ("TLS on a plaintext listener is logged", tls_at_the_wrong_door),
    ("client certificates can be required", certificates_are_demanded),
    ("SIGHUP reloads the certificates", certificates_are_read_again),
    ("invalid certificate settings are reported", wrong_certificates),
    ("an encrypted key is rejected", locked_key),
    ("unauthenticated connections time out", strangers_do_not_stay),
):
    tap.run(label, function, needs=["openssl"])
tap.run("kcat connects with SASL and TLS", kcat_comes_in, needs=["openssl", "kcat"])
tap.done()
