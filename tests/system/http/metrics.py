# SPDX-License-Identifier: Apache-2.0
"""Tests /metrics: its values, its format, what the ACLs hide, the rules, and the dashboard."""

import collections
import contextlib
import json
import os
import re
import signal
import socket
import string
import struct
import subprocess
import sys
import urllib.parse
import urllib.request

import cluster
import harness
import kafka_wire as wire
import pytest
import web

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, txn  # noqa: E402

# ./quickstart unpacks Prometheus there, because installing its package would start a service.
os.environ["PATH"] += f":{harness.BUILD}/tests/prometheus/usr/bin"

OFFSET_COMMIT = 8
RULES = harness.SOURCE / "busd/metrics/rules.yml"
DASHBOARD = harness.SOURCE / "busd/metrics/dashboard.json"
DEFINITIONS = re.findall(
    r'^X\(\w+, "(\w+)", (\w+), \w+,\s+"([\w,]*)"',
    (harness.SOURCE / "busd/metrics/metrics.def").read_text(),
    re.M,
)
ANNA = "anna", "secret"
SETTINGS = {
    **web.LISTENER,
    **harness.SMALL_SEGMENTS,
    "listeners": "127.0.0.1:0",
    "append.lock.timeout.ms": 200,
    "group.initial.rebalance.delay.ms": 0,
}

# Under ThreadSanitizer, busd reaches a scrape's limit of 30 s before its memory limits.
NOT_UNDER_TSAN = pytest.mark.skipif(
    "-fsanitize=thread" in os.environ["MODE_CFLAGS"], reason="a sanitizer interferes"
)


class Scrape:
    """The samples of one response. The prefix "shmbus_" of a name is implied."""

    def __init__(self, bus, **options):
        response = web.get(bus, "/metrics", **options)
        assert response.status == 200, response
        self.text = response.body.decode()
        self.samples = collections.defaultdict(list)
        lines = re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", self.text, re.M)
        assert len({line[:2] for line in lines}) == len(lines), "a series is repeated"
        for name, labels, value in lines:
            labels = dict(re.findall(r'(\w+)="((?:\\.|[^"])*)"', labels))
            self.samples[name.removeprefix("shmbus_")].append((labels, float(value)))

    def values(self, name, **labels):
        wanted = {key: str(value) for key, value in labels.items()}.items()
        return [value for have, value in self.samples[name] if wanted <= have.items()]

    def __call__(self, name, **labels):
        """Returns the sum of the matching series, of which there must be at least one."""
        values = self.values(name, **labels)
        assert values, (name, labels, self.samples[name])
        return sum(values)

    def partitions(self):
        return {name: rows for name, rows in self.samples.items() if name.startswith("partition_")}


def produce(bus, topic, count, *options, line="x"):
    bus.busctl("produce", topic, *options, stdin=f"{line}\n" * count)


def commit_on(client, group, topic, offset, metadata=""):
    """Commits an offset of partition 0. The name of the group is bytes."""
    body = struct.pack(">h", len(group)) + group + struct.pack(">i", -1) + wire.text("")
    body += struct.pack(">qi", -1, 1) + wire.text(topic)
    body += struct.pack(">iiq", 1, 0, offset) + wire.text(metadata)
    return client.request(OFFSET_COMMIT, 2, body).raw[-2:] == bytes(2)


def commit(bus, group, topic, offset, metadata=""):
    with wire.Client(bus.socket) as client:
        return commit_on(client, group, topic, offset, metadata)


# ---- one broker ---------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings=SETTINGS) as shared:
        shared.start()
        yield shared
        assert shared.stop() == 0, shared.busd.tail()


