# SPDX-License-Identifier: Apache-2.0
"""Brokers find each other although addresses change or come late, and name services fail.

Each host has its own network namespace, and each busd its own files for the name service."""

import contextlib
import json
import socket
import threading

import cluster
import harness
import kafka_wire as wire

KAFKA_PORT, HTTP_PORT = 9092, 9644
SETTINGS = {
    "allow.anonymous.remote": "true",
    "broker.session.timeout.ms": 2000,
    "cluster.auto.rebalance": "false",
}
FILES = {
    "hosts": "",
    "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
    # A server on that address that does not answer outlasts every deadline of the test.
    "resolv.conf": "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n",
}


class NamedCluster(cluster.Cluster):
    """Broker n is host-n. As on Debian, its own name is a loopback address on its own host."""

    def prepare(self, settings=None):
        broker = super().prepare(settings)
        broker.settings["cluster.listener"] = f"host-{broker.node}:{cluster.PORT}"
        broker.settings["listeners"] = f"host-{broker.node}:{KAFKA_PORT}"
        for name, text in FILES.items():
            (broker.directory / name).write_text(text)
        mounts = [harness.bind_mount(broker.directory / name, f"/etc/{name}") for name in FILES]
        launch = broker.launch
        broker.launch = lambda *arguments, env, preexec: launch(
            *arguments, env=env, preexec=lambda: [mount() for mount in mounts]
        )
        return broker

    def publish_names(self):
        for broker in self:
            set_names(broker, {other: [other.address] for other in self.others(broker)})


def set_names(broker, addresses):
    addresses = {broker: ["127.0.1.1"], **addresses}
    lines = [f"{one} host-{owner.node}\n" for owner, some in addresses.items() for one in some]
    (broker.directory / "hosts").write_text("".join(lines))


def move(broker, address):
    broker.network.ip("address flush dev eth0", f"address add {address}/24 dev eth0")
    broker.address = address


def join(broker, inviter):
    broker.token = broker.directory / "token"
    broker.token.write_text(inviter.busctl("cluster", "invite").stdout)
    broker.start()


def create_topics(brokers):
    """Creates an unreplicated topic on each broker."""
    brokers.wait_healthy()
    for broker in brokers:
        broker.busctl("topic", "create", f"t{broker.node}", "-r", 1)
        assert brokers.leader(f"t{broker.node}") is broker


def expect_connected(brokers):
    """Each broker must get a record to each other, for which it has to dial that one."""
    for broker in brokers:
        for other in brokers.others(broker):
            broker.busctl("produce", f"t{other.node}", stdin="x\n")
    brokers.wait_healthy()


def expect_problem(broker, check, *texts):
    def get_message():
        problems = json.loads(broker.busctl("health", "-J", check=False).stdout)["problems"]
        return next((p["message"] for p in problems if p["check"] == check), "")

    harness.until(lambda: all(t in get_message() for t in texts), f"{texts}", detail=get_message)


def expect_no_problems(brokers):
    for broker in brokers:
        broker.wait_problem("listener", present=False)
        broker.wait_problem("broker_address", present=False)


def get_advertised(client, address):
    with client.on_host(), wire.Client((address, KAFKA_PORT)) as connection:
        return {node: host for node, host, _ in connection.brokers()}


def accepts(client, address, port):
    with client.on_host(), contextlib.suppress(OSError):
        socket.create_connection((address, port), harness.TIMEOUT_S).close()
        return True
    return False


def test_changing_names():
    """A name stands for all its addresses, which may change."""
    with NamedCluster(0, hosts=True, settings=SETTINGS) as brokers:
        a, b, c = [brokers.prepare() for _ in range(3)]
        brokers.publish_names()
        # The first broker starts without IPv6.
        with a.on_host(), open("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", "wb", 0) as disable:
            disable.write(b"1")
            a.start()
            disable.seek(0)
            disable.write(b"0")
        for broker in a, c:
            broker.network.ip(f"address add fd00::{broker.node}/64 dev eth0 nodad")
        harness.until(lambda: accepts(c, "fd00::1", cluster.PORT), "a listener for IPv6")
        # These addresses refuse, do not answer, and have no route.
        useless = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4", "192.0.2.0", "2001:db8::1"]
        set_names(b, {a: [*useless, a.address], c: [c.address]})
        set_names(c, {a: ["fd00::1"], b: [b.address]})
        join(b, a)
        join(c, a)
        create_topics(brokers)
        expect_connected(brokers)

        print("# an address changes, and another member takes the old one")
        old = c.address
        move(c, "192.0.2.33")
        b.network.ip(f"address add {old}/24 dev eth0")
        a.network.ip("neighbor flush dev eth0")
        set_names(c, {a: [a.address], b: [b.address]})
        expect_connected(brokers)
        assert get_advertised(a, c.address)[a.node] == "host-1"
        brokers.publish_names()
        expect_no_problems(brokers)


def test_failing_name_service():
    """A broker works while its name service hangs or fails."""
    with NamedCluster(0, hosts=True, settings=SETTINGS) as brokers:
        a, b, c = [brokers.prepare() for _ in range(3)]
        brokers.publish_names()
        a.start()
        join(b, a)
        join(c, a)
        create_topics(brokers)

        print("# the name service hangs")
        with c.on_host(), socket.socket(type=socket.SOCK_DGRAM) as server:
            server.bind(("127.0.0.1", 53))
            server.settimeout(harness.TIMEOUT_S)
            assert c.stop() == 0
            (c.directory / "hosts").write_text("")
            with a.paused():
                c.start()
                server.recv(512)
                expect_problem(c, "broker_address", "1 (host-1:9192: the name service does not")
            expect_connected(brokers)
            assert c.stop() == 0

        print("# the names do not resolve")
        c.start()
        expect_connected(brokers)
        expect_problem(c, "broker_address", "2 (host-2:9192: the name does not resolve")
        brokers.publish_names()
        expect_no_problems(brokers)


