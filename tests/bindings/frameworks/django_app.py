# SPDX-License-Identifier: Apache-2.0
"""The project of django_workers.py: its tasks, and what the test calls in a sender."""

import datetime
import importlib
import os
import sys

import django
import journal
import waiting
from django.conf import settings
from django.db import connection, connections, transaction
from django.utils import timezone

API = os.environ["TASKS_API"]
BACKEND = {"BACKEND": "shmbus.django.TaskBackend"}
DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "database", "CONN_MAX_AGE": None}
RETRYING = {"PREFIX": "retrying", "MAX_ATTEMPTS": 2, "CONFIG": {"max.job.duration.ms": 7200000}}

settings.configure(
    DATABASES={"default": dict(DATABASE), "second": dict(DATABASE)},
    INSTALLED_APPS=["shmbus.django", *([API] if API == "django_tasks" else [])],
    TASKS={
        "default": {**BACKEND, "QUEUES": ["default", "mail"], "OPTIONS": {"RESULTS": True}},
        "retrying": {**BACKEND, "OPTIONS": RETRYING},
    },
)
django.setup()
task = importlib.import_module(API).task
used_connections = []


@task
def echo(name, times=1):
    journal.record(name)
    return name * times


@task(queue_name="mail")
async def double(number):
    return 2 * number


@task(backend="retrying")
def hold(name):
    journal.hold(name)


@task(takes_context=True)
def fail(context, name, times=1):
    journal.record(f"{name} {context.attempt}")
    sys.exit(name * times)


@task
def query_and_disconnect():
    """Leaves a broken connection behind, as a restart of the database does."""
    assert not any(each.connection for each in used_connections), "a connection has leaked"
    used_connections.append(connections["default"])

    with connection.cursor() as cursor:
        (value,) = cursor.execute("SELECT 1").fetchone()
    connection.connection.close()
    return value


def finished(result):
    waiting.wait_until(lambda: result.refresh() or result.is_finished, 50, "the result")
    return result


def after(seconds):
    return timezone.now() + datetime.timedelta(seconds=seconds)


def enqueue_together(*names):
    with transaction.atomic():
        transaction.on_commit(lambda: journal.record(f"commit of {names[-1]}"))
        for name in names:
            echo.enqueue(name)


def enqueue_with_failing_receiver(*names):
    def receive(**_):
        raise ConnectionError("no metrics")

    signal = importlib.import_module(f"{API}.signals").task_enqueued
    signal.connect(receive)
    try:
        enqueue_together(*names)
    finally:
        signal.disconnect(receive)


def enqueue_in_transaction(name, database, rolls_back):
    with transaction.atomic(database):
        with transaction.atomic():
            echo.enqueue(name)
        transaction.set_rollback(rolls_back, database)
