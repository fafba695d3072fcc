# SPDX-License-Identifier: Apache-2.0
"""Compares kafka.messages with the wire client's layouts: every version must have the same
fields."""

import importlib.util

import harness
import tap

from wire_client import codec

FIRST_PRIVATE_KEY = 1000  # API keys from here on are private to shmbus


def load_generator():
    path = harness.SOURCE / "libbus/protocol/gen.py"
    spec = importlib.util.spec_from_file_location("gen", path)
    gen = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(gen)
    return gen


GEN = load_generator()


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


def same_api(ours, theirs):
    assert ours.name == theirs.name, ours.name
    announced = (ours.announced, ours.versions[1])
    assert announced == (theirs.first, theirs.last), announced
    flexible = codec.NO_MAX_VERSION if ours.flexible == GEN.NEVER else ours.flexible
    assert flexible == theirs.flexible_from, ours.flexible
    for version in theirs.versions():
        for message, layout in ((ours.request, theirs.request), (ours.response, theirs.response)):
            found, expected = flat_schema(message.fields, version), flat_layout(layout, version)
            assert found == expected, f"v{version}\nours:   {found}\nlayout: {expected}"


def same_defaults(ours, theirs):
    """Checks that the defaults agree for fields that are absent from some versions."""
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


def all_known(apis):
    unknown = [
        api.name for api in apis if api.key < FIRST_PRIVATE_KEY and api.key not in codec.BY_KEY
    ]
    assert not unknown, unknown


def main():
    apis, _ = GEN.parse(harness.SOURCE / "libbus/protocol/kafka.messages")
    tap.run("every Kafka API in kafka.messages has a layout", all_known, apis)
    for api in apis:
        if api.key in codec.BY_KEY:
            tap.run(
                f"{api.name}: the same fields in every version",
                same_api,
                api,
                codec.BY_KEY[api.key],
            )
            tap.run(f"{api.name}: the same defaults", same_defaults, api, codec.BY_KEY[api.key])
    tap.done()


main()
