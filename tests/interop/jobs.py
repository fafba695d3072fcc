# SPDX-License-Identifier: Apache-2.0
"""Starts third-party Kafka clients on the jobs that clients/JOBS.md describes."""

import functools
import json
import os
import subprocess

import harness
import pytest

CLIENTS = harness.SOURCE / "tests/interop/clients"
MODULES = harness.BUILD / "tests/interop/clients/node_modules"
CONDA = harness.BUILD / "tests/interop/conda/envs/librdkafka"
PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
PROGRAMS = {
    "confluent": [PYTHON, CLIENTS / "confluent.py"],
    "current-librdkafka": [CONDA / "bin/python3", CLIENTS / "confluent.py"],
    "kafka-python": [PYTHON, CLIENTS / "kafka_python.py"],
    "kafkajs": ["node", CLIENTS / "kafkajs.js"],
    "node-rdkafka": ["node", CLIENTS / "rdkafka.js"],
    "platformatic": ["node", CLIENTS / "platformatic.js"],
}


@functools.cache
def is_installed(client):
    """Returns true if the client's interpreter exists and finds its libraries."""
    interpreter = PROGRAMS[client][0]
    probe = {
        "confluent": "import confluent_kafka",
        "current-librdkafka": "import confluent_kafka",
        "kafka-python": "import kafka, lz4, snappy, zstandard",
        "kafkajs": "require('kafkajs'); require('lz4js')",
        "node-rdkafka": "require('node-rdkafka')",
        "platformatic": "require('@platformatic/kafka'); require('zlib').zstdCompressSync('')",
    }[client]
    command = [interpreter, "-e" if interpreter == "node" else "-c", probe]
    env = {**os.environ, "NODE_PATH": str(MODULES)}
    try:
        return subprocess.run(command, env=env, capture_output=True).returncode == 0
    except FileNotFoundError:
        return False


def require(client):
    """Skips the running case if the client is not installed."""
    if not is_installed(client):
        hint = {
            "current-librdkafka": "install micromamba and run",
            "platformatic": "install Node.js 26 and run",
        }.get(client, "run")
        pytest.skip(f"{client} is not installed; {hint} ./quickstart check all to install it")


def start(bus, client, op, **work):
    """Starts a client on a job. It is killed with `bus`, at the latest."""
    require(client)
    path = bus.directory / f"job-{bus.names}-{op}.json"
    path.write_text(json.dumps({"op": op, **work}))
    env = {**bus.environment(), "NODE_PATH": str(MODULES), "NODE_NO_WARNINGS": "1"}
    return bus.spawn([*PROGRAMS[client], path], client, env=env)
