# SPDX-License-Identifier: Apache-2.0
"""Compares kafka.messages with the wire client's layouts: every version must have the same
fields."""

import importlib.util

import harness
import pytest

from wire_client import codec

FIRST_PRIVATE_KEY = 1000  # API keys from here on are private to shmbus


def load_generator():
    path = harness.SOURCE / "libbus/protocol/gen.py"
    spec = importlib.util.spec_from_file_location("gen", path)
    gen = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(gen)
    return gen


GEN = load_generator()
APIS, _ = GEN.parse(harness.SOURCE / "libbus/protocol/kafka.messages")
PAIRS = {api.name: (api, codec.BY_KEY[api.key]) for api in APIS if api.key in codec.BY_KEY}


def flat_layout(fields, version):
    """Returns the fields of a version as a flat list that can be compared."""
    rows = []
    for f in fields:
        if not f.present(version):
            continue
        rows.append((GEN.snake(f.name), f.type, f.array, f.nullable(version), f.tag))
        rows += [("  " + row[0],) + row[1:] for row in flat_layout(f.fields, version)]
    return rows


def flat_schema(fields, version):
    rows = []
    for f in fields:
        if not f.versions[0] <= version <= f.versions[1]:
            continue
        null = f.null[0] <= version <= f.null[1]
        rows.append((f.name, f.type, f.array, null, None if f.tag < 0 else f.tag))
        rows += [("  " + row[0],) + row[1:] for row in flat_schema(f.fields, version)]
    return rows


def flat_defaults(fields, value):
    rows = {}
    for f in fields:
        rows[GEN.snake(f.name)] = value(f)
        rows.update(flat_defaults(f.fields, value))
    return rows


def test_all_known():
    """Every Kafka API in kafka.messages has a layout."""
    unknown = [
        api.name for api in APIS if api.key < FIRST_PRIVATE_KEY and api.key not in codec.BY_KEY
    ]
    assert not unknown, unknown


@pytest.mark.parametrize("api", PAIRS)
def test_same_fields(api):
    """{api}: the same fields in every version."""
    ours, theirs = PAIRS[api]
    assert ours.name == theirs.name, ours.name
    announced = (ours.announced, ours.versions[1])
    assert announced == (theirs.first, theirs.last), announced
    flexible = codec.NO_MAX_VERSION if ours.flexible == GEN.NEVER else ours.flexible
    assert flexible == theirs.flexible_from, ours.flexible
    for version in theirs.versions():
        for message, layout in ((ours.request, theirs.request), (ours.response, theirs.response)):
            found, expected = flat_schema(message.fields, version), flat_layout(layout, version)
            assert found == expected, f"v{version}\nours:   {found}\nlayout: {expected}"


@pytest.mark.parametrize("api", PAIRS)
def test_same_defaults(api):
    """{api}: the same defaults.

    A default applies in the versions that lack its field."""
    ours, theirs = PAIRS[api]
    first, last = theirs.versions()[0], theirs.last

    def explicit_default(f):
        always = f.versions[0] <= first and last <= f.versions[1]
        return None if f.default is None or always else int(f.default_value(0))

    for message, layout in ((ours.request, theirs.request), (ours.response, theirs.response)):
        found = flat_defaults(message.fields, lambda f: f.value)
        expected = flat_defaults(layout, explicit_default)
        for name, value in expected.items():
            if value is not None and name in found:
                assert found[name] == value, (name, found[name], value)