@pytest.mark.step
def test_counts_appends(bus):
    """Records, bytes, offsets and latencies are reported.

    Direct appends count across rolls, and so do those of Kafka clients."""
    bus.busctl("topic", "create", "t", "-p", 2)
    before = Scrape(bus)
    assert before("topic_appended_records_total", topic="t") == 0
    assert before("partition_end_offset", topic="t") == 0 and before("open_partitions") == 0
    produce(bus, "t", 300, "-p", 0, line="x" * 10000)
    assert not Scrape(bus).values("request_duration_seconds_count", api="Produce")
    with wire.Client(bus.kafka()[0]) as client:
        client.request(wire.PRODUCE, 3, wire.produce("t", wire.batch([b"a", b"b"]), acks=-1))
    after = Scrape(bus)
    assert after("topic_appended_records_total", topic="t") == 302
    size = after("partition_size_bytes", topic="t")
    assert after("topic_appended_bytes_total", topic="t") == size and 3e6 < size < 3.1e6
    assert after.values("partition_high_watermark", topic="t") == [302, 0]
    assert after("request_duration_seconds_count", api="Produce") == 1
    assert after("request_duration_seconds_bucket", api="Produce", le="+Inf") == 1
    assert after("flush_duration_seconds_count") >= 1 and after("flush_duration_seconds_sum") > 0
    bus.busctl("topic", "delete-records", "t:0", "--before", "offset", 7, "--yes")
    assert Scrape(bus).values("partition_start_offset", topic="t") == [7, 0]


@pytest.mark.step
def test_reports_groups(bus):
    """Groups and their lag are reported.

    No name of a group can break the format, or hide another group."""
    names = b"g", b'q"\\\n', b"\xff", b"%FF", "größe".encode()
    for name in names:
        assert commit(bus, name, "t", 100)
    scrape = Scrape(bus)
    for label in "g", 'q\\"\\\\%0A', "%FF", "%25FF", "größe":
        assert scrape("group_committed_offset", group=label, topic="t", partition=0) == 100
        assert scrape("group_lag_records", group=label) == 202
        assert scrape("group_members", group=label) == 0
        assert scrape("group_info", group=label, type="classic", state="Empty") == 1
    command = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, "consume", "t"]
    command += ["-G", "live", "-X", "enable.auto.commit=false"]
    member = bus.spawn(command, "consume", env=bus.environment())
    stable = {"group": "live", "type": "consumer", "state": "Stable"}
    member.until(lambda _: Scrape(bus).values("group_info", **stable) == [1], "a member")
    scrape = Scrape(bus)
    assert scrape("group_members", group="live") == 1
    assert scrape("group_rebalances_total", group="live") == 1
    member.stop()
    harness.until(lambda: Scrape(bus)("group_rebalances_total", group="live") == 2, "the leave")


@pytest.mark.step
def test_counts_errors(bus):
    """Errors and connections are counted."""
    before = Scrape(bus)
    with wire.Client(bus.kafka()[0]) as client:
        client.request(wire.PRODUCE, 3, wire.produce("t", wire.batch([b"a"]), partition=9))
        assert Scrape(bus)("connections") >= 1
        client.send(999, 0, b"")
        assert client.closed()
    assert web.get(bus, "/metrics", login=("anna", "wrong")).status == 401
    after = Scrape(bus)
    assert after("request_errors_total", api="Produce", error="UNKNOWN_TOPIC_OR_PARTITION") == 1
    assert after("request_errors_total", api="Unknown") == 1
    assert after("failed_logins_total") == 1
    assert after("connections_accepted_total") > before("connections_accepted_total")


@pytest.mark.step
def test_counts_evictions(bus):
    """Evictions are counted."""
    loan = bus.worker("loan", "t", 0, 1, stdin=subprocess.PIPE)
    loan.wait_for_line("^lent$")
    loan.signal(signal.SIGSTOP)
    for partition in 0, 1:
        produce(bus, "t", 1, "-p", partition)
    loan.kill()
    scrape = Scrape(bus)
    assert scrape("writer_evictions_total") >= 1
    assert scrape("topic_appended_records_total", topic="t") == 304


