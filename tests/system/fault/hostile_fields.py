# SPDX-License-Identifier: Apache-2.0
"""For every request and version in kafka.messages, each field in turn is null, empty,
negative, huge and repeated. busd must respond or close the connection, and keep serving.

Each mutation starts from a valid request, whose values come from the names of its fields. A new
request is covered without a change here, unless busd rejects those values: the test then fails,
and the request needs an entry in Fixture.values() or Fixture.prepare() of request_fixture.py.

With SHMBUS_BROKERS=3, the requests go to a broker of a cluster."""

import os
import struct

import cluster
import kafka_wire as wire
import pytest
from generated.any_request import ABSENT, APIS, Codec, Length, Twice
from generated.any_request import errors_in, receive, send, valid_struct
from generated.request_fixture import SETTINGS, VARIANTS, Fixture

BROKERS = int(os.environ.get("SHMBUS_BROKERS", 1))

# The errors of valid requests that need what the fixture lacks, such as a broker that is down.
EXPECTED_ERRORS = {
    "ElectLeaders": {84},  # ELECTION_NOT_NEEDED
    "RecoverCluster": {42},  # INVALID_REQUEST
    "ReplaceBroker": {42},
    "UnregisterBroker": {42},
    "UpdateFeatures": {95},  # INVALID_UPDATE_VERSION: no feature can be set
}

# ---- mutations ----------------------------------------------------------------------------------


def integers(bits):
    return [-(2 ** (bits - 1)), -2, -1, 0, 1, 2 ** (bits - 1) - 1]


def batches():
    """Yields batches with a valid CRC in which one field of the header has an extreme value."""
    valid, at = wire.batch([b"x"]), 0
    for fmt in "qiibihiqqqhii":
        size = struct.calcsize(fmt)
        for value in integers(8 * size):
            raw = valid[:at] + struct.pack(">" + fmt, value) + valid[at + size :]
            yield raw[:17] + struct.pack(">I", wire.crc32c(raw[21:])) + raw[21:]
        at += size


BAD_LENGTHS = [None, Length(-2), Length(2**15 - 1)]
BAD_BYTES = [*BAD_LENGTHS, b"", b"\0", b"\xff" * 100000]
BAD_VALUES = {
    "b": [0, 0xFF],
    "i8": [-128, *range(-1, 8), 127],  # these are enums
    "i16": integers(16),
    "u16": [0, 2**16 - 1],
    "i32": integers(32),
    "i64": [*integers(64), -3, -4, -5],  # ListOffsets gives a meaning to each
    "f64": [0.0, -1.0, 2.0**63, float("inf"), float("nan")],
    "uuid": [bytes(16), b"\xff" * 16],
    "str": [
        *BAD_LENGTHS,
        "",
        "-1",
        str(2**63 - 1),
        b"a\0\xff\n%n",
        "x" * 249,
        "x" * (2**15 - 1),
    ],
    "bytes": BAD_BYTES,
    "RECORDS": [*BAD_BYTES, wire.batch([b"x"]) * 2, *batches()],
}


def mutations(codec, fields):
    """Yields pairs of a description and a function that returns a mutated copy of a struct."""
    for field in codec.present(fields):
        if field.type == "struct":
            changes = [(f".{what}", change) for what, change in mutations(codec, field.fields)]
            changes += [] if field.array else [(" = None", lambda _: None)]
        else:
            changes = [(f" = {v!r:.70}", lambda _, v=v: v) for v in BAD_VALUES[field.type]]
        if field.array:
            changes = [(what, lambda old, c=c: list(map(c, old))) for what, c in changes]
            changes += [(f" = {v} (array)", lambda _, v=v: v) for v in BAD_LENGTHS]
            changes += [(f" * {n}", lambda old, n=n: old * n) for n in (0, 2, 20)]
        if field.tag >= 0:
            changes += [(" twice", Twice), (" absent", lambda _: ABSENT)]
        for what, change in changes:
            yield field.name + what, lambda s, k=field.name, c=change: {**s, k: c(s[k])}


# ---- the test -----------------------------------------------------------------------------------


def may_wait(api, request):
    """Returns true if no response is a correct result."""
    if api.name == "JoinGroup":
        return request["member_id"] == ""  # the first member has yet to rejoin
    if api.name == "ConsumerGroupHeartbeat":
        return request["wait_ms"] == 2**31 - 1
    return api.name == "Produce" and request["acks"] == 0


def exchange(fixture, address, api, version, variant, change=None, client_id="test"):
    """Sends one request on a new connection. Returns the response, or None if there is none."""
    client = wire.Client(address)
    try:
        values = {**fixture.prepare(api.name, version, client), **variant}
        request = valid_struct(api.request.fields, {**fixture.values(), **values})
        request = change(request) if change else request
        try:
            send(client, api, version, request, client_id)
            if not may_wait(api, request):
                return receive(client, api, version)  # times out if the handler hangs
        except ConnectionError:
            pass
        fixture.admin.api_versions()  # fails if busd has crashed or hangs
        return None
    finally:
        client.reset()


def mutate(fixture, address, api, version, variant):
    """Sends all mutations of one request, and returns their number."""
    codec = Codec(api, version)
    cases = [(what, {"change": change}) for what, change in mutations(codec, api.request.fields)]
    cases += [(f"client id {v!r:.9}", {"client_id": v}) for v in (None, "", "x" * (2**15 - 1))]
    for what, options in cases:
        try:
            exchange(fixture, address, api, version, variant, **options)
        except Exception as error:
            raise AssertionError(f"{api.name} v{version} {variant} with {what}") from error
    return len(cases)


def check_accepted(fixture, address, api, version, variant):
    response = exchange(fixture, address, api, version, variant)
    is_accepted = response and errors_in(response) <= EXPECTED_ERRORS.get(api.name, set())
    assert is_accepted, f"the valid {api.name} v{version} {variant} is rejected: {response}"


def address_for(fixture, api):
    return fixture.broker.kafka()[1] if api.name.startswith("Sasl") else fixture.broker.socket


def mutate_api(fixture, api):
    """Sends the mutations of all versions as a super user, and those of the newest also as a client
    without rights. Returns their number."""
    address, (oldest, newest) = address_for(fixture, api), api.versions
    requests = [(version, {}) for version in range(oldest, newest + 1)]
    requests += [(newest, variant) for variant in VARIANTS.get(api.name, [])]
    count = 0
    for request in requests:
        check_accepted(fixture, address, api, *request)
        count += mutate(fixture, address, api, *request)
    check_accepted(fixture, address, api, newest, {})  # no mutation has broken the fixture
    if "tcp" in api.listeners and address == fixture.broker.socket:
        count += mutate(fixture, fixture.broker.kafka()[0], api, newest, {})
    return count


@pytest.mark.slow
def test_mutated_fields():
    """No value of any field of any request crashes or hangs a broker."""
    with cluster.Cluster(BROKERS, settings=SETTINGS) as brokers:
        fixture = Fixture(brokers)
        print(f"# {sum(mutate_api(fixture, api) for api in APIS.values())} requests")

        # busd must be able to load and to describe whatever it has stored.
        fixture.restart()
        for api in APIS.values():
            check_accepted(fixture, address_for(fixture, api), api, api.versions[1], {})
        for command in ("topic list", "group list", "acl list", "user list", "cluster log"):
            fixture.broker.busctl(*command.split())
        for broker in brokers:
            broker.expect_restart()
