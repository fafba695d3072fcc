# SPDX-License-Identifier: Apache-2.0
"""The command `manage.py shmbus_worker`."""

from __future__ import annotations

import argparse
import asyncio
import signal
import sys
from typing import Any

from django.core.management.base import BaseCommand, CommandError

import shmbus
from shmbus.django import TaskBackend
from shmbus.django._api import task_backends


async def _serve(backend: TaskBackend, workers: list[shmbus.Queue], concurrency: int) -> None:
    """Runs tasks until SIGTERM or SIGINT, or until one of the workers fails."""

    def stop() -> None:
        for worker in workers:
            worker.stop()

    def on_sigterm() -> None:
        print("stopping when the running tasks have finished", file=sys.stderr)
        stop()

    def on_sigint() -> None:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        print("stopping when the running tasks have finished; Ctrl-C kills them", file=sys.stderr)
        stop()

    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, on_sigterm)
    if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:  # as in a background job of a script
        loop.add_signal_handler(signal.SIGINT, on_sigint)

    runs = [asyncio.create_task(each.run_async(backend.run_job, concurrency)) for each in workers]

    # After a failure, the tasks of the other queues may still finish.
    await asyncio.wait(runs, return_when=asyncio.FIRST_COMPLETED)
    stop()
    await asyncio.wait(runs)
    for run in runs:
        run.result()


class Command(BaseCommand):
    help = "Runs the tasks of a shmbus backend. SIGTERM or Ctrl-C lets the running ones finish."

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        parser.add_argument("queues", nargs="*", help="default: all QUEUES of the backend")
        parser.add_argument("--backend", default="default", help="its name in the setting TASKS")
        parser.add_argument(
            "--concurrency", type=int, default=1, help="the threads for each queue; default: 1"
        )

    def handle(self, *_: Any, **options: Any) -> None:
        alias = options["backend"]
        backend = task_backends[alias]
        if not isinstance(backend, TaskBackend):
            raise CommandError(f"the BACKEND of TASKS[{alias!r}] is not shmbus.django.TaskBackend")

        queues = options["queues"] or sorted(backend.queues) or ["default"]
        for queue in queues:
            if backend.queues and queue not in backend.queues:
                raise CommandError(f"the queue {queue} is not in the QUEUES of TASKS[{alias!r}]")

        try:
            workers = [backend.open_worker(queue) for queue in queues]
            self.stdout.write(f"running the tasks of {', '.join(queues)}")
            asyncio.run(_serve(backend, workers, options["concurrency"]))
        except shmbus.Error as error:
            raise CommandError(str(error)) from error
