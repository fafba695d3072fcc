# SPDX-License-Identifier: Apache-2.0
"""Checks the history of transformers, which copy records from topic to topic in transactions.

- Isolation: every read_committed reader gets exactly the committed records of a partition.
- Atomicity: a transaction is visible wholly or not at all, and with its offsets. It is visible if
  its commit succeeded, and only if a commit was requested and no abort succeeded.
- Ordering: no record follows the marker of its transaction, and a fenced producer commits nothing.
  The last stable offset (LSO) is the one that the log below the high watermark implies.
- Exactly once: each output topic has each input exactly once.
- Termination: in the end, no transaction is open.

Transactions may interleave, as in Kafka. A transformer appends "/TXN" to each value, where TXN is a
unique name of the transaction. It prints an `event` with that `txn`: "committing" with the `count`
of records before it requests a commit, and "committed" or "aborted" after a success."""

import collections
import itertools
import math

COMMIT, ABORT = "COMMIT", "ABORT"

# A test inserts this into the events of a stopped transformer once its successor has committed.
FENCED = {"event": "fenced"}

# A transactional record of a log. The value of a marker is COMMIT or ABORT.
Entry = collections.namedtuple("Entry", "offset producer epoch value")
NO_MARKER = Entry(math.inf, None, None, None)


class History:
    """A partition is a pair of a topic and an index."""

    def __init__(self, inputs=()):
        self.inputs = list(inputs)  # the values before the first transformer
        self.logs = {}  # output partition → all its entries
        self.reads = {}  # (reader, partition) → [(offset, value)], from the start to the end
        self.bounds = collections.defaultdict(set)  # partition → {(LSO, high watermark)}
        self.offsets = {}  # partition → the last committed offset of the transformer that reads it
        self.last_events = {}  # txn → event
        self.counts = {}  # txn → number of records, if a commit was requested
        self.fenced = set()  # the txns whose commit a fenced producer has requested

    def add_transformer(self, events):
        is_fenced = False
        for event in events:
            if event == FENCED:
                is_fenced = True
                continue

            self.last_events[event["txn"]] = event["event"]
            if event["event"] == "committing":
                self.counts[event["txn"]] = event["count"]
                if is_fenced:
                    self.fenced.add(event["txn"])


def _txn(record):
    return record.value.rsplit("/", 1)[-1]


def _with_markers(log):
    """Returns each record of a log together with the next marker of its producer."""
    markers, pairs = {}, []
    for entry in reversed(log):
        if entry.value in (COMMIT, ABORT):
            markers[entry.producer] = entry
        else:
            pairs.append((entry, markers.get(entry.producer, NO_MARKER)))
    return pairs[::-1]


def committed(log):
    """Returns the records that a read_committed reader must get."""
    return [record for record, marker in _with_markers(log) if marker.value == COMMIT]


def _reads(history):
    for (reader, partition), reads in history.reads.items():
        records = [(record.offset, record.value) for record in committed(history.logs[partition])]
        for found, expected in itertools.zip_longest(reads, records):
            if found != expected:
                yield f"isolation: {reader} read {found} from {partition} instead of {expected}"
                break


def _transactions(history):
    visible = collections.Counter(_txn(r) for log in history.logs.values() for r in committed(log))
    for txn in sorted({*visible, *history.last_events}):
        event, count = history.last_events.get(txn, "open"), history.counts.get(txn)
        # A commit without a result may have taken effect or not, but never in part.
        if visible[txn] not in {"committed": [count], "committing": [0, count]}.get(event, [0]):
            yield f"atomicity: {txn} was last {event}, and shows {visible[txn]} of {count} records"
        if visible[txn] and txn in history.fenced:
            yield f"ordering: a fenced producer has committed {txn}"

    for partition, offset in history.offsets.items():
        if any(record.offset >= offset for record in committed(history.logs[partition])):
            yield f"atomicity: the committed offset {offset} of {partition} is not past its records"


def _log(partition, log, bounds):
    epochs, markers, starts = {}, {}, {}
    for entry in log:
        if entry.epoch < epochs.get(entry.producer, 0):
            yield f"ordering: {entry} of {partition} follows epoch {epochs[entry.producer]}"
        epochs[entry.producer] = entry.epoch

    for record, marker in _with_markers(log):
        starts.setdefault(marker.offset, record.offset)
        if markers.setdefault(_txn(record), marker) != marker:
            yield f"ordering: {record} of {partition} follows its marker {markers[_txn(record)]}"

    # The LSO is the first offset of the oldest transaction whose marker is not yet visible.
    for stable, end in sorted(bounds):
        expected = min([end] + [start for marker, start in starts.items() if marker >= end])
        if stable != expected:
            yield f"ordering: at high watermark {end}, {partition} had LSO {stable}, not {expected}"

    if NO_MARKER.offset in starts:
        start = starts[NO_MARKER.offset]
        yield f"termination: a transaction is open at offset {start} of {partition}"


def _outputs(history):
    inputs = collections.Counter(history.inputs)
    outputs = collections.defaultdict(collections.Counter)
    for (topic, _), log in history.logs.items():
        outputs[topic].update(record.value.split("/")[0] for record in committed(log))

    for topic, found in outputs.items():
        for value in (inputs - found) + (found - inputs):
            yield f"exactly once: {topic} has {value} {found[value]} times, not {inputs[value]}"


def check(history):
    """Returns a description of each violation, or [] for a valid history."""
    violations = [*_reads(history), *_transactions(history)]
    for partition, log in history.logs.items():
        violations += _log(partition, log, history.bounds[partition])
    return violations + list(_outputs(history))
