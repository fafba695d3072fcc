# SPDX-License-Identifier: Apache-2.0
"""Runs the programs of docs/frameworks.md under the real servers, with the guide's commands."""

import concurrent.futures
import contextlib
import http.client
import os
import re
import shutil
import signal
import socket
import subprocess

import harness
import pytest
import toolchain

PYTHON = "/usr/bin/python3"  # the interpreter that Debian's packages are installed for
GUIDE = (harness.SOURCE / "docs/frameworks.md").read_text()
COMMANDS = re.findall(r"(?m)^    ((?:gunicorn|uwsgi) .*)", GUIDE)
MODULES = "django", "fastapi", "flask", "gunicorn", "uvicorn"
REQUESTS = 16

# What a Django project has besides the view of the guide.
PROJECT = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path

import views

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}
settings.configure(
    ALLOWED_HOSTS=["*"], DATABASES={"default": database}, ROOT_URLCONF=__name__, SECRET_KEY="test"
)
urlpatterns = [path("signup", views.sign_up)]
application = get_wsgi_application()
"""

# Runs the guide's management command. SIGUSR1 breaks all connections, like a database's restart.
MANAGE = """
import django, signal, sys
from django.conf import settings
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.db.backends.signals import connection_created

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[1]}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "accounts"],
)
django.setup()
call_command("migrate", verbosity=0)
get_user_model().objects.create(email="anna@example.org")

def restart_database(*_):
    for each in opened:
        each.close()
    print("restarted", flush=True)

opened = []
connection_created.connect(lambda connection, **_: opened.append(connection.connection), weak=False)
signal.signal(signal.SIGUSR1, restart_database)
call_command("mail_worker")
"""


def has_module(name):
    code = f"import importlib.util, sys; sys.exit(not importlib.util.find_spec({name!r}))"
    return os.path.exists(PYTHON) and subprocess.run([PYTHON, "-c", code]).returncode == 0


pytestmark = [
    toolchain.UNSANITIZED,
    toolchain.NEEDS_PYTHON,
    *(pytest.mark.needs(f"python3-{name}", found=has_module(name)) for name in MODULES),
    pytest.mark.needs("uwsgi-plugin-python3", found=shutil.which("uwsgi_python3")),
]


def write_programs(directory):
    for name, code in re.findall(r"```python\n# (\S+)\n(.*?)```", GUIDE, re.S):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(code)
    (directory / "mysite").mkdir()
    (directory / "mysite/wsgi.py").write_text(PROJECT)


@pytest.fixture(scope="module")
def tools():
    assert len(COMMANDS) == 5, COMMANDS
    with toolchain.started() as started:
        write_programs(started.directory)
        yield started


def connect(path):
    with contextlib.ExitStack() as on_failure:
        connection = on_failure.enter_context(socket.socket(socket.AF_UNIX))
        connection.connect(str(path))
        connection.settimeout(harness.TIMEOUT_S)
        on_failure.pop_all()
    return connection


def is_listening(path):
    with contextlib.suppress(OSError), connect(path):
        return True
    return False


def sign_up(path, address):
    with contextlib.closing(http.client.HTTPConnection("localhost")) as client:
        client.sock = connect(path)
        client.request("POST", "/signup", address)
        return client.getresponse().status


@pytest.mark.parametrize("line", COMMANDS, ids=lambda line: f"{line.split()[0]}-{line.split()[-1]}")
def test_serve(tools, line):
    """Each sign-up reaches the worker under `{line}`.

    Sends concurrent requests, so that several threads make the first use of the producer."""
    number = COMMANDS.index(line)
    path = tools.bus.directory / f"web{number}.sock"
    env = {**tools.env, "PYTHONPATH": f"{tools.directory}:{tools.env['PYTHONPATH']}"}
    if line.startswith("gunicorn"):
        command = [PYTHON, "-m", *line.replace("127.0.0.1:8000", f"unix:{path}").split()]
    else:
        command = line.replace("127.0.0.1:8000", str(path)).split()

    server = tools.bus.spawn(command, "web", env=env)
    worker = tools.bus.spawn([PYTHON, "-m", "worker"], "worker", env=env)
    try:
        server.until(lambda _: is_listening(path), "the socket of the web server")
        addresses = [f"user{n}@site{number}" for n in range(REQUESTS)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            statuses = set(pool.map(lambda address: sign_up(path, address), addresses))
        assert statuses == {202}, server.tail()

        for address in addresses:
            worker.wait_for_line(re.escape(address))
        stored = tools.bus.busctl("consume", "-e", "mail").stdout.split()
        assert sorted(each for each in stored if each in addresses) == sorted(addresses), stored
    finally:
        server.signal(signal.SIGINT)
        worker.signal(signal.SIGTERM)
        server.wait()
    assert worker.wait() == 0, worker.tail()


def test_django_worker(tools):
    """The worker with Django's models outlasts a restart of the database."""

    def is_idle():
        rows = bus.json("queue", "describe", "mail")
        return all(row["waiting"] == row["running"] == 0 for row in rows)

    def run_jobs(total):
        bus.busctl("produce", "mail", stdin="anna@example.org\n" * REQUESTS)
        worker.until(lambda _: worker.err() or worker.out().count("anna@") == total, "the jobs")
        assert not worker.err(), worker.tail()
        harness.until(is_idle, "the end of the handlers")

    bus = tools.bus
    bus.busctl("queue", "create", "mail")
    env = {**tools.env, "PYTHONPATH": f"{tools.directory}:{tools.env['PYTHONPATH']}"}
    worker = bus.spawn([PYTHON, "-c", MANAGE, bus.directory / "users.db"], "worker", env=env)
    run_jobs(REQUESTS)

    worker.signal(signal.SIGUSR1)
    worker.wait_for_line("restarted")
    run_jobs(2 * REQUESTS)
    assert worker.stop() == 0, worker.tail()
