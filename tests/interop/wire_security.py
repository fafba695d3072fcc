# SPDX-License-Identifier: Apache-2.0
"""Tests SASL, SCRAM credentials, quotas and ACLs in every version that busd advertises."""

import itertools

import wire_client
from wire_client import connection, fixture
from wire_client.fixture import connect, each, exactly, since, some_text, with_bus

import scram

PASSWORD = "pencil and paper"
MECHANISMS = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
LASTS_MS = 3600000
SASL = {
    "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
    "connections.max.reauth.ms": LASTS_MS,
    "connection.failed.authentication.delay.ms": 0,
}


# ---- SASL ---------------------------------------------------------------------------------------


def is_served(client):
    return bool(client.call("Metadata", 1, Topics=[])["Brokers"])


@with_bus(**SASL)
def handshakes(bus, _):
    """After version 0, tokens are sent without a header. After version 1, they use
    SaslAuthenticate."""
    bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
    for version, client in each(bus, "SaslHandshake"):
        answer = client.call("SaslHandshake", version, Mechanism="SCRAM-SHA-512")
        if bus.transport == "unix":  # already authenticated by the kernel
            exactly(answer, {"ErrorCode": 34, "Mechanisms": []})
            continue
        exactly(answer, {"ErrorCode": 0, "Mechanisms": MECHANISMS})
        if version == 0:
            login = scram.Login("anna", PASSWORD, "sha512")
            client.send_frame(login.first())
            client.send_frame(login.last(client.receive_frame()))
            assert client.receive_frame() == login.server()
            assert is_served(client)
        with connect(bus) as other:
            answer = other.call("SaslHandshake", version, Mechanism="GSSAPI")
            exactly(answer, {"ErrorCode": 33, "Mechanisms": MECHANISMS})
            assert other.is_closed()


def log_in(client, version, password=PASSWORD, digest="sha256"):
    """Runs a SCRAM exchange. Returns the last response and the expected server-final message."""
    answer = client.call("SaslHandshake", 1, Mechanism=f"SCRAM-SHA-{digest[3:]}")
    exactly(answer, {"ErrorCode": 0, "Mechanisms": MECHANISMS})
    login = scram.Login("anna", password, digest)
    answer = client.call("SaslAuthenticate", version, AuthBytes=login.first())
    challenge = answer.pop("AuthBytes")
    exactly(answer, {"ErrorCode": 0, "ErrorMessage": None, **since(version, 1, SessionLifetimeMs=0)})
    return client.call("SaslAuthenticate", version, AuthBytes=login.last(challenge)), login.server()


@with_bus(**SASL)
def authenticates(bus, _):
    bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
    for version, client in each(bus, "SaslAuthenticate"):

        def refused(answer, error):
            exactly(answer, {"ErrorCode": error, "AuthBytes": b"", **since(version, 1, SessionLifetimeMs=0)})

        if bus.transport == "unix":
            answer = client.call("SaslAuthenticate", version, AuthBytes=b"x")
            assert answer.pop("ErrorMessage") is None
            refused(answer, 34)
            continue
        answer, proof = log_in(client, version)
        some_text(answer)
        lasts = since(version, 1, SessionLifetimeMs=LASTS_MS)
        exactly(answer, {"ErrorCode": 0, "AuthBytes": proof, **lasts})
        assert is_served(client)
        for error, ask in (
            (58, lambda other: log_in(other, version, "guess")[0]),
            (34, lambda other: other.call("SaslAuthenticate", version, AuthBytes=b"x")),
        ):
            with connect(bus) as other:
                answer = ask(other)
                some_text(answer)
                refused(answer, error)


# ---- passwords ----------------------------------------------------------------------------------

DIGESTS = {1: "sha256", 2: "sha512"}  # by mechanism number
SALT, ITERATIONS = b"pepper", 4096


def password(name, mechanism=1, **odd):
    """Returns a credential upsertion, with optional field overrides."""
    salted = scram.salted(PASSWORD, SALT, ITERATIONS, DIGESTS[mechanism])
    row = {"Name": name, "Mechanism": mechanism, "Iterations": ITERATIONS, "Salt": SALT}
    return {**row, "SaltedPassword": salted, **odd}


