# SPDX-License-Identifier: Apache-2.0
"""The fixtures of the shop's tests. Each test has its own bus and its own databases."""

import concurrent.futures

import pytest
import shmbus
from fastapi.testclient import TestClient

from shop import STOCK, stock, web

pytest_plugins = ["shmbus.pytest_plugin"]


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def client(shmbus_broker):
    with TestClient(web.app) as client:
        yield client


@pytest.fixture
def stock_service(shmbus_broker):
    with shmbus.Server(STOCK) as server, concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(server.run, stock.reserve)
        yield
        server.stop()
        running.result()
