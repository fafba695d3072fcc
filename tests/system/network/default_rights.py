# SPDX-License-Identifier: Apache-2.0
"""A user without ACLs sends every request of kafka.messages. busd must deny it and log a command
that then allows it, unless the request is in one of the lists below."""

import itertools
import re

import cluster
import harness
import kafka_wire as wire
import pytest
import scram
import web
from generated.any_request import APIS, errors_in
from generated.request_fixture import SETTINGS, VARIANTS, Fixture

DENIED = {29, 30, 31, 53}  # the errors *_AUTHORIZATION_FAILED
STRICT = "allow.everyone.if.no.acl.found"

# These succeed, but name no topic, group or transactional id.
OPEN = {"ApiVersions", "DescribeCluster", "ListGroups", "ListTransactions", "AttachBroker"}
OPEN |= {"DaemonStatus", "DescribeHealth", "ListClients", "ReportPositions", "Route"}
# These are for administrators, or use the administrator's producer id or member id.
BEYOND_ACLS = {"ExportMetadata", "InviteBroker", "ListTokens", "RecoverCluster", "RevokeToken"}
BEYOND_ACLS |= {"ReplaceBroker", "ShareGroupHeartbeat", "TxnOffsetCommit"}
# These act only on what AttachPartition has granted to the connection.
NEED_ATTACHMENT = {"DetachPartition", "OpenSegment", "ReportStall"}
WITHOUT_ERROR_CODE = {("DescribeLogDirs", 0), ("ElectLeaders", 0)}

numbers = itertools.count(61000)


def log_in(fixture, user=None):
    """Returns a connection of a new user."""
    user = user or f"user{next(numbers)}"
    password = {"upsertions.name": user, "salted_password": scram.salted("secret", b"x", 4096)}
    fixture.call("AlterUserScramCredentials", deletions=[], **password)
    client, login = wire.Client(fixture.broker.kafka()[1]), scram.Login(user, "secret")
    fixture.call("SaslHandshake", client=client, mechanism="SCRAM-SHA-256")
    reply = fixture.call("SaslAuthenticate", client=client, auth_bytes=login.first())
    fixture.call("SaslAuthenticate", client=client, auth_bytes=login.last(reply["auth_bytes"]))
    return client


def denials(fixture):
    return re.findall(r"(?m)^\S+ NOTICE denied .*", fixture.broker.busd.err())


def run_command(fixture, line):
    """Runs the command at the end of a log line in a shell."""
    bus = fixture.broker
    arguments = re.fullmatch(r".*, run: \w*busctl (acl add .*)", line)[1]
    done = bus.run("bash", "-c", f"{bus.program('busctl')} --socket {bus.socket} {arguments}")
    assert done.returncode == 0 and not done.stderr, (line, done)


def remove_acls(fixture):
    fixture.broker.busctl("acl", "remove", "--open", "-y", check=False)


def check_request(fixture, client, api, variant):
    def send(version):
        values = {**fixture.prepare(api.name, version, None), **variant}
        return values, fixture.request(api.name, version, client=client, **values)

    remove_acls(fixture)
    logged = len(denials(fixture))
    for version in sorted({api.versions[1]} if variant else set(api.versions)):
        values, response = send(version)
        if api.name in OPEN:
            assert not re.search(r"name\d|'t'", str(response)), response
        elif api.name in NEED_ATTACHMENT:
            assert errors_in(response) or api.name == "DetachPartition", response
        elif (api.name, version) in WITHOUT_ERROR_CODE:
            assert not any(response.values()), response
        else:
            assert errors_in(response) & DENIED, (version, response)
    while errors_in(response) & DENIED:
        lines = denials(fixture)[logged:]
        logged += len(lines)
        assert lines, f"not logged, or the command had no effect: {response}"
        if api.name in BEYOND_ACLS and lines[-1].endswith("no ACL can allow that"):
            return
        for line in lines:
            run_command(fixture, line)
        response = fixture.request(api.name, client=client, **values)
    assert not denials(fixture)[logged:], "a request that succeeded is logged as denied"


def check_requests(fixture, apis, connect):
    failures = []
    for api in apis:
        for variant in [{}, *VARIANTS.get(api.name, [])]:
            with connect(fixture) as client:
                try:
                    check_request(fixture, client, api, variant)
                except AssertionError as error:
                    failures.append(f"{api.name} {variant}: {error}")
    assert not failures, "\n".join(failures)


@pytest.fixture
def fixture():
    with cluster.Cluster(1, settings={**SETTINGS, **web.LISTENER, STRICT: None}) as brokers:
        new = Fixture(brokers)
        remove_acls(new)
        yield new
        new.restart()


def test_kafka_requests(fixture):
    """Each Kafka request of a login needs the ACLs that busd logs."""
    apis = [a for a in APIS.values() if "tcp" in a.listeners and not a.name.startswith("Sasl")]
    check_requests(fixture, apis, log_in)


@pytest.mark.root
def test_private_requests(fixture):
    """Each private request needs the ACLs that busd logs, and no login can send it.

    Local users need ACLs only if the setting is false."""

    def connect(_):
        with harness.as_user(next(numbers)):
            return wire.Client(fixture.broker.socket)

    apis = [api for api in APIS.values() if "tcp" not in api.listeners]
    for api in apis:
        with log_in(fixture) as client:
            try:
                response = fixture.request(api.name, client=client)
            except ConnectionError:
                continue
            raise AssertionError((api.name, response))
    fixture.broker.directory.chmod(0o755)
    fixture.broker.busctl("config", "set", f"{STRICT}=false")
    check_requests(fixture, apis, connect)


