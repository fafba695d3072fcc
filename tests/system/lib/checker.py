# SPDX-License-Identifier: Apache-2.0
"""Checks the histories that tests/system/lib/worker.c prints, in the style of Jepsen's log
tests.

A history consists of the output lines of several producers and consumers. The order of lines
matters within a process, but not between processes. The result is a list of violations.

To check liveness, a test inserts the line HEALED into the output of each surviving client, at the
point where the faults ended. It must not restart busd, which would hide stuck clients."""

import collections

HEALED = "healed"


class History:
    def __init__(self):
        self.sent = {}  # (id, seq) → True, in send order
        self.acked = {}  # (id, seq) → (partition, offset)
        self.failed = {}  # (id, seq) → error name
        self.reads = {}  # consumer → [(partition, offset, id, seq)]
        self.live_producers = {}  # producer → the (id, seq) that it sent after HEALED
        self.live_consumers = []
        self.violations = []

    def add_producer(self, lines, name="producer"):
        # Until the line HEALED, the sends go to a list that is then discarded.
        late = []
        for line in lines:
            word, *rest = line.split()
            if word == "send":
                self.sent[int(rest[0]), int(rest[1])] = True
                late.append((int(rest[0]), int(rest[1])))
            elif word == HEALED:
                late = self.live_producers[name] = []
            elif word == "ack":
                self.acked[int(rest[0]), int(rest[1])] = (int(rest[2]), int(rest[3]))
            elif word == "fail":
                self.failed[int(rest[0]), int(rest[1])] = rest[2]

    def add_consumer(self, name, lines):
        reads = self.reads.setdefault(name, [])
        for line in lines:
            word, *rest = line.split()
            if word == "read":
                reads.append(tuple(int(x) for x in rest))
            elif word == HEALED:
                self.live_consumers.append(name)
            elif word == "torn":
                self.violations.append(
                    f"{name}: torn record at partition {rest[0]} offset {rest[1]}"
                )


def _conflicting_values(history):
    """Reports offsets at which two different values were read or acknowledged."""
    at = {}
    for name, reads in history.reads.items():
        for partition, offset, producer, seq in reads:
            known = at.setdefault((partition, offset), (producer, seq))
            if known != (producer, seq):
                yield (
                    f"two values at partition {partition} offset {offset}: {known} and"
                    f" {(producer, seq)} (read by {name})"
                )

    for value, position in history.acked.items():
        if position in at and at[position] != value:
            yield f"acknowledged {value} at {position}, but {at[position]} is there"


def _polls(history):
    """Reports skipped or non-monotonic polls: the offsets of a partition must be consecutive."""
    for name, reads in history.reads.items():
        last = {}
        for partition, offset, *_ in reads:
            if partition in last and offset != last[partition] + 1:
                kind = "went back" if offset <= last[partition] else "skipped"
                yield f"{name}: {kind} from offset {last[partition]} to {offset} of {partition}"
            last[partition] = offset


def _values(history, complete, duplicates_allowed):
    seen = collections.Counter()
    for name in complete:
        for _, _, producer, seq in history.reads[name]:
            seen[producer, seq] += 1
        break

    for value in history.acked:
        if seen[value] == 0:
            yield f"lost: {value} was acknowledged and is not in the log"
    for value, times in seen.items():
        if value not in history.sent:
            yield f"unseen: {value} was never sent"
        if times > 1 and not duplicates_allowed:
            yield f"duplicate: {value} appears {times} times in the log"


def _order(history):
    """Reports values of one producer that were reordered within a partition."""
    for name, reads in history.reads.items():
        last = {}
        for partition, offset, producer, seq in reads:
            before = last.get((partition, producer), -1)
            if seq < before:
                yield (
                    f"{name}: reordered: {seq} of producer {producer} after {before}"
                    f" at partition {partition} offset {offset}"
                )
            last[partition, producer] = max(seq, before)


def _stuck_producers(history):
    """Reports producers for which a send after the faults is missing or was not acknowledged."""
    for name, values in history.live_producers.items():
        pending = [value for value in values if value not in history.acked]
        if not values:
            yield f"stuck: {name} sent nothing after the faults ended"
        elif pending:
            yield f"stuck: {name} sent {pending[0]} after the faults and got no acknowledgement"


def _ends(reads):
    """Returns the offset after the last read of each partition."""
    return {partition: offset + 1 for partition, offset, *_ in reads}


def _stuck_consumers(history, complete):
    """Reports consumers that outlived the faults and did not reach the end of each partition."""
    log_ends = _ends(history.reads[complete[0]])
    for name in history.live_consumers:
        reached = _ends(history.reads[name])
        for partition, end in log_ends.items():
            if reached.get(partition, 0) < end:
                yield (
                    f"stuck: {name} reached offset {reached.get(partition, 0)} of partition"
                    f" {partition}, which ends at {end}"
                )


def check_copy(history, name, duplicates_allowed=False):
    """Like check(), for a consumer that has read a whole copy of the topic, with other offsets.
    With `duplicates_allowed`, the first copies of the values must be in order."""
    violations = [*history.violations, *_values(history, [name], duplicates_allowed)]

    first = {}
    for read in history.reads[name]:
        first.setdefault(read[2:], read)
    copy = History()
    copy.reads[name] = list(first.values())
    return violations + list(_order(copy))


def check(history, complete=(), duplicates_allowed=False):
    """Returns a description of each violation, or [] for a valid history.

    `complete` names the consumers that read the whole log; one of them is used to detect lost
    writes and stuck consumers. Set `duplicates_allowed` if a producer retried via the broker
    without idempotence."""
    violations = list(history.violations)
    violations += _conflicting_values(history)
    violations += _polls(history)
    violations += _order(history)
    violations += _stuck_producers(history)
    if complete:
        violations += _stuck_consumers(history, complete)
        violations += _values(history, complete, duplicates_allowed)
    return violations
