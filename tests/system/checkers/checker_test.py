# SPDX-License-Identifier: Apache-2.0
"""The checker detects each kind of violation, and reports none for a valid history."""

import checker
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
HEALED = [checker.HEALED]


def check(sends=GOOD_SENDS, reads=GOOD_READS, more_reads=None, **options):
    history = checker.History()
    history.add_producer(sends)
    history.add_consumer("c", reads)
    if more_reads is not None:
        history.add_consumer("d", more_reads)
    return checker.check(history, complete=["c"], **options)


def expect_only(word, violations):
    assert len(violations) == 1 and word in violations[0], violations


def test_valid_history():
    """A valid history has no violation."""
    assert check() == []


def test_failed_send():
    """A failed send may be in the log."""
    assert check(reads=GOOD_READS + ["read 0 2 1 2"]) == []


def test_record_lost():
    """The checker reports that a record is lost."""
    expect_only("lost", check(reads=["read 0 0 1 0"]))


def test_record_was_never_sent():
    """The checker reports that a record was never sent."""
    expect_only("unseen", check(reads=GOOD_READS + ["read 0 2 9 9"]))


def test_record_duplicated():
    """The checker reports that a record is duplicated."""
    expect_only("duplicate", check(reads=GOOD_READS + ["read 0 2 1 1"]))


def test_allowed_duplicates():
    """Duplicates can be allowed."""
    assert check(reads=GOOD_READS + ["read 0 2 1 1"], duplicates_allowed=True) == []


def test_record_torn():
    """The checker reports that a record is torn."""
    expect_only("torn", check(reads=GOOD_READS + ["torn 0 2"]))


def test_offset_has_two_values():
    """The checker reports that an offset has two values."""
    expect_only("two values", check(more_reads=["read 0 0 1 2"]))


def test_value_not_at_acknowledged_offset():
    """The checker reports that a value is not at its acknowledged offset."""
    expect_only("is there", check(sends=GOOD_SENDS[:3] + ["ack 1 1 0 0"]))


def test_consumer_skips_offset():
    """The checker reports that a consumer skips an offset."""
    expect_only("skipped", check(reads=["read 0 0 1 0", "read 0 2 1 1"]))


def test_consumer_goes_back():
    """The checker reports that a consumer goes back."""
    expect_only("went back", check(reads=GOOD_READS, more_reads=["read 0 1 1 1", "read 0 1 1 1"]))


def test_records_reordered():
    """The checker reports that records are reordered."""
    expect_only(
        "reordered", check(sends=["send 1 0", "send 1 1"], reads=["read 0 0 1 1", "read 0 1 1 0"])
    )


def test_live_clients():
    """Clients that continue after the faults are live."""
    assert (
        check(sends=GOOD_SENDS[:2] + HEALED + GOOD_SENDS[2:4], more_reads=HEALED + GOOD_READS) == []
    )


def test_killed_clients():
    """Killed clients need not be live."""
    assert check(sends=GOOD_SENDS[:5], more_reads=GOOD_READS[:1]) == []


def test_producer_sends_nothing_after_faults():
    """The checker reports that a producer sends nothing after the faults."""
    expect_only("stuck", check(sends=GOOD_SENDS + HEALED))


def test_producer_only_completes_earlier_send():
    """The checker reports that a producer only completes an earlier send."""
    expect_only("stuck", check(sends=GOOD_SENDS[:3] + HEALED + GOOD_SENDS[3:4]))


def test_send_after_faults_never_completes():
    """The checker reports that a send after the faults never completes."""
    expect_only("stuck", check(sends=HEALED + GOOD_SENDS[:5]))


def test_send_after_faults_fails():
    """The checker reports that a send after the faults fails."""
    expect_only("stuck", check(sends=HEALED + GOOD_SENDS))


def test_consumer_stops_short_of_end():
    """The checker reports that a consumer stops short of the end."""
    expect_only("stuck", check(more_reads=HEALED + GOOD_READS[:1]))


def test_consumer_reads_nothing():
    """The checker reports that a consumer reads nothing."""
    expect_only("stuck", check(more_reads=HEALED))


