# SPDX-License-Identifier: Apache-2.0
"""Feeds the output of workers to the history checker."""

import checker


def judge(producers, late, readers=(), **options):
    """Checks the workers' output and returns a description of each violation.

    `late` holds the lines of a consumer that read the whole topic after the fault. `readers` are
    workers that consumed during the test."""
    history = checker.History()
    for worker in producers:
        history.add_producer(worker.lines())
    history.add_consumer("late", late)
    for worker in readers:
        history.add_consumer(worker.name, worker.lines())
    wrong = checker.judge(history, complete=["late"], **options)
    wrong += [f"a consumer could not continue: {line}" for line in late if line.startswith("error")]
    for worker in readers:
        wrong += [f"{worker.name}: {line}" for line in worker.lines() if line.startswith("error")]
    return wrong


def expect_good(producers, late, readers=(), least=1, **options):
    """Asserts that there are no violations or failed sends, and that enough records were
    acknowledged."""
    wrong = judge(producers, late, readers, **options)
    assert not wrong, wrong[:20]
    acked = sum(worker.count("ack") for worker in producers)
    assert acked >= least, f"only {acked} records were acknowledged"
    failed = [line for worker in producers for line in worker.lines() if line.startswith("fail")]
    assert not failed, failed[:5]
