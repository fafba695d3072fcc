# SPDX-License-Identifier: Apache-2.0
"""Stores the queues and bindings of one application, and routes its messages.

A *durable* queue is a queue of shmbus, and its bindings are in a table that all senders read.

A *transient* queue ends with its consumer, as those for remote control and events do. busd does not
know it, so a killed process leaves nothing behind. All transient messages go to one memory topic,
from which each consumer selects its own.
"""

from __future__ import annotations

import collections
import dataclasses
import datetime
import functools
import json
import re
import time
import urllib.parse
from typing import Any, NamedTuple

import shmbus

# A queue reserves twice this size on the disk, and a producer buffers at most twice as much.
QUEUE_CONFIG = {"max.message.bytes": 16 << 20}
TRANSIENT_BYTES = "16m"
PURGE_BATCH = 500
POLL_TIMEOUT = 0.2  # seconds; a poll without a timeout does not wait for the response of busd


class Binding(NamedTuple):
    """A rule that routes messages from an exchange to a queue."""

    exchange: str
    pattern: str  # a regular expression for the routing key, whatever the type of the exchange
    queue: str

    def matches(self, exchange: str, routing_key: str) -> bool:
        return exchange == self.exchange and bool(re.fullmatch(self.pattern, routing_key))


@dataclasses.dataclass
class TransientQueue:
    """What a process knows of a transient queue. It may declare and read it on two connections."""

    name: str
    offset: int  # of the next record to check in the transient topic
    bindings: frozenset[Binding] = frozenset()
    requeued: collections.deque[bytes] = dataclasses.field(default_factory=collections.deque)

    def receives(self, key: bytes | None) -> bool:
        """Returns whether a record of the transient topic with this key is for the queue."""
        exchange, _, routing_key = (key or b"").decode(errors="replace").partition("\n")
        if not exchange:
            return routing_key == self.name
        return any(binding.matches(exchange, routing_key) for binding in self.bindings)


def _parse_url(url: str) -> tuple[str, dict[str, str]]:
    """Returns the prefix of the topics, and the settings of libbus. Raises ValueError."""
    parts = urllib.parse.urlsplit(url if "://" in url else f"//{url}")
    name = parts.path.strip("/")
    if parts.netloc not in ("", "localhost") or not re.fullmatch(r"[A-Za-z0-9._-]*", name):
        raise ValueError(
            "invalid broker URL: shmbus connects to the busd of this host, so write "
            "shmbus:// or shmbus:///PREFIX?socket.path=PATH"
        )
    return f"{name}." if name else "", dict(urllib.parse.parse_qsl(parts.query))


def _due_time(headers: dict[str, Any]) -> datetime.datetime | None:
    """Returns the `eta` of a task if that is in the future. The worker reports an invalid one."""
    try:
        due = datetime.datetime.fromisoformat(headers["eta"])
    except (KeyError, TypeError, ValueError):
        return None

    if due.tzinfo is None:  # Celery's worker also takes it as UTC
        due = due.replace(tzinfo=datetime.timezone.utc)
    return due if due.timestamp() > time.time() else None


def _job_name(headers: dict[str, Any]) -> str | None:
    """Returns the id of a task, unless the application has chosen one that cannot name a job."""
    task_id = str(headers.get("id") or "")
    return task_id if re.fullmatch(r"[ -~]{1,200}", task_id) else None