@pytest.mark.step
def test_reports_transactions(bus):
    """Transactions are reported."""

    def counts():
        scrape = Scrape(bus)
        names = "open_transactions", "transaction_commits_total", "transaction_aborts_total"
        return [scrape(name) for name in names] + scrape.values("partition_last_stable_offset")

    bus.busctl("topic", "create", "atomic")
    with connection.Client(bus.socket) as client:
        producer = txn.start(client, "p", txn.V2)
        assert counts() == [0, 0, 0]
        for end in producer.commit, producer.abort, producer.commit:
            producer.send("atomic", "x")
            assert end() == 0
        producer.send("atomic", "x")
        assert counts() == [1, 2, 1, 6], counts()
        harness.until(lambda: Scrape(bus)("oldest_transaction_age_seconds") > 0, "an age")
        bus.busctl("transaction", "abort", "p")
        harness.until(lambda: counts() == [0, 2, 2, 8], "the abort")
        assert Scrape(bus)("oldest_transaction_age_seconds") == 0


@pytest.mark.step
def test_reports_space(bus):
    """Free space is reported."""
    scrape = Scrape(bus)
    for name, path in ("disk", bus.data), ("shm", "/dev/shm"):
        fs = os.statvfs(path)
        assert scrape(f"{name}_size_bytes") == fs.f_blocks * fs.f_frsize
        assert 0 < scrape(f"{name}_available_bytes") < scrape(f"{name}_size_bytes")
    used, available = scrape("data_used_bytes"), scrape("data_available_bytes")
    assert 0 < used < used + available < scrape("data_capacity_bytes")


@pytest.mark.step
def test_follows_the_acls(bus):
    """A scrape shows only what the ACLs allow."""

    def visible(name, label):
        return {labels[label] for labels, _ in Scrape(bus, login=ANNA).samples[name]}

    bus.busctl("user", "add", "anna", stdin="secret\n")
    bus.busctl("topic", "create", "hidden")
    bus.busctl("topic", "create", "private", "-c", "access.read=self", "-c", "access.direct=self")
    assert commit(bus, b"g", "hidden", 0) and commit(bus, b"g", "private", 0)
    assert commit(bus, b"hidden", "t", 0)
    scrape = Scrape(bus, login=ANNA)
    assert not any(map(scrape.values, ["broker_info", "partition_end_offset", "group_lag_records"]))
    bus.busctl("acl", "add", "-x", "anna", "-C", "-t", "*", "-g", "*", "-o", "describe")
    assert visible("group_lag_records", "topic") == {"t", "hidden"}
    bus.busctl("acl", "add", "-x", "anna", "-d", "-t", "hidden", "-g", "hidden", "-o", "describe")
    scrape = Scrape(bus, login=ANNA)
    assert "hidden" not in scrape.text and scrape("has_controller") == 1
    assert visible("partition_end_offset", "topic") >= {"t", "private"}
    bus.busctl("acl", "remove", "--open", "anna", "-C", "-o", "describe")
    scrape = Scrape(bus, login=ANNA)
    assert not scrape.values("broker_info") and not scrape.values("disk_size_bytes")
    assert scrape("partition_end_offset", topic="t") == 304
    assert Scrape(bus)("group_lag_records", group="hidden") == 303 - 7  # those are deleted


def create_unusable(bus, topic, *options):
    """Creates a topic whose log cannot be opened, which health reports as critical."""
    bus.busctl("topic", "create", topic, *options)
    bus.partition_dir(topic).touch()
    assert bus.busctl("consume", "-e", topic, check=False).returncode == 1