@with_bus(listeners="127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
def alters_passwords(bus, _):
    for version, client in each(bus, "AlterUserScramCredentials"):

        def alter(wanted, **changes):
            answer = client.call("AlterUserScramCredentials", version, **changes)
            for row in answer["Results"]:
                some_text(row)
            rows = [{"User": name, "ErrorCode": error} for name, error in wanted]
            exactly(answer, {"ThrottleTimeMs": 0, "Results": rows})

        alter(
            [("nobody", 91), ("anna", 0), ("few", 93), ("short", 93), ("odd", 33), ("twice", 92)],
            Deletions=[{"Name": "nobody", "Mechanism": 1}],
            Upsertions=[
                *(password("anna", 1), password("anna", 2), password("few", Iterations=100)),
                *(password("short", SaltedPassword=b"x"), password("odd", Mechanism=3)),
                *(password("twice"), password("twice")),
            ],
        )
        for digest in DIGESTS.values():
            with connection.Client(bus.kafka()[1]) as user:
                answer, proof = log_in(user, 2, digest=digest)
                assert answer["AuthBytes"] == proof and is_served(user)
        alter([("anna", 0)], Deletions=[{"Name": "anna", "Mechanism": n} for n in DIGESTS])


@with_bus()
def tells_passwords(bus, own):
    known = [password("anna", 1), password("anna", 2), password("bert", 2)]
    own.call("AlterUserScramCredentials", 0, Upsertions=known)
    for version, client in each(bus, "DescribeUserScramCredentials"):

        def told(names, *wanted):
            users = names and [{"Name": name} for name in names]
            answer = client.call("DescribeUserScramCredentials", version, Users=users)
            for row in answer["Results"]:
                some_text(row)
            rows = [
                {
                    "User": name,
                    "ErrorCode": error,
                    "CredentialInfos": [{"Mechanism": n, "Iterations": ITERATIONS} for n in mechanisms],
                }
                for name, error, mechanisms in wanted
            ]
            exactly(answer, {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None, "Results": rows})

        for everybody in (None, []):
            told(everybody, ("anna", 0, [1, 2]), ("bert", 0, [2]))
        told(["bert", "carl"], ("bert", 0, [2]), ("carl", 91, []))
        told(["anna", "bert", "anna"], ("anna", 92, []), ("bert", 0, [2]))


# ---- quotas -------------------------------------------------------------------------------------

USERS = [{"EntityType": "user", "EntityName": None}]  # the default for all users


def set_quota(client, version, key, value=0.0, entity=None, remove=False, **values):
    """Alters a quota and returns the error code."""
    entry = {"Entity": entity or USERS, "Ops": [{"Key": key, "Value": value, "Remove": remove}]}
    answer = client.call("AlterClientQuotas", version, Entries=[entry], **values)
    (row,) = answer["Entries"]
    some_text(row)
    error = row["ErrorCode"]
    exactly(answer, {"ThrottleTimeMs": 0, "Entries": [{"Entity": entry["Entity"], "ErrorCode": error}]})
    return error


@with_bus()
def alters_quotas(bus, _):
    for version, client in each(bus, "AlterClientQuotas"):
        assert set_quota(client, version, "producer_byte_rate", 3e6, ValidateOnly=True) == 0
        assert "3000000" not in bus.busctl("config", "list", "--busd").stdout
        assert set_quota(client, version, "producer_byte_rate", 3e6) == 0
        assert "3000000" in bus.busctl("config", "list", "--busd").stdout
        assert set_quota(client, version, "producer_byte_rate", remove=True) == 0
        assert "3000000" not in bus.busctl("config", "list", "--busd").stdout
        anna = [{"EntityType": "user", "EntityName": "anna"}]
        assert set_quota(client, version, "producer_byte_rate", 3e6, anna) == 42


@with_bus()
def tells_quotas(bus, own):
    assert set_quota(own, 1, "consumer_byte_rate", 2.5e9) == 0
    known = {"Entity": USERS, "Values": [{"Key": "consumer_byte_rate", "Value": 2.5e9}]}
    for version, client in each(bus, "DescribeClientQuotas"):

        def told(kind, match, name=None):
            wanted = [{"EntityType": kind, "MatchType": match, "Match": name}]
            answer = client.call("DescribeClientQuotas", version, Components=wanted, Strict=True)
            some_text(answer)
            return answer

        found = {"ThrottleTimeMs": 0, "ErrorCode": 0}
        for match in (1, 2):
            exactly(told("user", match), {**found, "Entries": [known]})
        exactly(told("user", 0, "anna"), {**found, "Entries": []})
        exactly(told("ip", 2), {**found, "Entries": []})
        exactly(told("user", 9), {**found, "ErrorCode": 42, "Entries": None})


# ---- ACLs ---------------------------------------------------------------------------------------

ANY, MATCH = 1, 2  # in filters
TOPIC, GROUP, CLUSTER = 2, 3, 4
LITERAL, PREFIXED = 3, 4
READ, WRITE, ALTER = 3, 4, 7
DENY, ALLOW = 2, 3
FIELDS = (
    "ResourceType", "PatternType", "ResourceName", "Principal", "Host", "Operation", "PermissionType"
)  # fmt: skip
RULES = [  # in the order that DescribeAcls returns them
    dict(zip(FIELDS, values))
    for values in (
        (TOPIC, LITERAL, "t", "User:anna", "*", READ, ALLOW),
        (TOPIC, LITERAL, "t", "User:anna", "*", WRITE, ALLOW),
        (TOPIC, PREFIXED, "orders-", "User:bert", "10.0.0.1", READ, DENY),
        (GROUP, LITERAL, "*", "User:*", "*", READ, ALLOW),
        (CLUSTER, LITERAL, "kafka-cluster", "User:anna", "::1", ALTER, DENY),
    )
]
ANNAS, BERTS, THOSE_OF_ALL = [RULES[0], RULES[1], RULES[4]], [RULES[2]], [RULES[3]]


def create(client, version=3, more=()):
    """Creates ACLS and `more`. Returns the result of each."""
    creations = [dict(rule) for rule in [*RULES, *more]]
    for row in creations:
        row["ResourcePatternType"] = row.pop("PatternType")
    answer = client.call("CreateAcls", version, Creations=creations)
    results = answer.pop("Results")
    exactly(answer, {"ThrottleTimeMs": 0})
    return results


def wanted(**values):
    """Returns an ACL filter. Without arguments it matches all ACLs."""
    names = {"ResourceNameFilter": None, "PrincipalFilter": None, "HostFilter": None}
    types = {"ResourceTypeFilter": ANY, "PatternTypeFilter": ANY, "Operation": ANY, "PermissionType": ANY}
    return {**names, **types, **values}


def by_resource(rules):
    """Groups ACLs by resource, as DescribeAcls does."""
    rows = []
    for resource, alike in itertools.groupby(rules, lambda rule: {name: rule[name] for name in FIELDS[:3]}):
        rows.append({**resource, "Acls": [{name: rule[name] for name in FIELDS[3:]} for rule in alike]})
    return rows


@with_bus()
def creates_rules(bus, own):
    for version, client in each(bus, "CreateAcls"):
        *good, bad = create(client, version, [RULES[0], {**RULES[0], "Principal": "anna"}])
        exactly(good, [{"ErrorCode": 0, "ErrorMessage": None}] * (len(RULES) + 1))
        some_text(bad)
        exactly(bad, {"ErrorCode": 42})
        exactly(own.call("DescribeAcls", 3, **wanted())["Resources"], by_resource(RULES))
        own.call("DeleteAcls", 3, Filters=[wanted()])


@with_bus()
def tells_rules(bus, own):
    create(own)
    concerned = {"ResourceTypeFilter": TOPIC, "ResourceNameFilter": "orders-7", "PatternTypeFilter": MATCH}
    for version, client in each(bus, "DescribeAcls"):
        for values, rules in (
            ({}, RULES),
            (concerned, BERTS),
            ({**concerned, "PatternTypeFilter": LITERAL}, []),
            ({"PrincipalFilter": "User:anna"}, ANNAS),
            ({"HostFilter": "::1", "Operation": ALTER, "PermissionType": DENY}, ANNAS[2:]),
        ):
            answer = client.call("DescribeAcls", version, **wanted(**values))
            head = {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None}
            exactly(answer, {**head, "Resources": by_resource(rules)})
        answer = client.call("DescribeAcls", version, **wanted(Operation=99))
        some_text(answer)
        exactly(answer, {"ThrottleTimeMs": 0, "ErrorCode": 42, "Resources": []})


@with_bus()
def deletes_rules(bus, own):
    for version, client in each(bus, "DeleteAcls"):
        create(own)
        filters = [wanted(PrincipalFilter="User:anna"), wanted(PermissionType=9), wanted(Operation=READ)]
        answer = client.call("DeleteAcls", version, Filters=filters)
        for row in answer["FilterResults"]:
            some_text(row)
        gone = [
            {"ErrorCode": error, "MatchingAcls": [{"ErrorCode": 0, "ErrorMessage": None, **rule} for rule in rules]}
            for error, rules in ((0, ANNAS), (42, []), (0, BERTS + THOSE_OF_ALL))
        ]
        exactly(answer, {"ThrottleTimeMs": 0, "FilterResults": gone})
        exactly(own.call("DescribeAcls", 3, **wanted())["Resources"], [])


fixture.run("SaslHandshake: every version", handshakes)
fixture.run("SaslAuthenticate: every version", authenticates)
fixture.run("AlterUserScramCredentials", alters_passwords)
fixture.run("DescribeUserScramCredentials", tells_passwords)
fixture.run("AlterClientQuotas: every version", alters_quotas)
fixture.run("DescribeClientQuotas: every version", tells_quotas)
fixture.run("CreateAcls: every version", creates_rules)
fixture.run("DescribeAcls: every version", tells_rules)
fixture.run("DeleteAcls: every version", deletes_rules)
fixture.done(wire_client.SECURITY)