def test_consumer_stuck_in_one_of_two_partitions():
    """The checker reports that a consumer is stuck in one of two partitions."""
    expect_only("stuck", check(reads=GOOD_READS + ["read 1 0 1 2"], more_reads=HEALED + GOOD_READS))


def check_copy(*sequence, **options):
    history = checker.History()
    history.add_producer(["send 1 0", "ack 1 0 0 0", "send 1 1", "ack 1 1 0 1"])
    history.add_consumer("copy", [f"read 0 {2 * i} 1 {seq}" for i, seq in enumerate(sequence)])
    return checker.check_copy(history, "copy", **options)


def test_repeating_copy():
    """A copy may repeat its values."""
    assert check_copy(0, 1, 0, 1, duplicates_allowed=True) == []


def test_exact_copy_repeats_value():
    """The checker reports that an exact copy repeats a value."""
    expect_only("duplicate", check_copy(0, 1, 1))


def test_copy_lacks_value():
    """The checker reports that a copy lacks a value."""
    expect_only("lost", check_copy(0))


def test_value_passes_another_in_copy():
    """The checker reports that a value passes another in a copy."""
    expect_only("reordered", check_copy(1, 0, 1, duplicates_allowed=True))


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


def test_valid_transactions():
    """Valid transactions have no violation."""
    assert check_txns() == []


def test_unanswered_commit():
    """A commit without a response may go either way."""
    assert check_txns(events("a.1", "committing") + events("a.2", "committing")) == []


def test_aborted_read():
    """The checker reports an aborted read."""
    expect_only("isolation", check_txns(reads=[(0, "1/a.1"), (2, "1/a.2")]))


def test_reader_misses_record():
    """The checker reports that a reader misses a record."""
    expect_only("isolation", check_txns(reads=[]))


def test_reader_repeats_record():
    """The checker reports that a reader repeats a record."""
    expect_only("isolation", check_txns(reads=[(2, "1/a.2")] * 2))


def test_torn_transaction():
    """The checker reports a torn transaction."""
    expect_only("atomicity", check_txns(second=["2/a.2", ABORT], inputs=["1"]))


def test_lost_commit():
    """The checker reports a lost commit."""
    expect_only("atomicity", check_txns(events("a.1", "committing", "committed") + COMMITTED))


def test_visible_abort():
    """The checker reports a visible abort."""
    expect_only("atomicity", check_txns(events("a.2", "committing", "aborted")))


def test_commit_without_request():
    """The checker reports a commit without a request."""
    expect_only("atomicity", check_txns(ABORTED))


def test_commit_without_offset():
    """The checker reports a commit without its offset."""
    expect_only("atomicity", check_txns(offset=2))


def test_batch_after_marker():
    """The checker reports a batch after its marker."""
    expect_only("ordering", check_txns(first=FIRST + ["2/a.1", ABORT]))


def test_epoch_falls():
    """The checker reports that an epoch falls."""
    expect_only("ordering", check_txns(epochs={2: 2}))


def test_fenced_producer_commits():
    """The checker reports that a fenced producer commits."""
    expect_only("ordering", check_txns(ABORTED + [txn_checker.FENCED] + COMMITTED))


def test_lso_exceeds_end():
    """The checker reports that the LSO exceeds the end."""
    expect_only("ordering", check_txns(bounds={(4, 2)}))


def test_lso_passes_open_transaction():
    """The checker reports that the LSO passes an open transaction."""
    expect_only("ordering", check_txns(bounds={(3, 3)}))


def test_lso_falls():
    """The checker reports that the LSO falls."""
    expect_only("ordering", check_txns(bounds={(0, 4)}))


def test_input_lost():
    """The checker reports that an input is lost."""
    expect_only("exactly once", check_txns(inputs=["1", "2", "3"]))


def test_input_duplicated():
    """The checker reports that an input is duplicated."""
    expect_only("exactly once", check_txns(second=["1/a.2", COMMIT], inputs=["1"]))


def test_output_has_no_input():
    """The checker reports that an output has no input."""
    expect_only("exactly once", check_txns(inputs=["1"]))


def test_transaction_hangs():
    """The checker reports that a transaction hangs."""
    expect_only("termination", check_txns(first=FIRST + ["2/a.3"]))