class Bus:
    """The clients for one URL, which all threads of a process share. They reopen after a fork.

    The methods take kombu's names of queues. They wait for busd, and raise shmbus.Error.
    """

    def __init__(self, url: str) -> None:
        self._prefix, self.config = _parse_url(url)
        self._bindings_topic = self.topic_of("kombu.bindings")
        self.transient_topic = self.topic_of("kombu.transient")
        self.transient_queues: dict[str, TransientQueue] = {}

        self._admin = shmbus.AdminClient(self.config)
        self._producer = shmbus.Producer(self.config)
        self._admin.ensure_table(self._bindings_topic)
        self._bindings = shmbus.Table(self._bindings_topic, self.config)

    def topic_of(self, queue: str) -> str:
        """Escapes the characters that no topic may have, and the suffixes that shmbus uses."""
        reserved = r"[^A-Za-z0-9._-]|\.(?=(dead|later)$)"
        return re.sub(reserved, lambda found: "_" + found[0].encode().hex(), self._prefix + queue)

    # ---- declaring ------------------------------------------------------------------------------

    def declare_transient_topic(self) -> None:
        # A memory topic has one replica by default. Each worker sends its heartbeats there, and
        # would block while that host is down. So it gets as many replicas as the table.
        replicas = len(self._admin.describe_topic(self._bindings_topic).partitions[0].replicas)
        topic = self.transient_topic
        self._admin.create_topic(topic, 1, replicas, memory_bytes=TRANSIENT_BYTES, exist_ok=True)

    def declare_transient(self, queue: str) -> None:
        if queue not in self.transient_queues:
            _, end = self._admin.watermarks(self.transient_topic, 0)
            self.transient_queues.setdefault(queue, TransientQueue(queue, end))

    def declare_durable(self, queue: str) -> None:
        self._admin.ensure_queue(self.topic_of(queue), config=QUEUE_CONFIG)

    def has_durable(self, queue: str) -> bool:
        try:
            self._admin.describe_topic(self.topic_of(queue))
        except shmbus.NotFoundError:
            return False
        return True

    def bind(self, binding: Binding) -> None:
        if transient := self.transient_queues.get(binding.queue):
            transient.bindings |= {binding}
        else:
            self._bindings.setdefault(json.dumps(binding), b"bound")

    def unbind(self, binding: Binding) -> None:
        if transient := self.transient_queues.get(binding.queue):
            transient.bindings -= {binding}
        else:
            self._bindings.delete(json.dumps(binding))

    def durable_bindings(self) -> list[Binding]:
        return [Binding(*json.loads(key)) for key in self._bindings]

    # ---- sending --------------------------------------------------------------------------------

    def route(self, exchange: str, routing_key: str, *, sync: bool = False) -> set[str]:
        """Returns the durable queues for a message. With `sync`, even the newest bindings count."""
        if sync:
            self._bindings.sync()
        bindings = self.durable_bindings()
        return {each.queue for each in bindings if each.matches(exchange, routing_key)}

    def send_durable(self, queue: str, value: str, headers: dict[str, Any]) -> None:
        """Sends or schedules a message, and returns when it is on stable storage."""
        topic = self.topic_of(queue)
        if due := _due_time(headers):
            self._producer.schedule(topic, value, at=due, name=_job_name(headers))
        else:
            self._producer.send(topic, value)

    def send_transient(self, exchange: str, routing_key: str, value: str) -> None:
        self._producer.send(self.transient_topic, value, f"{exchange}\n{routing_key}", 0)

    # ---- counting and purging -------------------------------------------------------------------

    def count_waiting(self, queue: str) -> int:
        """Returns how many messages of a durable queue a worker could take now."""
        return sum(
            max(each.lag - each.acquired - each.delayed - each.unwritten_letters, 0)
            for each in self._admin.group_offsets(self.topic_of(queue))
        )

    def purge(self, queue: str) -> int:
        """Discards the messages of a durable queue that no worker holds. Returns their number."""
        if not self.has_durable(queue):
            return 0

        # Scheduled and delayed jobs turn into waiting ones, so those come last.
        topic = self.topic_of(queue)
        count = self._purge_scheduled(topic) + self._cancel_jobs(topic, "delayed")
        return count + self._purge_waiting(queue)

    def _purge_scheduled(self, topic: str) -> int:
        count = sum(max(each.scheduled, 0) for each in self._admin.group_offsets(topic))
        try:
            self._admin.delete_topic(f"{topic}.later")
        except shmbus.NotFoundError:
            return 0
        except shmbus.AuthorizationError:  # only an administrator may take the fast way
            return self._cancel_jobs(topic, "scheduled")
        return count

    def _cancel_jobs(self, topic: str, state: str) -> int:
        count = 0
        while True:
            jobs = self._admin.list_jobs(topic, state, limit=PURGE_BATCH)
            for job in jobs:
                try:
                    self._admin.cancel_job(topic, job.id)
                    count += 1
                except shmbus.Error as error:  # a worker may have taken the job meanwhile
                    if error.code != shmbus.ErrorCode.INVALID_RECORD_STATE:
                        raise
            if len(jobs) < PURGE_BATCH:
                return count

    def _purge_waiting(self, queue: str) -> int:
        """Takes and accepts the jobs, because a reset of the queue needs all workers to stop."""
        count, limit = 0, self.count_waiting(queue)
        with shmbus.Queue(self.topic_of(queue), self.config) as worker:
            while count < limit:
                jobs = worker.consume(min(limit - count, PURGE_BATCH), POLL_TIMEOUT)
                if not jobs and not self.count_waiting(queue):
                    break
                for job in jobs:
                    job.accept()
                count += len(jobs)
        return count


@functools.cache
def bus_for(url: str) -> Bus:
    """Returns the clients of this process for a URL, and opens them at the first call."""
    return Bus(url)
