# SPDX-License-Identifier: Apache-2.0
"""Feeds the output of workers to the history checker."""

import checker


def mark_healed(workers):
    """Records that the faults have ended. From here on, check() requires `workers` to be live."""
    for worker in workers:
        worker.healed_at = len(worker.lines())


def _lines(worker):
    lines = worker.lines()
    if hasattr(worker, "healed_at"):
        lines.insert(worker.healed_at, checker.HEALED)
    return lines


def check(producers, late, readers=(), **options):
    """Checks the workers' output and returns a description of each violation.

    `late` holds the lines of a consumer that read the whole topic after the fault. `readers` are
    workers that consumed during the test."""
    history = checker.History()
    for worker in producers:
        history.add_producer(_lines(worker), worker.name)
    history.add_consumer("late", late)
    for worker in readers:
        history.add_consumer(worker.name, _lines(worker))

    violations = checker.check(history, complete=["late"], **options)
    violations += [
        f"a consumer could not continue: {line}" for line in late if line.startswith("error")
    ]
    for worker in readers:
        violations += [
            f"{worker.name}: {line}" for line in worker.lines() if line.startswith("error")
        ]
    return violations


def expect_valid(producers, late, readers=(), min_acked=1, **options):
    """Asserts that there are no violations or failed sends, and that enough records were
    acknowledged."""
    violations = check(producers, late, readers, **options)
    assert not violations, violations[:20]

    acked = sum(worker.count("ack") for worker in producers)
    assert acked >= min_acked, f"only {acked} records were acknowledged"
    failed = [line for worker in producers for line in worker.lines() if line.startswith("fail")]
    assert not failed, failed[:5]
