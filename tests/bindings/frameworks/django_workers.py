# SPDX-License-Identifier: Apache-2.0
"""Runs the backend for Django's tasks and its worker, with Django 6 and with the backport."""

import json
import signal

import application
import harness
import pytest

APIS = "django.tasks", "django_tasks"
MANAGE = "import django_app, django.core.management as m; m.execute_from_command_line()"

pytestmark = [*application.NEEDS_BINDING, application.NEEDS_CONDA]


class Site(application.Application):
    def __init__(self, bus, api):
        super().__init__(bus, application.CONDA_PYTHON, "django_app")
        self.variables = {"TASKS_API": api}
        self.send = self.sender(variables=self.variables)

    def worker(self, *arguments):
        def allow_sigint():  # which is ignored if the tests run in the background
            signal.signal(signal.SIGINT, signal.SIG_DFL)

        arguments = "-c", MANAGE, "shmbus_worker", *arguments
        return self.spawn("worker", *arguments, variables=self.variables, preexec=allow_sigint)


@pytest.fixture(scope="module")
def sites():
    with harness.Bus() as first, harness.Bus() as second:
        first.start()
        second.start()
        started = {api: Site(bus, api) for api, bus in zip(APIS, (first, second))}
        workers = [each.worker() for each in started.values()]
        for worker in workers:
            worker.wait_for_line("running the tasks of default, mail")
        yield started


@pytest.fixture(params=APIS)
def site(sites, request):
    return sites[request.param]


def test_results(site):
    """With {site}, functions and coroutines of all queues run. Results are optional."""
    assert site.send("finished(echo.enqueue('a', times=2)).return_value") == "aa"
    assert site.send("finished(double.enqueue(21)).return_value") == 42
    site.bus.busctl("health")

    with pytest.raises(RuntimeError, match="TaskResultDoesNotExist"):
        site.send("echo.get_result('unknown')")
    with pytest.raises(RuntimeError, match="keeps no results"):
        site.send("hold.get_result('unknown')")
    with pytest.raises(RuntimeError, match="InvalidTask.*priority"):
        site.send("echo.using(priority=1)")


def test_large_result(site):
    """With {site}, a task whose result cannot be saved finishes, and does not run again."""
    assert site.send("finished(echo.enqueue('huge', 10000000)).status") == "FAILED"
    text = site.send("finished(echo.enqueue('large', 1000000)).errors[0].traceback")
    assert "its return value cannot be saved" in text
    harness.until(lambda: not site.bus.json("queue", "jobs", "django.default"), "the acceptance")
    assert site.journal().count("large") == 1


def test_run_after(site):
    """With {site}, busd holds a task until its time."""
    task_id = site.send("echo.using(run_after=after(3600)).enqueue('late').id")
    site.send("finished(echo.using(run_after=after(0.2)).enqueue('soon'))")
    assert site.wait_for_jobs("django.default", "scheduled", 1)[0]["id"].endswith(task_id)
    assert site.send(f"echo.get_result({task_id!r}).status") == "READY"


def test_transactions(site):
    """With {site}, a task is sent only when the transactions of all databases have committed."""
    for database in "default", "second":
        site.send(f"enqueue_in_transaction('rolled back', {database!r}, True)")
        site.send(f"enqueue_in_transaction('committed', {database!r}, False)")

    site.wait_for("committed", times=2)
    sent = site.bus.busctl("consume", "-e", "django.default").stdout
    assert (sent.count("committed"), sent.count("rolled back")) == (2, 0)


def test_large_task(site):
    """With {site}, a task that is too large raises before the commit."""
    with pytest.raises(RuntimeError, match="cannot enqueue django_app.echo.*exceed the limit"):
        site.send("enqueue_together('x' * 2000000, 'oversized')")
    assert "commit of oversized" not in site.journal()


def test_failed_send(site):
    """With {site}, a send that fails after the commit raises, as it does outside atomic()."""
    site.bus.busctl("topic", "alter", "django.default", "-c", "max.message.bytes=100000")
    with pytest.raises(RuntimeError, match="max.message.bytes"):
        site.send("enqueue_together('earlier sibling', 'y' * 200000, 'later sibling')")
    site.wait_for("commit of later sibling", "earlier sibling")
    assert "later sibling" not in site.bus.busctl("consume", "-e", "django.default").stdout
    assert "y" * 200000 not in site.journal()


def test_failing_receiver(site):
    """With {site}, a receiver of task_enqueued that raises after the commit drops no task."""
    site.send("enqueue_with_failing_receiver('announced first', 'announced second')")
    site.wait_for("announced first", "announced second")


def test_database_restart(site):
    """With {site}, a worker replaces a broken connection to the database."""
    for _ in range(3):
        assert site.send("finished(query_and_disconnect.enqueue()).return_value") == 1


def test_failures(site):
    """With {site}, a failed or malformed task is a dead letter, and only a task can be called."""
    error = site.send("finished(fail.enqueue('once')).errors[0].exception_class_path")
    assert error == "builtins.SystemExit"
    error = site.send("finished(fail.enqueue('long', 500000)).errors[0]")
    assert "builtins.SystemExit" in error and "[truncated]" in error

    site.bus.busctl("produce", "django.default", stdin="text\n{}\n[1]\n")
    site.wait_for_jobs("django.default", "dead", 5)

    job = json.loads(site.bus.busctl("consume", "-e", "django.default").stdout.splitlines()[0])
    site.bus.busctl("produce", "django.mail", stdin=json.dumps({**job, "task": "journal.record"}))
    harness.until(lambda: "@task" in str(site.jobs("django.mail", "delayed")), "the failure")


def test_retries_and_signals(site):
    """With {site}, MAX_ATTEMPTS retries, a kill repeats a task, and SIGTERM lets it finish."""
    site.send("hold.enqueue('deleted')")
    site.bus.busctl("queue", "delete", "--yes", "retrying.default")  # the sender creates it again
    site.send("fail.using(backend='retrying').enqueue('twice')")

    worker = site.worker("--backend", "retrying")
    site.wait_for_jobs("retrying.default", "dead", 1)
    assert [line for line in site.journal() if "twice" in line] == ["twice 1", "twice 2"]

    site.send("hold.enqueue('held')")
    site.wait_for("held started")
    worker.kill()

    worker = site.worker("--backend", "retrying", "--concurrency", 2, "default")
    site.wait_for("held started", times=2)
    worker.signal(signal.SIGTERM)
    site.release("held")
    assert worker.wait() == 0 and "held" in site.journal()


def test_ctrl_c(sites):
    """Ctrl-C lets the running task finish for good, and a second one kills the worker."""
    site = sites[APIS[0]]

    def interrupt(name):
        site.send(f"hold.enqueue({name!r})")
        worker = site.worker("--backend", "retrying")
        site.wait_for(f"{name} started")
        worker.signal(signal.SIGINT)
        worker.wait_for_line("stopping when")
        return worker

    worker = interrupt("finished")
    site.release("finished")
    assert worker.wait() == 0 and "Traceback" not in worker.err()

    worker = interrupt("killed")
    worker.signal(signal.SIGINT)
    assert worker.wait() == -signal.SIGINT
    assert site.journal().count("finished started") == 1