@pytest.mark.step
def test_matches_the_definitions(bus):
    """Every metric has samples, with the labels that the manual lists."""
    create_unusable(bus, "unusable")
    bus.busctl("topic", "create", "shmbus-forward.up")
    status = "version=0 connected=0 contact=1 lag=2"
    assert commit(bus, b"shmbus-forward.up", "shmbus-forward.up", 0, status)
    bus.busctl("queue", "create", "jobs")
    bus.busctl("topic", "create", "jobs.later")
    harness.until(lambda: Scrape(bus).values("share_records"), "the counts of the queue")
    scrape = Scrape(bus)
    assert scrape("health_status") == 2 and scrape("health_problem", check="log_open") == 1
    assert re.findall(r"^# TYPE (\w+) (\w+)$", scrape.text, re.M) == [d[:2] for d in DEFINITIONS]
    for name, kind, labels in DEFINITIONS:
        name = name.removeprefix("shmbus_") + ("_count" if kind == "histogram" else "")
        assert {",".join(have) for have, _ in scrape.samples[name]} == {labels}, name
    used = set(re.findall(r"\bshmbus_\w+", RULES.read_text().replace("_bucket", "")))
    assert used <= {name for name, _, _ in DEFINITIONS}, used


@pytest.mark.step
@pytest.mark.needs("promtool")
def test_satisfies_promtool(bus):
    """promtool check metrics finds no fault."""
    done = bus.run("promtool", "check", "metrics", stdin=Scrape(bus).text)
    assert (done.returncode, done.stdout + done.stderr) == (0, ""), done


@pytest.mark.needs("promtool")
def test_rules_pass_their_tests(bus):
    """The rules pass promtool test rules."""
    tests = harness.SOURCE / "tests/system/http/rules_test.yml"
    done = bus.run("promtool", "test", "rules", tests)
    assert done.returncode == 0, done
    for alert in re.findall(r"alert: (\w+)", RULES.read_text()):
        assert f'"{alert}"' in tests.read_text(), f"{alert} has no test"


@contextlib.contextmanager
def prometheus(bus):
    """Starts a Prometheus that scrapes busd as anna. Yields a function that evaluates a query,
    and returns the values of the series that have the given labels."""
    job = {
        "job_name": "shmbus",
        "basic_auth": {"username": ANNA[0], "password": ANNA[1]},
        "static_configs": [{"targets": ["%s:%d" % web.address(bus)]}],
    }
    intervals = {"scrape_interval": "2s", "evaluation_interval": "500ms"}
    config = bus.directory / "prometheus.yml"
    config.write_text(
        json.dumps({"global": intervals, "rule_files": [str(RULES)], "scrape_configs": [job]})
    )
    options = f"--config.file={config}", f"--storage.tsdb.path={bus.directory}/tsdb"
    server = bus.spawn(["prometheus", *options, "--web.listen-address=127.0.0.1:0"], "prometheus")
    address = server.wait_for_line(r'"Listening on" address=(\S+)\s').group(1)
    server.wait_for_line("ready to receive")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def query(expression, labels=()):
        url = f"http://{address}/api/v1/query?query={urllib.parse.quote(expression)}"
        with opener.open(url, timeout=harness.TIMEOUT_S) as response:
            rows = json.load(response)["data"]["result"]
        return [float(row["value"][1]) for row in rows if set(labels) <= set(row["metric"])]

    yield query
    server.kill()


def dashboard_queries():
    """Yields each query as Grafana sends it, with the labels that Grafana reads from the result."""
    dashboard = json.loads(DASHBOARD.read_text())
    values = {"__rate_interval": "1m"}
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            series, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            yield string.Template(series).substitute(values), [label]
            values[variable["name"]] = variable.get("allValue", "shmbus")
    for panel in dashboard["panels"]:
        for target in panel["targets"] if panel["type"] != "row" else ():
            labels = re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))
            yield string.Template(target["expr"]).substitute(values), labels


def exporter_queries():
    """Returns the queries by which the manual replaces the metrics of kafka_exporter."""
    manual = (harness.SOURCE / "man/shmbus-metrics.7.in").read_text()
    queries = re.findall(r'^\.It Sy kafka_\w+\n\.Li "(.*)"$', manual, re.M)
    assert len(queries) == manual.count(".It Sy kafka_") > 0
    return [(query, []) for query in queries]