def test_numeric_addresses():
    """A numeric address may come late, be lost, or be in use."""
    with cluster.Cluster(3, hosts=True, settings=SETTINGS) as brokers:
        a, b, c = brokers
        create_topics(brokers)

        print("# the network comes after busd")
        assert c.stop() == 0
        c.network.ip("address flush dev eth0")
        c.settings["listeners"] = f"{c.address}:{KAFKA_PORT}"
        c.settings["http.listener"] = f"{c.address}:{HTTP_PORT}"
        c.settings["http.anonymous.access"] = "describe"
        c.start()
        c.busctl("produce", "t3", stdin="x\n")
        expect_problem(c, "listener", "broker 3 cannot listen", "does not have that address")
        expect_problem(c, "broker_address", "1 (192.0.2.1:9192: this host has no route")
        move(c, c.address)
        expect_connected(brokers)
        assert get_advertised(a, c.address)[c.node] == c.address
        assert accepts(a, c.address, HTTP_PORT)
        expect_no_problems(brokers)

        print("# the host loses its address")
        move(c, "192.0.2.33")
        expect_problem(c, "listener", "does not have that address")
        expect_problem(a, "broker_address", "3 (192.0.2.3:9192", "does not have that address")
        move(c, "192.0.2.3")
        expect_connected(brokers)
        expect_no_problems(brokers)

        print("# another program has the port")
        assert b.stop() == 0
        with b.on_host(), socket.create_server((b.address, cluster.PORT)):
            b.start()
            expect_problem(b, "listener", "the port is in use")
            expect_problem(a, "broker_address", "2 (192.0.2.2:9192", "the port is in use")
        expect_connected(brokers)
        expect_no_problems(brokers)


def test_all_addresses_change():
    """A cluster whose addresses have all changed needs one setting.

    The bootstrap server has no vote, so the voters must find each other without the metadata."""
    with cluster.Cluster(0, hosts=True, settings=SETTINGS) as brokers:
        a, b, c = brokers.add(), brokers.add({"node.roles": "replica"}), brokers.add()
        create_topics(brokers)
        for broker in brokers:
            broker.kill()
            move(broker, f"192.0.2.{broker.node % 3 + 1}")
            broker.settings["cluster.listener"] = f"{broker.address}:{cluster.PORT}"
        for broker in brokers:
            broker.start()
        expect_problem(a, "broker_address", "3 (192.0.2.3:9192", "has another key")
        for broker in a, c:
            broker.kill()
            broker.settings["cluster.bootstrap.servers"] = b.settings["cluster.listener"]
            broker.start()
        expect_connected(brokers)
        expect_no_problems(brokers)


def forward(server, broker):
    """Passes the connections of a socket to a broker's loopback address, like a port mapping."""

    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    with broker.on_host():
        while outer := server.accept()[0]:
            with contextlib.suppress(ConnectionError):
                inner = socket.create_connection(("127.0.0.1", cluster.PORT))
                for ends in (outer, inner), (inner, outer):
                    threading.Thread(target=copy, args=ends, daemon=True).start()


def test_port_mapping():
    """A broker may advertise another address than it listens on.

    Both brokers are behind ports of one address."""
    settings = {**SETTINGS, "listeners": f"127.0.0.1:{KAFKA_PORT}"}
    with cluster.Cluster(0, hosts=True, settings=settings) as brokers:
        a, b = brokers.prepare(), brokers.prepare()
        for broker, host, port in (a, "localhost", 7001), (b, "", 7002):
            broker.settings["cluster.listener"] = f"{host}:{cluster.PORT}"
            broker.settings["cluster.advertised.listener"] = f"{a.address}:{port}"
            with a.on_host():
                server = socket.create_server((a.address, port))
            threading.Thread(target=forward, args=(server, broker), daemon=True).start()
        a.start()
        join(b, a)
        create_topics(brokers)
        expect_connected(brokers)
        with a.on_host(), wire.Client(("127.0.0.1", KAFKA_PORT)) as client:
            assert len({port for _, _, port in client.brokers()}) == 2, "no tunnel to broker 2"


def test_invalid_addresses():
    """An address that cannot work is rejected."""
    for *settings, text in (
        ("advertised.listeners=0.0.0.0:1", "instead of a wildcard"),
        ("advertised.listeners=SSL://:1", "instead of a wildcard"),
        ("cluster.listener=[::]:1", "or also set cluster.advertised.listener"),
        ("cluster.listener=a:1", "cluster.advertised.listener=[::]:1", "instead of a wildcard"),
        ("cluster.listener=a:1", "cluster.advertised.listener=a:0", "a fixed port"),
        ("cluster.advertised.listener=a:1", "needs a cluster.listener"),
        ("cluster.bootstrap.servers=a:1,0.0.0.0:1", "instead of a wildcard"),
        ("cluster.bootstrap.servers=SSL://a:1", "expected HOST:PORT"),
    ):
        with harness.Bus() as bus:
            done = bus.run(*bus.command("--check-config", *(f"--set={s}" for s in settings)))
            harness.expect_failure(done, 78, text)