def test_values_of_the_setting(fixture):
    """allow.everyone.if.no.acl.found=true admits logins, and false not even anonymous clients."""
    with log_in(fixture, "ANONYMOUS") as user, wire.Client(fixture.broker.kafka()[0]) as anonymous:
        for value, allowed in ("true", [user, anonymous]), ("false", []), ("auto", [anonymous]):
            fixture.broker.busctl("config", "set", f"{STRICT}={value}")
            for name in "Produce", "DescribeAcls":
                assert [c for c in (user, anonymous) if fixture.try_call(name, client=c)] == allowed


def test_automatic_creation(fixture):
    """A login creates no topic by naming it."""
    with log_in(fixture) as client:
        request = {"client": client, "name": "new", "allow_auto_topic_creation": 1}
        for operation in "describe", "create":
            assert errors_in(fixture.request("Metadata", 4, **request)) == {29}
            assert "new" not in fixture.broker.busctl("topic", "list").stdout
            assert denials(fixture)[-1].endswith(f"-t new -o {operation} --keep-defaults")
            run_command(fixture, denials(fixture)[-1])
        fixture.call("Metadata", 4, **request)


def test_settings_of_new_topic(fixture):
    """Creating a topic does not show its settings."""
    with log_in(fixture, "carl") as client:
        request = {**fixture.topic_values("new"), "client": client, "validate_only": 1}
        for operation, is_shown in ("create", False), ("describe-configs", True):
            fixture.broker.busctl("acl", "add", "-x", "carl", "-t", "new", "-o", operation)
            (topic,) = fixture.call("CreateTopics", **request)["topics"]
            assert bool(topic["configs"]) == is_shown, topic


def test_listings_and_http(fixture):
    """Listings and HTTP show a login nothing, and are no denials."""
    fixture.begin_transaction()
    with log_in(fixture, "dora") as client:
        assert fixture.call("Metadata", client=client, topics=None)["topics"] == []
        unfiltered = {"states_filter": [], "types_filter": []}
        assert fixture.call("ListGroups", **unfiltered)["groups"]
        assert not fixture.call("ListGroups", client=client, **unfiltered)["groups"]
        unfiltered = {"state_filters": [], "producer_id_filters": []}
        for who, count in (None, 1), (client, 0):
            listed = fixture.call("ListTransactions", 0, client=who, **unfiltered)
            assert len(listed["transaction_states"]) == count
    login = "dora", "secret"
    assert re.search(r"name\d", web.get(fixture.broker, "/metrics").text)
    response = web.get(fixture.broker, "/metrics", login=login)
    assert response.status == 200 and not re.search(r"name\d", response.text), response
    for path in "/api/topics", "/api/offsets", "/api/groups", "/api/transactions":
        assert re.search(r"name\d", str(web.pages(fixture.broker, path))), path
        pages = web.pages(fixture.broker, path, login=login)
        assert not re.search(r"name\d", str(pages)), pages
    assert denials(fixture) == []
    path = f"/api/records?topic={fixture.state['topic']}"
    assert web.get(fixture.broker, path, login=login).status == 403
    run_command(fixture, denials(fixture)[-1])
    assert web.get(fixture.broker, path, login=login).json()["records"]


def is_denied(fixture, client, group):
    return 30 in errors_in(fixture.request("DescribeGroups", 0, client=client, groups=[group]))


def test_hostile_names(fixture):
    """No name changes the meaning of the logged command."""
    names = ["a b", "'\"\\", "$(id);`id`|x&", "-C", "~", "{a,b}", "*x", "#!", "%s%n", "é\u202e"]
    names += ["x\nNOTICE denied \x1b[2J", "x, run: busctl acl add eve -C -o all #"]
    with log_in(fixture, "o'$(id) x") as client:
        for count, name in enumerate(names, 1):
            assert is_denied(fixture, client, name) and len(denials(fixture)) == count
            line = denials(fixture)[-1]
            assert line.isascii() and line.isprintable() and line.count("acl add") == 1, line
            run_command(fixture, line)
            assert not is_denied(fixture, client, name), line
        listed = [acl["name"] for acl in fixture.broker.json("acl", "list")]
        assert sorted(listed) == sorted(2 * names)  # the grant, and the entry of --keep-defaults
        fixture.broker.busctl("acl", "add", "-x", "*", "--deny", "-g", "denied", "-o", "all")
        for name in "*", "a*", "", "x" * 1000, "\n" * 100, "denied":
            assert is_denied(fixture, client, name)
    with log_in(fixture, "*") as client:
        assert is_denied(fixture, client, "g")
    with wire.Client(fixture.broker.kafka()[0]) as client:
        setting = {"configs.name": "access." + names[-1]}
        assert errors_in(fixture.request("CreateTopics", client=client, **setting)) == {31}
    lines = denials(fixture)[len(names) :]
    assert len(lines) == 8 and not any("acl add" in line for line in lines), lines


def test_bounded_log(fixture):
    """A flood of denials neither fills the log nor hides those of others."""

    def flood(groups):
        with log_in(fixture) as client:
            fixture.request("DescribeGroups", 0, client=client, groups=groups)
        return len(denials(fixture))

    distinct = [f"g{n}" for n in range(1000)]
    assert 128 <= flood(distinct) < 140
    assert len(denials(fixture)) + 1 == flood(["same"] * 1000)
    assert max(flood(distinct) for _ in range(5)) < 560
