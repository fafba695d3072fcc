# SPDX-License-Identifier: Apache-2.0
"""The checker detects each kind of violation, and reports none for a valid history."""

import checker
import tap
import txn_checker
from txn_checker import ABORT, COMMIT, Entry

GOOD_SENDS = [
    "send 1 0",
    "ack 1 0 0 0",
    "send 1 1",
    "ack 1 1 0 1",
    "send 1 2",
    "fail 1 2 TIMED_OUT x",
]
GOOD_READS = ["read 0 0 1 0", "read 0 1 1 1", "end 0 2"]


def check(sends=GOOD_SENDS, reads=GOOD_READS, more_reads=None, **options):
    history = checker.History()
    history.add_producer(sends)
    history.add_consumer("c", reads)
    if more_reads is not None:
        history.add_consumer("d", more_reads)
    return checker.check(history, complete=["c"], **options)


def expect(name, violations, word):
    tap.case(name, len(violations) == 1 and word in violations[0], violations)


tap.case("a valid history", check() == [], check())
maybe = check(reads=GOOD_READS + ["read 0 2 1 2"])
tap.case("a failed send may be in the log", maybe == [], maybe)
expect("lost", check(reads=["read 0 0 1 0"]), "lost")
expect("unseen", check(reads=GOOD_READS + ["read 0 2 9 9"]), "unseen")
expect("duplicate", check(reads=GOOD_READS + ["read 0 2 1 1"]), "duplicate")
allowed = check(reads=GOOD_READS + ["read 0 2 1 1"], duplicates_allowed=True)
tap.case("duplicates can be allowed", allowed == [], allowed)
expect("torn", check(reads=GOOD_READS + ["torn 0 2"]), "torn")
expect("two values", check(more_reads=["read 0 0 1 2"]), "two values")
expect(
    "a value is not at its acknowledged offset",
    check(sends=GOOD_SENDS[:3] + ["ack 1 1 0 0"]),
    "is there",
)
expect("skipped", check(reads=["read 0 0 1 0", "read 0 2 1 1"]), "skipped")
expect(
    "went back", check(reads=GOOD_READS, more_reads=["read 0 1 1 1", "read 0 1 1 1"]), "went back"
)
expect(
    "reordered",
    check(sends=["send 1 0", "send 1 1"], reads=["read 0 0 1 1", "read 0 1 1 0"]),
    "reordered",
)

HEALED = [checker.HEALED]
live = check(sends=GOOD_SENDS[:2] + HEALED + GOOD_SENDS[2:4], more_reads=HEALED + GOOD_READS)
tap.case("clients that continue after the faults are live", live == [], live)
killed = check(sends=GOOD_SENDS[:5], more_reads=GOOD_READS[:1])
tap.case("killed clients need not be live", killed == [], killed)
expect("a producer sends nothing after the faults", check(sends=GOOD_SENDS + HEALED), "stuck")
expect(
    "a producer only completes an earlier send",
    check(sends=GOOD_SENDS[:3] + HEALED + GOOD_SENDS[3:4]),
    "stuck",
)
expect("a send after the faults never completes", check(sends=HEALED + GOOD_SENDS[:5]), "stuck")
expect("a send after the faults fails", check(sends=HEALED + GOOD_SENDS), "stuck")
expect("a consumer stops short of the end", check(more_reads=HEALED + GOOD_READS[:1]), "stuck")
expect("a consumer reads nothing", check(more_reads=HEALED), "stuck")
expect(
    "a consumer is stuck in one of two partitions",
    check(reads=GOOD_READS + ["read 1 0 1 2"], more_reads=HEALED + GOOD_READS),
    "stuck",
)


def check_copy(*sequence, **options):
    history = checker.History()
    history.add_producer(["send 1 0", "ack 1 0 0 0", "send 1 1", "ack 1 1 0 1"])
    history.add_consumer("copy", [f"read 0 {2 * i} 1 {seq}" for i, seq in enumerate(sequence)])
    return checker.check_copy(history, "copy", **options)


tap.case("a copy may repeat its values", check_copy(0, 1, 0, 1, duplicates_allowed=True) == [])
expect("an exact copy repeats a value", check_copy(0, 1, 1), "duplicate")
expect("a copy lacks a value", check_copy(0), "lost")
expect(
    "a value passes another in a copy", check_copy(1, 0, 1, duplicates_allowed=True), "reordered"
)

# ---- transactions -------------------------------------------------------------------------------

P0, P1 = ("out", 0), ("out", 1)


def events(txn, *names, count=2):
    return [{"event": name, "txn": txn, "count": count} for name in names]


ABORTED, COMMITTED = events("a.1", "aborted"), events("a.2", "committing", "committed")
FIRST = ["1/a.1", ABORT, "1/a.2", COMMIT]


def check_txns(printed=ABORTED + COMMITTED, first=FIRST, second=("2/a.2", COMMIT), **changes):
    """Checks the history of one transformer, which writes to the logs `first` and `second`."""
    history = txn_checker.History(inputs=changes.get("inputs", ["1", "2"]))
    history.add_transformer(printed)
    epochs = changes.get("epochs", {})
    for partition, values in ((P0, first), (P1, second)):
        history.logs[partition] = [Entry(n, 7, epochs.get(n, 3), v) for n, v in enumerate(values)]
    history.reads["c", P0] = changes.get("reads", [(2, "1/a.2")])
    history.bounds[P0] = changes.get("bounds", {(0, 1), (2, 2), (2, 3), (4, 4)})
    history.offsets[P0] = changes.get("offset", 3)
    return txn_checker.check(history)


tap.case("valid transactions", check_txns() == [], check_txns())
unknown = check_txns(events("a.1", "committing") + events("a.2", "committing"))
tap.case("a commit without a response may go either way", unknown == [], unknown)
expect("an aborted read", check_txns(reads=[(0, "1/a.1"), (2, "1/a.2")]), "isolation")
expect("a reader misses a record", check_txns(reads=[]), "isolation")
expect("a reader repeats a record", check_txns(reads=[(2, "1/a.2")] * 2), "isolation")
expect("a torn transaction", check_txns(second=["2/a.2", ABORT], inputs=["1"]), "atomicity")
expect(
    "a lost commit", check_txns(events("a.1", "committing", "committed") + COMMITTED), "atomicity"
)
expect("a visible abort", check_txns(events("a.2", "committing", "aborted")), "atomicity")
expect("a commit without a request", check_txns(ABORTED), "atomicity")
expect("a commit without its offset", check_txns(offset=2), "atomicity")
expect("a batch after its marker", check_txns(first=FIRST + ["2/a.1", ABORT]), "ordering")
expect("an epoch falls", check_txns(epochs={2: 2}), "ordering")
expect(
    "a fenced producer commits", check_txns(ABORTED + [txn_checker.FENCED] + COMMITTED), "ordering"
)
expect("the LSO exceeds the end", check_txns(bounds={(4, 2)}), "ordering")
expect("the LSO passes an open transaction", check_txns(bounds={(3, 3)}), "ordering")
expect("the LSO falls", check_txns(bounds={(0, 4)}), "ordering")
expect("an input is lost", check_txns(inputs=["1", "2", "3"]), "exactly once")
expect("an input is duplicated", check_txns(second=["1/a.2", COMMIT], inputs=["1"]), "exactly once")
expect("an output has no input", check_txns(inputs=["1"]), "exactly once")
expect("a transaction hangs", check_txns(first=FIRST + ["2/a.3"]), "termination")
tap.done()
