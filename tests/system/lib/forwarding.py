# SPDX-License-Identifier: Apache-2.0
"""Two clusters and shmbus-forward between them. The center is behind TLS and SASL."""

import contextlib
import json

import certificates
import cluster
import harness
import tap

TOPIC_RIGHTS = "create,write,read,describe-configs"  # as in docs/forwarding.md
PROGRAM = harness.BUILD / "tools/forward/shmbus-forward"
GROUP = "shmbus-forward.test"
COMMITTED = "isolation.level=read_committed"
ONCE = "--exactly-once"


def run(name, *arguments, needs=()):
    """Like tap.run(), for a case that needs the forwarder."""
    if PROGRAM.exists():
        tap.run(name, *arguments, needs=("openssl", *needs))
    else:
        tap.missing_dependency(name, "librdkafka-dev")


class Link:
    """`edge` and `center` are single brokers that have not been started yet."""

    def __init__(self, hosts, directory):
        self.hosts, self.directory = hosts, directory
        alone = {"cluster.listener": None, "offsets.topic.num.partitions": 1}
        alone["log.segment.bytes"] = "2m"
        self.edge, self.center = hosts.prepare(alone), hosts.prepare(alone)
        self.address = f"{self.center.address}:9093"
        authority = certificates.Authority(directory)
        certificates.certificate(directory, "server", "/CN=center", address=self.center.address)
        self.center.settings.update(authority.settings(listeners=f"SASL_SSL://{self.address}"))
        self.center.settings["group.initial.rebalance.delay.ms"] = 0
        self.center.settings["group.min.session.timeout.ms"] = 1000
        self.properties = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": directory / "ca.pem",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "site",
            "sasl.password": "secret = 1",
            "reconnect.backoff.max.ms": 200,
        }

    def start_center(self):
        self.center.start()
        self.center.busctl("user", "add", "site", stdin=self.properties["sasl.password"] + "\n")
        self.center.busctl("acl", "add", "site", "-t", "*", "-o", TOPIC_RIGHTS)
        self.center.busctl("acl", "add", "site", "-g", "*", "-o", "read")
        self.center.busctl("acl", "add", "site", "-T", "*", "-o", "write")

    def forward(self, direction, *arguments, address=None, name="test", properties=None, env=None):
        """Starts a forwarder on the edge's host, and returns it."""
        path = self.directory / f"{self.edge.names}.properties"
        settings = {**self.properties, **(properties or {})}
        path.write_text("# a comment\n\n" + "".join(f"{n} = {v}\n" for n, v in settings.items()))
        command = [PROGRAM, direction, address or self.address, "-F", path, "--name", name]
        command += ["--socket", self.edge.socket, *arguments]
        return self.edge.spawn(command, "forward", env=env)

    def ends(self, direction):
        """Returns the source and the target."""
        return (self.edge, self.center) if direction == "--to" else (self.center, self.edge)

    def lag(self):
        """Returns the lag of the edge's group in each topic, which includes only commits."""
        out = self.edge.busctl("--json", "group", "describe", GROUP, check=False).stdout
        lag = {}
        for row in json.loads(out)["partitions"] if out else ():
            if row["committed"] is not None:
                lag[row["topic"]] = lag.get(row["topic"], 0) + (row["lag"] or 0)
        return lag

    def wait_lag(self, **lag):
        harness.until(lambda: self.lag() == lag, f"the lag {lag}", detail=self.lag)

    def wait_remote_offset(self, total):
        """Waits until the offsets of the center's only group add up to `total`."""
        group = harness.until(lambda: self.center.json("group", "list"), "a group")[0]["group"]

        def committed():
            rows = self.center.json("group", "describe", group)[0]["partitions"]
            return sum(row["committed"] or 0 for row in rows)

        harness.until(lambda: committed() == total, f"the remote offset {total}")


@contextlib.contextmanager
def link(hosts=False, start=True):
    """Yields a Link. With `hosts`, each cluster has its own network namespace."""
    with certificates.temporary_directory() as directory, cluster.Cluster(0, hosts) as brokers:
        made = Link(brokers, directory)
        if start:
            made.edge.start()
            made.start_center()
        try:
            yield made
        except Exception:
            for process in made.edge.processes:
                if process.name.startswith("forward"):
                    print(f"# --- {process.name}:\n{process.tail()}".replace("\n", "\n# "))
            raise


def create(bus, topic, *options):
    bus.busctl("topic", "create", topic, *options, wait=False)


def send(bus, topic, values, *options):
    bus.busctl("produce", *options, topic, stdin="".join(f"{value}\n" for value in values))


def records(bus, topic):
    """Returns the committed records by partition and offset; none if the topic is missing."""
    rows = bus.json("consume", "-e", "-X", COMMITTED, topic, check=False)
    return sorted(rows, key=lambda row: (row["partition"], row["offset"]))


def values(bus, topic):
    return [row["value"] for row in records(bus, topic)]


def expect(bus, topic, expected, repeats=False):
    """Waits for these values, in this order. With `repeats`, only the first copy of each counts."""
    expected = list(expected)
    harness.until(
        lambda: set(values(bus, topic)) >= set(expected),
        f"{len(expected)} records in {topic}",
        detail=lambda: str(values(bus, topic))[:1000],
    )
    found = values(bus, topic)
    found = list(dict.fromkeys(found)) if repeats else found
    assert found == expected, [value[:20] for value in found]
