# SPDX-License-Identifier: Apache-2.0
"""Tests that queue_checker.py finds each violation in a history that was altered to have it."""

import pytest
from queue_checker import Checker, Fault, Letter, Limits, Record

LIMITS = Limits(deliveries=3, unfinished=2, lock_s=100, backoff_s=1)
LOG = [Record(job, 0, offset, 0) for offset, job in enumerate(("a0", "o1", "r2", "a3"))]
LETTERS = [Letter("r2", 0, 2, 1)]
GOOD = (
    "submit 1 a0 o1 r2;committed 1 a0 o1 r2;take 2 a0 0 0 1;take 2 o1 0 1 1;confirmed 3;"
    "take 5 o1 0 1 2;take 5 r2 0 2 1;confirmed 6;submit 20 a3;take 21 a3 0 3 1;failed 22;"
    "request 1 1 x;request 1 2 y;reply 2 2 y;unanswered 3 1"
)


def find_problems(old="", new="", more="", **changes):
    histories = {"first": GOOD.replace(old, new).split(";"), "other": filter(None, more.split(";"))}
    facts = {"log": LOG, "letters": LETTERS, "faults": [], "limits": LIMITS, **changes}
    return Checker(histories, **facts).problems


def violation(problem, old="", new="", name=None, **changes):
    return pytest.param(problem, {"old": old, "new": new, **changes}, id=name or problem)


def test_correct_history():
    """A correct history passes."""
    assert not find_problems()


def test_new_load():
    """A new load repeats counts."""
    assert not find_problems(more="take 2 a0 0 0 1", faults=[Fault(1, 2, True)])


@pytest.mark.parametrize(
    "problem, changes",
    [
        violation("completeness: lost from the log", log=LOG[1:]),
        violation("completeness: skipped", "take 2 a0 0 0 1;"),
        violation(
            "completeness: skipped",
            letters=[],
            name="completeness: a rejected job without a letter",
        ),
        violation("completeness: dead without a cause", letters=[*LETTERS, Letter("a3", 0, 3, 1)]),
        violation("finality: finished twice", more="take 30 a0 0 0 1;confirmed 31"),
        violation("finality: accepted and dead", letters=[*LETTERS, Letter("a0", 0, 0, 3)]),
        violation("finality: delivered after its end", more="take 9 a0 0 0 2"),
        violation("exclusivity: beyond the delivery limit", more="take 30 a3 0 3 4"),
        violation("exclusivity: a repeated count", more="take 2 a0 0 0 1"),
        violation("exclusivity: delivered while held or delayed", "take 5 o1", "take 3.5 o1"),
        violation("exclusivity: a skipped count", "o1 0 1 2", "o1 0 1 3"),
        violation("integrity: wrong bytes", "a0 0 0 1", "a0 0 1 1"),
        violation(
            "integrity: wrong bytes",
            more="take 2 a9 0 0 1",
            name="integrity: a job never submitted",
        ),
        violation("flow control: too many unfinished", "take 5 r2", "take 2 r2"),
        violation("reply matching: a second result", "unanswered 3 1", "reply 3 2 y"),
        violation("reply matching: the reply to another request", "reply 2 2 y", "reply 2 2 x"),
    ],
)
def test_violation(problem, changes):
    """The checker finds a violation."""
    found = find_problems(**changes)
    assert any(text.startswith(problem) for text in found), found
