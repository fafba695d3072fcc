# SPDX-License-Identifier: Apache-2.0
"""The queues and the table of results of a backend, and the format of their records."""

from __future__ import annotations

import dataclasses
import functools
import json
from typing import Any

import shmbus


@dataclasses.dataclass
class TaskState:
    """The value of a job, and of an entry in the table of results. Times are in Unix seconds."""

    id: str
    task: str  # the path from which a worker imports it
    queue: str
    args: Any
    kwargs: Any
    enqueued_at: float
    run_after: float | None
    status: str = "READY"  # or "RUNNING", "FAILED" or "SUCCESSFUL"
    started_at: float | None = None
    finished_at: float | None = None
    worker_ids: list[str] = dataclasses.field(default_factory=list)
    errors: list[dict[str, str]] = dataclasses.field(default_factory=list)
    return_value: Any = None

    def encode(self) -> str:
        return json.dumps(vars(self))

    @classmethod
    def decode(cls, value: bytes) -> TaskState:
        """Ignores the fields of later versions. Raises TypeError or ValueError."""
        fields = dict(json.loads(value))
        return cls(**{name: fields[name] for name in fields.keys() & cls.__annotations__})


class Store:
    """The clients of a backend. Any thread may call the methods, which raise shmbus.Error."""

    def __init__(self, prefix: str, result_ttl: float | None, config: dict[str, Any]) -> None:
        self._prefix = prefix
        self._results_topic = f"{prefix}-results"  # no queue can have this name
        self._result_ttl = result_ttl
        self._config = config
        self._producer = shmbus.Producer(config)
        self._declared: set[str] = set()

    def declare(self, queue: str) -> str:
        """Creates what is missing for the tasks of a queue, and returns its topic."""
        topic = f"{self._prefix}.{queue}"
        if queue not in self._declared:
            with shmbus.AdminClient(self._config) as admin:
                admin.ensure_queue(topic)
                if self._result_ttl:
                    admin.ensure_table(self._results_topic, ttl=self._result_ttl)
            self._declared.add(queue)
        return topic

    def open_worker(self, queue: str) -> shmbus.Queue:
        return shmbus.Queue(self.declare(queue), self._config)

    def send(self, state: TaskState) -> None:
        """Sends or schedules a task, and returns when it is on stable storage."""
        try:
            self._send(state)
        except shmbus.NotFoundError:
            # A topic was deleted, or a test has started another broker.
            self._declared.clear()
            self._send(state)

    def _send(self, state: TaskState) -> None:
        topic = self.declare(state.queue)
        self.save_result(state)  # first, or it could replace the result of a fast worker
        if state.run_after is not None and state.run_after > state.enqueued_at:
            self._producer.schedule(topic, state.encode(), at=state.run_after, name=state.id)
        else:
            self._producer.send(topic, state.encode())

    def save_result(self, state: TaskState) -> None:
        """Appends to the table without opening it, since that would load all results."""
        if self._result_ttl:
            self._producer.send(self._results_topic, state.encode(), state.id)

    def load_result(self, task_id: str) -> TaskState | None:
        try:
            self._results.sync()
        except shmbus.NotFoundError:  # no task has been sent yet
            return None

        value = self._results.get(task_id)
        return None if value is None else TaskState.decode(value)

    @functools.cached_property
    def _results(self) -> shmbus.Table:
        return shmbus.Table(self._results_topic, self._config, create=False)


@functools.cache
def store_for(prefix: str, result_ttl: float | None, **config: Any) -> Store:
    """Returns the store of this process. Django makes another backend for each thread."""
    return Store(prefix, result_ttl, config)
