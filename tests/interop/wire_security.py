# SPDX-License-Identifier: Apache-2.0
"""Tests SASL, SCRAM credentials, quotas and ACLs in every version that busd advertises."""

import itertools

import scram

import wire_client
from wire_client import connection
from wire_client.fixture import (
    connect,
    each_version,
    expect_equal,
    since,
    pop_error_message,
)
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]

PASSWORD = "pencil and paper"
MECHANISMS = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
LIFETIME_MS = 3600000
SASL = {
    "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
    "connections.max.reauth.ms": LIFETIME_MS,
    "connection.failed.authentication.delay.ms": 0,
}


# ---- SASL ---------------------------------------------------------------------------------------


def is_served(client):
    return bool(client.call("Metadata", 1, Topics=[])["Brokers"])


@with_bus(**SASL)
def test_handshakes(bus):
    """SaslHandshake: every version.

    After version 0, tokens are sent without a header. After version 1, they use
    SaslAuthenticate."""
    bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
    for version, client in each_version(bus, "SaslHandshake"):
        response = client.call("SaslHandshake", version, Mechanism="SCRAM-SHA-512")
        if bus.transport == "unix":  # already authenticated by the kernel
            expect_equal(response, {"ErrorCode": 34, "Mechanisms": []})
            continue
        expect_equal(response, {"ErrorCode": 0, "Mechanisms": MECHANISMS})
        if version == 0:
            login = scram.Login("anna", PASSWORD, "sha512")
            client.send_frame(login.first())
            client.send_frame(login.last(client.receive_frame()))
            assert client.receive_frame() == login.server()
            assert is_served(client)
        with connect(bus) as other:
            response = other.call("SaslHandshake", version, Mechanism="GSSAPI")
            expect_equal(response, {"ErrorCode": 33, "Mechanisms": MECHANISMS})
            assert other.is_closed()


def log_in(client, version, password=PASSWORD, digest="sha256"):
    """Runs a SCRAM exchange. Returns the last response and the expected server-final message."""
    response = client.call("SaslHandshake", 1, Mechanism=f"SCRAM-SHA-{digest[3:]}")
    expect_equal(response, {"ErrorCode": 0, "Mechanisms": MECHANISMS})
    login = scram.Login("anna", password, digest)
    response = client.call("SaslAuthenticate", version, AuthBytes=login.first())
    challenge = response.pop("AuthBytes")
    expect_equal(
        response, {"ErrorCode": 0, "ErrorMessage": None, **since(version, 1, SessionLifetimeMs=0)}
    )
    return client.call("SaslAuthenticate", version, AuthBytes=login.last(challenge)), login.server()


@with_bus(**SASL)
def test_authenticates(bus):
    """SaslAuthenticate: every version."""
    bus.busctl("user", "add", "anna", stdin=f"{PASSWORD}\n")
    for version, client in each_version(bus, "SaslAuthenticate"):

        def expect_rejected(response, error):
            expect_equal(
                response,
                {"ErrorCode": error, "AuthBytes": b"", **since(version, 1, SessionLifetimeMs=0)},
            )

        if bus.transport == "unix":
            response = client.call("SaslAuthenticate", version, AuthBytes=b"x")
            assert response.pop("ErrorMessage") is None
            expect_rejected(response, 34)
            continue
        response, proof = log_in(client, version)
        pop_error_message(response)
        lifetime = since(version, 1, SessionLifetimeMs=LIFETIME_MS)
        expect_equal(response, {"ErrorCode": 0, "AuthBytes": proof, **lifetime})
        assert is_served(client)
        for error, attempt in (
            (58, lambda other: log_in(other, version, "guess")[0]),
            (34, lambda other: other.call("SaslAuthenticate", version, AuthBytes=b"x")),
        ):
            with connect(bus) as other:
                response = attempt(other)
                pop_error_message(response)
                expect_rejected(response, error)


# ---- passwords ----------------------------------------------------------------------------------

DIGESTS = {1: "sha256", 2: "sha512"}  # by mechanism number
SALT, ITERATIONS = b"pepper", 4096


def upsertion(name, mechanism=1, **overrides):
    """Returns a credential upsertion, with optional field overrides."""
    salted = scram.salted(PASSWORD, SALT, ITERATIONS, DIGESTS[mechanism])
    row = {"Name": name, "Mechanism": mechanism, "Iterations": ITERATIONS, "Salt": SALT}
    return {**row, "SaltedPassword": salted, **overrides}


