# SPDX-License-Identifier: Apache-2.0
"""Job queues; see the section "Queues" of libbus(3)."""

from __future__ import annotations

import functools
from typing import Any, AsyncIterator, Callable, Iterator, Mapping

from ._client import (
    ErrorCode,
    check_name,
    closed_error,
    copy_config,
    deadline_of,
    keeping_exception,
    logger,
)
from ._consumer import NO_LOOP, Consumer
from ._job import Job, UnansweredJobs
from ._native import Error, Message
from ._runner import Runner, call_on_thread


def open_worker(topic: str, config: Mapping[str, Any] | None, zero_copy: bool = False) -> Consumer:
    """Returns a worker of the share group that has the topic's name, unless `config` names one."""
    consumer = Consumer({"group.id": topic, **(config or {})}, zero_copy=zero_copy)
    consumer._native.subscribe_shared((topic,))
    return consumer


class _JobRunner(Runner):
    def argument(self, job: Job) -> Job:
        return job

    def finish(self, job: Job, result: object, error: BaseException | None) -> None:
        if error is not None:
            logger.error("%r has failed in delivery %d", job, job.deliveries(), exc_info=error)
        job.__exit__(None if error is None else type(error), error)

    async def finish_async(self, job: Job, result: object, error: BaseException | None) -> None:
        self.finish(job, result, error)

    def close_clients(self, timeout: float | None) -> None:
        self.consumer.close(self.step_timeout(timeout))


