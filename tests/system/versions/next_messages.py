# SPDX-License-Identifier: Apache-2.0
"""Prints the codec's tables as a later release might have them, for busd_next and forward_next.

usage: next_messages.py SOURCE_DIR

Each struct of our own stored records, and of the calls between brokers, gains a tagged field. Each
stored record also gains a version, whose additional field precedes all others. The new fields
repeat an existing member, so the C structs stay the same and no other file is compiled again."""

import copy
import sys

sys.dont_write_bytecode = True
sys.path.insert(0, f"{sys.argv[1]}/libbus/protocol")
import gen  # noqa: E402

NEW_TAG = 30000


def extend(fields, data, is_stored):
    plain = [f for f in fields if f.tag < 0 and f.versions == (0, gen.NEVER)]
    if not plain:
        return

    tagged, versioned = copy.copy(plain[0]), copy.copy(plain[0])
    tagged.tag, tagged.versions = NEW_TAG, (data.flexible, gen.NEVER)
    fields.append(tagged)
    if is_stored:
        versioned.versions = (data.versions[1], gen.NEVER)
        fields.insert(0, versioned)


def main():
    apis, structures = gen.parse(f"{sys.argv[1]}/libbus/protocol/kafka.messages")
    for data in structures:
        is_stored = data.name.startswith("Stored") or data.name.endswith(("Value", "State"))
        if is_stored:
            data.versions = (data.versions[0], data.versions[1] + 1)
        if is_stored or data.name.endswith(("Call", "Result")):
            for _, _, fields in data.content.structs:
                extend(fields, data, is_stored)
    sys.stdout.write(gen.source(apis, structures))


main()
