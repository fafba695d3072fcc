# SPDX-License-Identifier: Apache-2.0
"""Job queues; see the section "Queues" of libbus(3)."""

from __future__ import annotations

import math
from typing import Any, AsyncIterator, Iterable, Iterator, Mapping

from . import _native
from ._client import keeping_exception, logger
from ._consumer import Consumer
from ._native import Error, Message

ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4  # enum bus_ack_type
DELAY_MS_MAX = 2**31 - 1


class Job:
    """A message that is locked for this worker until it is accepted, retried or rejected.

    A `with` statement accepts it, or retries it after an exception, unless the body has decided.
    If the lock has ended by then, that is logged; the methods raise INVALID_RECORD_STATE instead.
    Any thread may call them, and they do not wait for busd.
    """

    __slots__ = ("_consumer", "_is_running", "message")

    def __init__(self, consumer: _native.Consumer, message: Message) -> None:
        self._consumer = consumer
        self._is_running = True
        self.message = message

    def __repr__(self) -> str:
        message = self.message
        return f"<shmbus.Job {message.topic()}-{message.partition()} at offset {message.offset()}>"

    def __enter__(self) -> Job:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if self._is_running:
                self._finish(RELEASE if kind else ACCEPT)
        except Error as error:
            logger.warning("%r may be delivered again: %s", self, error)

    @property
    def deliveries(self) -> int:
        """How often the group has got this job, starting at 1."""
        return self.message._deliveries()

    @property
    def locked(self) -> bool:
        """Whether this worker still has the job. If not, a long handler should stop."""
        return self._consumer.is_locked(self.message)

    def value(self) -> bytes | Any:
        """Returns the value of the message."""
        return self.message.value()

    def key(self) -> bytes | Any:
        """Returns the key of the message."""
        return self.message.key()

    def headers(self) -> list[tuple[str, bytes | None]] | None:
        """Returns the headers of the message."""
        return self.message.headers()

    def accept(self) -> None:
        """Finishes the job."""
        self._finish(ACCEPT)

    def retry(self, delay: float = 0) -> None:
        """Has the job delivered again after `delay` seconds or, with 0, after the group's backoff.

        At the group's delivery limit, this rejects the job.
        """
        if not 0 <= delay * 1000 <= DELAY_MS_MAX:
            raise ValueError(f"delay must be between 0 and {DELAY_MS_MAX // 1000} seconds")
        self._finish(RELEASE, math.ceil(delay * 1000))

    def reject(self) -> None:
        """Sends the job to the group's dead-letter topic."""
        self._finish(REJECT)

    def renew(self) -> None:
        """Restarts max.job.duration.ms (30 minutes), for which the lock is renewed."""
        self._consumer.ack(self.message, RENEW, 0)

    def _finish(self, kind: int, delay_ms: int = 0) -> None:
        self._is_running = False
        self._consumer.ack(self.message, kind, delay_ms)


class Queue:
    """A worker of a share group, which takes jobs from one topic or from several.

    Any number of workers share the jobs. Each is delivered at least once, in no particular order,
    and again if its worker ends, or does not answer within max.job.duration.ms. `group` defaults
    to `group.id`, or else to the name of the first topic. `config` and `zero_copy` are as for a
    Consumer, except that `enable.auto.commit` defaults to false, so that several jobs can run.

    Iterating over the queue, with `for` or `async for`, yields jobs until it is closed.
    """

    def __init__(
        self,
        topics: str | Iterable[str],
        config: Mapping[str, Any] | None = None,
        *,
        group: str | None = None,
        zero_copy: bool = False,
    ) -> None:
        names = (topics,) if isinstance(topics, str) else tuple(topics)
        if not names:
            raise ValueError("a queue needs a topic")
        settings = {"group.id": names[0], "enable.auto.commit": False, **(config or {})}
        if group is not None:
            settings["group.id"] = group
        self._consumer = Consumer(settings, zero_copy=zero_copy)
        self._native = self._consumer._native
        self._native.subscribe_shared(names)

    def __enter__(self) -> Queue:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with keeping_exception(kind):
            self.close()

    async def __aenter__(self) -> Queue:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with keeping_exception(kind):
            await self.close_async()

    def __iter__(self) -> Iterator[Job]:
        return (Job(self._native, message) for message in self._consumer)

    async def __aiter__(self) -> AsyncIterator[Job]:
        async for message in self._consumer:
            yield Job(self._native, message)

    @property
    def closed(self) -> bool:
        """Whether close() was called."""
        return self._consumer.closed

    def close(self, timeout: float | None = None) -> None:
        """Waits like commit(), releases the jobs that are still running, and leaves the group.

        Raises if the last answers may be lost; the queue is closed even then.
        """
        self._consumer.close(timeout)

    async def close_async(self, timeout: float | None = None) -> None:
        """Like close(), but waits in the asyncio event loop."""
        await self._consumer.close_async(timeout)

    def poll(self, timeout: float | None = None) -> Job | None:
        """Returns a job, or None after the timeout. Raises the errors of bus_poll(3)."""
        jobs = self.consume(1, timeout)
        return jobs[0] if jobs else None

    def consume(self, num_jobs: int = 1, timeout: float | None = None) -> list[Job]:
        """Returns up to `num_jobs` jobs as soon as there are any, or none after the timeout."""
        return [Job(self._native, each) for each in self._consumer.consume(num_jobs, timeout)]

    async def poll_async(self, timeout: float | None = None) -> Job | None:
        """Like poll(), but waits in the asyncio event loop. Cancelling it loses no job."""
        message = await self._consumer.poll_async(timeout)
        return Job(self._native, message) if message else None

    def commit(self, timeout: float | None = None) -> None:
        """Waits until the answers so far are on stable storage. Raises if one may be lost."""
        self._consumer.commit(timeout=timeout)

    async def commit_async(self) -> None:
        """Like commit(), but waits in the asyncio event loop."""
        await self._consumer.commit_async()

    def fileno(self) -> int:
        """Returns a descriptor for other event loops; see Consumer.fileno()."""
        return self._consumer.fileno()

    def counters(self) -> dict[str, int]:
        """Returns the fields of libbus's struct bus_consumer_counters."""
        return self._consumer.counters()
