# SPDX-License-Identifier: Apache-2.0
"""Repeats celery_workers.py with a current Celery from conda-forge."""

import application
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