@with_bus(listeners="127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
def test_alters_passwords(bus):
    """AlterUserScramCredentials: every version."""
    for version, client in each_version(bus, "AlterUserScramCredentials"):

        def alter(expected, **changes):
            response = client.call("AlterUserScramCredentials", version, **changes)
            for row in response["Results"]:
                pop_error_message(row)
            rows = [{"User": name, "ErrorCode": error} for name, error in expected]
            expect_equal(response, {"ThrottleTimeMs": 0, "Results": rows})

        alter(
            [("nobody", 91), ("anna", 0), ("few", 93), ("short", 93), ("odd", 33), ("twice", 92)],
            Deletions=[{"Name": "nobody", "Mechanism": 1}],
            Upsertions=[
                *(upsertion("anna", 1), upsertion("anna", 2), upsertion("few", Iterations=100)),
                *(upsertion("short", SaltedPassword=b"x"), upsertion("odd", Mechanism=3)),
                *(upsertion("twice"), upsertion("twice")),
            ],
        )
        for digest in DIGESTS.values():
            with connection.Client(bus.kafka()[1]) as user:
                response, proof = log_in(user, 2, digest=digest)
                assert response["AuthBytes"] == proof and is_served(user)
        alter([("anna", 0)], Deletions=[{"Name": "anna", "Mechanism": n} for n in DIGESTS])


@with_bus()
def test_describes_passwords(bus, own):
    """DescribeUserScramCredentials: every version."""
    known = [upsertion("anna", 1), upsertion("anna", 2), upsertion("bert", 2)]
    own.call("AlterUserScramCredentials", 0, Upsertions=known)
    for version, client in each_version(bus, "DescribeUserScramCredentials"):

        def describe(names, *expected):
            users = names and [{"Name": name} for name in names]
            response = client.call("DescribeUserScramCredentials", version, Users=users)
            for row in response["Results"]:
                pop_error_message(row)
            rows = [
                {
                    "User": name,
                    "ErrorCode": error,
                    "CredentialInfos": [
                        {"Mechanism": n, "Iterations": ITERATIONS} for n in mechanisms
                    ],
                }
                for name, error, mechanisms in expected
            ]
            expect_equal(
                response,
                {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None, "Results": rows},
            )

        for all_users in (None, []):
            describe(all_users, ("anna", 0, [1, 2]), ("bert", 0, [2]))
        describe(["bert", "carl"], ("bert", 0, [2]), ("carl", 91, []))
        describe(["anna", "bert", "anna"], ("anna", 92, []), ("bert", 0, [2]))


# ---- quotas -------------------------------------------------------------------------------------

USERS = [{"EntityType": "user", "EntityName": None}]  # the default for all users


def set_quota(client, version, key, value=0.0, entity=None, remove=False, **values):
    """Alters a quota and returns the error code."""
    entry = {"Entity": entity or USERS, "Ops": [{"Key": key, "Value": value, "Remove": remove}]}
    response = client.call("AlterClientQuotas", version, Entries=[entry], **values)
    (row,) = response["Entries"]
    pop_error_message(row)
    error = row["ErrorCode"]
    expect_equal(
        response,
        {"ThrottleTimeMs": 0, "Entries": [{"Entity": entry["Entity"], "ErrorCode": error}]},
    )
    return error


@with_bus()
def test_alters_quotas(bus):
    """AlterClientQuotas: every version."""
    for version, client in each_version(bus, "AlterClientQuotas"):
        assert set_quota(client, version, "producer_byte_rate", 3e6, ValidateOnly=True) == 0
        assert "3000000" not in bus.busctl("config", "list", "--busd").stdout
        assert set_quota(client, version, "producer_byte_rate", 3e6) == 0
        assert "3000000" in bus.busctl("config", "list", "--busd").stdout
        assert set_quota(client, version, "producer_byte_rate", remove=True) == 0
        assert "3000000" not in bus.busctl("config", "list", "--busd").stdout
        anna = [{"EntityType": "user", "EntityName": "anna"}]
        assert set_quota(client, version, "producer_byte_rate", 3e6, anna) == 42


@with_bus()
def test_describes_quotas(bus, own):
    """DescribeClientQuotas: every version."""
    assert set_quota(own, 1, "consumer_byte_rate", 2.5e9) == 0
    known = {"Entity": USERS, "Values": [{"Key": "consumer_byte_rate", "Value": 2.5e9}]}
    for version, client in each_version(bus, "DescribeClientQuotas"):

        def describe(kind, match, name=None):
            components = [{"EntityType": kind, "MatchType": match, "Match": name}]
            response = client.call(
                "DescribeClientQuotas", version, Components=components, Strict=True
            )
            pop_error_message(response)
            return response

        found = {"ThrottleTimeMs": 0, "ErrorCode": 0}
        for match in (1, 2):
            expect_equal(describe("user", match), {**found, "Entries": [known]})
        expect_equal(describe("user", 0, "anna"), {**found, "Entries": []})
        expect_equal(describe("ip", 2), {**found, "Entries": []})
        expect_equal(describe("user", 9), {**found, "ErrorCode": 42, "Entries": None})


# ---- ACLs ---------------------------------------------------------------------------------------

ANY, MATCH = 1, 2  # in filters
TOPIC, GROUP, CLUSTER = 2, 3, 4
LITERAL, PREFIXED = 3, 4
READ, WRITE, ALTER = 3, 4, 7
DENY, ALLOW = 2, 3
FIELDS = (
    "ResourceType",
    "PatternType",
    "ResourceName",
    "Principal",
    "Host",
    "Operation",
    "PermissionType",
)
ACLS = [  # in the order that DescribeAcls returns them
    dict(zip(FIELDS, values))
    for values in (
        (TOPIC, LITERAL, "t", "User:anna", "*", READ, ALLOW),
        (TOPIC, LITERAL, "t", "User:anna", "*", WRITE, ALLOW),
        (TOPIC, PREFIXED, "orders-", "User:bert", "10.0.0.1", READ, DENY),
        (GROUP, LITERAL, "*", "User:*", "*", READ, ALLOW),
        (CLUSTER, LITERAL, "kafka-cluster", "User:anna", "::1", ALTER, DENY),
    )
]
ANNA_ACLS, BERT_ACLS, WILDCARD_ACLS = [ACLS[0], ACLS[1], ACLS[4]], [ACLS[2]], [ACLS[3]]


def create(client, version=3, more=()):
    """Creates ACLS and `more`. Returns the result of each."""
    creations = [dict(acl) for acl in [*ACLS, *more]]
    for row in creations:
        row["ResourcePatternType"] = row.pop("PatternType")
    response = client.call("CreateAcls", version, Creations=creations)
    results = response.pop("Results")
    expect_equal(response, {"ThrottleTimeMs": 0})
    return results


def acl_filter(**values):
    """Returns an ACL filter. Without arguments it matches all ACLs."""
    names = {"ResourceNameFilter": None, "PrincipalFilter": None, "HostFilter": None}
    types = {
        "ResourceTypeFilter": ANY,
        "PatternTypeFilter": ANY,
        "Operation": ANY,
        "PermissionType": ANY,
    }
    return {**names, **types, **values}


def visible(acls, version):
    """Returns the ACLs as a version shows them. Version 0 knows only literal names."""
    if version > 0:
        return acls
    literal = [acl for acl in acls if acl["PatternType"] == LITERAL]
    return [{name: acl[name] for name in acl if name != "PatternType"} for acl in literal]


def by_resource(acls):
    """Groups ACLs by resource, as DescribeAcls does."""
    rows = []
    for resource, alike in itertools.groupby(
        acls, lambda acl: {name: acl[name] for name in FIELDS[:3] if name in acl}
    ):
        rows.append(
            {**resource, "Acls": [{name: acl[name] for name in FIELDS[3:]} for acl in alike]}
        )
    return rows


@with_bus()
def test_creates_acls(bus, own):
    """CreateAcls: every version."""
    for version, client in each_version(bus, "CreateAcls"):
        *good, bad = create(client, version, [ACLS[0], {**ACLS[0], "Principal": "anna"}])
        expect_equal(good, [{"ErrorCode": 0, "ErrorMessage": None}] * (len(ACLS) + 1))
        pop_error_message(bad)
        expect_equal(bad, {"ErrorCode": 42})
        literal = [{**ACLS[2], "PatternType": LITERAL}, *ACLS[:2], *ACLS[3:]]
        found = own.call("DescribeAcls", 3, **acl_filter())["Resources"]
        expect_equal(found, by_resource(literal if version == 0 else ACLS))
        own.call("DeleteAcls", 3, Filters=[acl_filter()])


@with_bus()
def test_describes_acls(bus, own):
    """DescribeAcls: every version."""
    create(own)
    matching = {
        "ResourceTypeFilter": TOPIC,
        "ResourceNameFilter": "orders-7",
        "PatternTypeFilter": MATCH,
    }
    for version, client in each_version(bus, "DescribeAcls"):
        for values, acls in (
            ({}, ACLS),
            (matching, BERT_ACLS),
            ({**matching, "PatternTypeFilter": LITERAL}, []),
            ({"PrincipalFilter": "User:anna"}, ANNA_ACLS),
            ({"HostFilter": "::1", "Operation": ALTER, "PermissionType": DENY}, ANNA_ACLS[2:]),
        ):
            response = client.call("DescribeAcls", version, **acl_filter(**values))
            acls = visible(acls, version)
            head = {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None}
            expect_equal(response, {**head, "Resources": by_resource(acls)})
        response = client.call("DescribeAcls", version, **acl_filter(Operation=99))
        pop_error_message(response)
        expect_equal(response, {"ThrottleTimeMs": 0, "ErrorCode": 42, "Resources": []})


@with_bus()
def test_deletes_acls(bus, own):
    """DeleteAcls: every version."""
    for version, client in each_version(bus, "DeleteAcls"):
        create(own)
        filters = [
            acl_filter(PrincipalFilter="User:anna"),
            acl_filter(PermissionType=9),
            acl_filter(Operation=READ),
        ]
        response = client.call("DeleteAcls", version, Filters=filters)
        for row in response["FilterResults"]:
            pop_error_message(row)
        deleted = [
            {
                "ErrorCode": error,
                "MatchingAcls": [
                    {"ErrorCode": 0, "ErrorMessage": None, **acl} for acl in visible(acls, version)
                ],
            }
            for error, acls in ((0, ANNA_ACLS), (42, []), (0, BERT_ACLS + WILDCARD_ACLS))
        ]
        expect_equal(response, {"ThrottleTimeMs": 0, "FilterResults": deleted})
        left = by_resource(BERT_ACLS if version == 0 else [])
        expect_equal(own.call("DescribeAcls", 3, **acl_filter())["Resources"], left)


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.SECURITY) == []
