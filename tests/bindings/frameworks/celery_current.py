# SPDX-License-Identifier: Apache-2.0
"""Repeats celery_workers.py with a current Celery from conda-forge."""

import re

import application
import harness
import pytest

pytest.register_assert_rewrite("celery_workers")
from celery_workers import *  # noqa: E402, F401, F403

pytestmark = [*application.NEEDS_BINDING, application.NEEDS_CONDA]

# Other users may have no access to an interpreter in the build directory.
del test_two_users  # noqa: F821


@pytest.fixture(scope="module")
def python():
    return application.CONDA_PYTHON


def test_durable_control_queues(shop):
    """With control_queue_durable, neither a worker nor a ping leaves a queue behind."""
    variables = {"DURABLE_CONTROL": "1"}
    worker = shop.worker("controlled", name="controlled", variables=variables)
    worker.wait_for_line(r"ready\.")
    assert shop.sender(variables=variables)("inspect('controlled').ping()")
    assert worker.stop() == 0, worker.tail()
    assert "pidbox" not in shop.bus.busctl("topic", "list").stdout


def test_stored_control_queues(shop):
    """A stored control queue keeps its worker, and takes no command away from the other workers."""
    variables = {"DURABLE_CONTROL": "1"}
    send = shop.sender(variables=variables)
    send("store_control_queue('stored@test')")

    names = "stored", "fresh"
    workers = [shop.worker("controlled", name=name, variables=variables) for name in names]
    for name, worker in zip(names, workers):
        worker.wait_for_line(r"ready\.")
        assert send(f"inspect('{name}').ping()")

    queue = re.search(r"\S+\.pidbox", shop.bus.busctl("queue", "list").stdout)[0]
    harness.until(lambda: not shop.bus.json("queue", "jobs", queue), "the commands to be read")
    for worker in workers:
        assert worker.stop() == 0, worker.tail()