@pytest.mark.step
@pytest.mark.needs("prometheus")
def test_prometheus_scrapes(bus):
    """Each query of the dashboard and of the manual has data in Prometheus."""
    bus.busctl("acl", "add", "-x", "anna", "-C", "-o", "describe")
    with prometheus(bus) as query:
        lag = 'shmbus:group_lag_records{group="größe"}'
        harness.until(lambda: query(lag) == [203], "the lag")
        bus.busctl("consume", "-e", "unusable", check=False)  # health forgets an old failure
        alert = 'ALERTS{alertname="ShmbusHealthProblem",check="log_open"}'
        harness.until(lambda: query(alert), "a pending alert")
        for expression, labels in *dashboard_queries(), *exporter_queries():
            harness.until(lambda: query(expression, labels), f"data for {expression}")


# ---- many partitions ----------------------------------------------------------------------------


def test_closed_logs():
    """A scrape opens a log only if records follow its checkpoint."""

    def append(partition, count):
        with wire.Client(bus.socket) as client:
            batch = wire.batch([b"x"] * count)
            client.request(wire.PRODUCE, 3, wire.produce("t", batch, partition=partition))

    with harness.Bus(settings={**SETTINGS, "max.open.partitions": 2}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", 5)
        for partition in 0, 1, 2, 0, 3:
            append(partition, 10)
        scrape = Scrape(bus)
        assert scrape.values("partition_end_offset") == [20, 10, 10, 10, 0]
        assert scrape("topic_appended_records_total") == 50
        assert scrape("open_partition_evictions_total") == 3
        assert bus.stop() == 0
        bus.settings.update({"max.open.partitions": 10, "flush.interval.ms": 60000})
        bus.start()
        assert Scrape(bus).partitions() == scrape.partitions()
        assert bus.stop() == 0  # saves the checkpoints that the evictions have left behind
        bus.start()
        assert Scrape(bus).partitions() == scrape.partitions()
        assert Scrape(bus)("open_partitions") == 0
        append(1, 5)
        bus.kill()
        bus.start()
        assert Scrape(bus).values("partition_end_offset") == [20, 15, 10, 10, 0]
        bus.busctl("topic", "delete", "t", "--yes")
        bus.busctl("topic", "create", "t")
        assert Scrape(bus).values("partition_end_offset") == [0]
        assert bus.stop() == 0, bus.busd.tail()


@NOT_UNDER_TSAN
def test_unread_responses():
    """Clients that do not read large responses lose them, and delay no other client."""
    with harness.Bus(settings=SETTINGS) as bus, contextlib.ExitStack() as stack:
        bus.start()
        bus.busctl("topic", "create", "x" * 249, "-p", 3000)
        for _ in range(12):
            client = stack.enter_context(socket.create_connection(web.address(bus)))
            client.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        bus.busctl("topic", "create", "t")
        produce(bus, "t", 1)
        bus.busd.wait_for_line("unread responses take too much memory")
        stack.close()
        assert len(Scrape(bus).values("partition_end_offset")) == 3001
        assert bus.stop() == 0, bus.busd.tail()


@NOT_UNDER_TSAN
def test_survives_long_group_names():
    """Long names of groups truncate a scrape, but do not fail it.

    The names of one user's groups can exceed the memory that all responses may take."""
    with harness.Bus(settings={**web.LISTENER, "log.flush.on.ack": "false"}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        assert commit(bus, b"first", "t", 0)
        with wire.Client(bus.socket) as client:
            for i in range(16400):
                assert commit_on(client, b"%1024d" % i, "t", 0)
        response = web.get(bus, "/metrics")
        assert response.status == 200, response.body
        assert b'{group="first",topic="t"' in response.body
        assert response.body.endswith(b"shmbus_metrics_truncated 1\n")


# ---- a cluster ----------------------------------------------------------------------------------


def test_fail_over():
    """The metrics of a cluster follow a fail-over."""
    with cluster.Cluster(settings=web.LISTENER) as brokers:

        def total(name, **labels):
            return sum(sum(Scrape(b).values(name, **labels)) for b in brokers.running())

        brokers.node(1).busctl("topic", "create", "t", "-r", 3, "-c", "min.insync.replicas=3")
        brokers.wait_isr("t", brokers)
        leader = brokers.leader("t")
        produce(leader, "t", 10)
        brokers.until(lambda: total("partition_high_watermark", topic="t") == 30, "replication")
        assert total("topic_appended_records_total", topic="t") == 10
        assert total("partition_is_leader", topic="t") == 1 and total("is_controller") == 1
        leader.busctl("topic", "create", "alone", "-r", 1)
        leader.kill()
        survivor = brokers.leader("t", other_than=leader)
        brokers.until(lambda: Scrape(survivor)("cluster_fenced_brokers") == 1, "the fencing")
        scrape = Scrape(survivor)
        assert scrape("leader_elections_total") >= 1 and scrape("isr_shrinks_total") >= 1
        assert scrape("cluster_under_replicated_partitions") == 1
        assert scrape("cluster_under_min_isr_partitions") == 1
        assert scrape("cluster_brokers") == 3
        assert scrape("cluster_offline_partitions") == 1
        assert not scrape.values("partition_end_offset", topic="alone")
        leader.start()
        brokers.until(lambda: total("isr_expands_total") >= 1, "the return to the ISR")


@pytest.mark.root
def test_hides_closed_topics():
    """A closed topic is hidden in every route and command.

    Another user tries every route and every reading command.
    tests/unit/api/security/test_api_hidden.c does the same with the requests."""
    with harness.Bus(settings=web.LISTENER) as bus:
        bus.start()
        closed = "-c", "access.read=self", "-c", "access.write=self"
        bus.busctl("topic", "create", "open")
        bus.busctl("topic", "create", "secret-topic", *closed)
        create_unusable(bus, "secret-unusable", *closed)
        bus.busctl("user", "add", "secret-user", stdin="a password\n")
        bus.busctl("acl", "add", "-x", "secret-user", "-t", "secret-acl", "-o", "read")
        assert commit(bus, b"secret-idle", "secret-topic", 0)
        busctl = bus.program("busctl"), "--socket", bus.socket
        consume = "consume", "-G", "secret-group", "secret-topic"
        bus.spawn([*busctl, *consume], "member", env=bus.environment())
        harness.until(lambda: "Stable" in bus.busctl("group", "list").stdout, "the member")
        topic_id = web.topic_ids(lambda path: web.get(bus, path))["secret-topic"]

        views = "cluster", "topics", "broker", "offsets", "groups", "clients"
        internal = "__consumer_offsets", "__cluster_metadata"
        paths = ["/metrics", "/healthz", "/readyz", *(f"/api/{view}" for view in views)]
        for partition in range(len(bus.partitions(internal[0]))):
            paths += [f"/api/records?topic={name}&partition={partition}" for name in internal]
        listings = ["topic list", "group list", "client list", f"topic describe {internal[0]}"]
        others = ["status", "health", "acl list", "user list", "cluster status", "cluster log"]
        others += ["cluster rebalance --status", "config list"]
        others += [f"consume -e {name}" for name in internal] + [f"backup {bus.directory}/copy"]

        def leaks(text):
            return "secret" in text or topic_id in text

        assert leaks(web.get(bus, "/metrics").text) and leaks(web.get(bus, "/healthz").text)
        with harness.as_user(harness.NOBODY):
            assert 'topic="open"' in web.get(bus, "/metrics").text
            found = [path for path in paths if leaks(web.get(bus, path).text)]
        for command in listings + others:
            done = bus.run(*busctl, "--json", *command.split(), preexec=harness.drop_root)
            assert done.returncode == 0 if command in listings else done.returncode != 2, done
            found += [command] if leaks(done.stdout + done.stderr) else []
        for directory in bus.shm_directories():
            assert directory.stat().st_mode & 0o077 == 0 and not leaks(directory.name)
        assert not found, found