class Queue:
    """A worker, which takes jobs from the queue `name`. Most programs just call run().

    Any number of workers share the jobs. Each is delivered at least once, in no particular order,
    and again if its worker ends, or does not answer within max.job.duration.ms. `config` and
    `zero_copy` are as for a Consumer. With `group` or `group.id`, the worker belongs to a second
    queue on the topic `name`, which gets each job too.

    Iterating over the queue, with `for` or `async for`, yields jobs until stop() or close(). The
    program must answer each; see Job. A poll waits while the worker holds `max.poll.records`
    unanswered jobs. If that is not set, the limit is 16, or as many as consume() requests or run()
    runs at once.
    """

    def __init__(
        self,
        name: str,
        config: Mapping[str, Any] | None = None,
        *,
        group: str | None = None,
        zero_copy: bool = False,
    ) -> None:
        if isinstance(name, (list, tuple, set)):
            raise TypeError(
                f"the name of a queue must be a str, not {type(name).__name__}: to serve several "
                "queues, open a Queue for each, and run them on threads or as tasks"
            )
        settings = copy_config(config, "Queue(name, ", "pass a handler to run()")
        if group is not None:
            settings["group.id"] = group

        self._consumer = open_worker(check_name(name, "queue"), settings, zero_copy)
        self._unanswered = UnansweredJobs()
        self._runner = _JobRunner(self._consumer, "queue")

    def __enter__(self) -> Queue:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._runner.ends_implicitly = kind is not None
        with keeping_exception(kind):
            self.close()

    async def __aenter__(self) -> Queue:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._runner.ends_implicitly = kind is not None
        with keeping_exception(kind):
            await self.close_async()

    def __iter__(self) -> Iterator[Job]:
        return (self._new_job(message) for message in self._consumer)

    def __aiter__(self) -> AsyncIterator[Job]:
        if self._consumer.closed:
            raise closed_error("queue")
        return _AsyncLoop(self)

    @property
    def connected(self) -> bool:
        """Whether the client is open and connected to busd. It reconnects by itself."""
        return self._consumer.connected

    @property
    def closed(self) -> bool:
        """Whether close() was called."""
        return self._consumer.closed or self._unanswered.on_empty is not None

    @property
    def stopped(self) -> bool:
        """Whether stop() or close() was called."""
        return self._consumer.stopped

    def run(self, handler: Callable[[Job], object], concurrency: int = 1) -> None:
        """Calls handler(job) for each job until stop(), and then closes the queue.

        A job is accepted when the handler returns, unless the handler has answered it. After an
        exception, that is logged, the job is retried with it as the reason, and the worker
        continues. That includes sys.exit(), unless a signal handler has called it, but not
        KeyboardInterrupt. To end the run from a handler, call stop().

        Up to `concurrency` jobs run at once. A plain function runs on that many threads or, with 1,
        on the caller's. An `async` function runs as tasks of a new event loop.

        On the main thread, SIGTERM acts like stop() for all runs of the process, unless the program
        has its own handler. Raises the errors of poll() and close(), after the running jobs.

        A handler that has exceeded max.job.duration.ms and lost its lock is logged with its stack,
        and cancelled if it is `async`. If it has not ended 5 seconds later, it hangs, and the run
        no longer waits for it. When all handlers hang, the run raises TimedOutError. If one blocks
        the caller's thread, and that is the main thread, the process exits with status 1.
        After a hang or a cancellation, the exit waits only 5 seconds for the work of executors.
        """
        self._runner.run(handler, concurrency)

    async def run_async(self, handler: Callable[[Job], object], concurrency: int = 1) -> None:
        """Like run(), but in the caller's event loop, and without handling SIGTERM.

        A plain function always runs on other threads. To let the running jobs finish, call stop()
        and await this coroutine. Cancelling it, as Ctrl-C does, cancels `async` handlers, and
        retries their jobs. It waits for plain functions, whose jobs are answered as usual.
        """
        await self._runner.run_async(handler, concurrency)

    def stop(self) -> None:
        """Takes no more jobs. run() and each loop over the queue end after their running jobs.

        A signal handler or any thread may call this. It does not block.
        """
        self._consumer.stop()

    def close(self, timeout: float | None = None) -> None:
        """Waits like commit(), releases the unanswered jobs, and leaves the group.

        Raises if the last answers may be lost; the queue is closed even then. During run(), this
        acts like stop(), and on an unrelated thread waits up to `timeout` for run() to end.

        After stop(), unanswered jobs are not released, since other threads or tasks may be running
        them. The call returns, and the worker closes after their answers. It then logs a failure.
        """
        if self.stopped:
            # Set before the test, or else a last answer in between would close nothing.
            self._unanswered.on_empty = functools.partial(self._runner.close, timeout)
            if self._unanswered.ids:
                return

        self._runner.close(timeout)

    async def close_async(self, timeout: float | None = None) -> None:
        """Like close(), but waits in the asyncio event loop."""
        await call_on_thread(self.close, timeout)

    def poll(self, timeout: float | None = None) -> Job | None:
        """Returns a job, or None after the timeout or stop(). Raises the errors of bus_poll(3)."""
        jobs = self.consume(1, timeout)
        return jobs[0] if jobs else None

    def consume(self, num_jobs: int = 1, timeout: float | None = None) -> list[Job]:
        """Returns up to `num_jobs` jobs as soon as there are any, or none after the timeout."""
        return [self._new_job(each) for each in self._consumer.consume(num_jobs, timeout)]

    async def poll_async(self, timeout: float | None = None) -> Job | None:
        """Like poll(), but waits in the asyncio event loop. Cancelling it loses no job."""
        if timeout == 0:
            await self._consumer._request_waiting_job()

        messages = await self._consumer._poll_async(1, deadline_of(timeout), NO_LOOP)
        return self._new_job(messages.pop()) if messages else None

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

    def _new_job(self, message: Message) -> Job:
        return Job(self._consumer._native, message, self._unanswered)


class _AsyncLoop:
    """The iterator of `async for`.

    An asynchronous generator would end for good when a wait is cancelled, as by wait_for(). The
    consumer's own iterator polls twice before it waits, which for a worker is not cheap.
    """

    def __init__(self, queue: Queue) -> None:
        self._queue = queue

    async def aclose(self) -> None:
        """Does nothing, and exists for contextlib.aclosing()."""

    def __aiter__(self) -> _AsyncLoop:
        return self

    async def __anext__(self) -> Job:
        try:
            if job := await self._queue.poll_async():
                return job
        except Error as error:
            # close() ends the loop without an error.
            if not (self._queue._consumer.closed and error.code == ErrorCode.WRONG_STATE):
                raise
        raise StopAsyncIteration
