# SPDX-License-Identifier: Apache-2.0
"""The fixture shmbus_broker.

pytest finds this plug-in by itself if pip has installed the package. This line in the top-level
conftest.py works with every kind of installation:

    pytest_plugins = ["shmbus.pytest_plugin"]
"""

import contextlib
from typing import Iterator

import pytest

from .testing import Broker


@pytest.fixture
def shmbus_broker(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A running shmbus.testing.Broker for one test. If the test fails, pytest shows busd's log."""
    with Broker() as broker:
        yield broker
        with contextlib.suppress(RuntimeError):  # the test has closed the broker itself
            request.node.add_report_section("teardown", "busd log", broker.log())
