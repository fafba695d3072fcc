# SPDX-License-Identifier: Apache-2.0
"""The application of celery_workers.py: its tasks, and what the test calls in a sender."""

import contextlib
import os
from unittest import mock

import journal
import shmbus.celery
from celery import Celery, chord
from celery.exceptions import Ignore, Reject
from kombu import Exchange, Queue
from kombu.asynchronous import Hub
from kombu.common import Broadcast

URL = "shmbus:///shop"
NEWS = Exchange("news", type="topic")

app = Celery("shop", broker=URL, backend=os.environ.get("RESULTS", f"file://{os.getcwd()}/results"))
app.conf.update(
    control_queue_durable="DURABLE_CONTROL" in os.environ,
    control_queue_exclusive="DURABLE_CONTROL" not in os.environ,
    beat_schedule={"tick": {"task": "celery_app.echo", "schedule": 0.2, "args": ["tick"]}},
    result_chord_retry_interval=0.1,
    task_queues=[
        Queue("celery"),
        Queue("news:eu", NEWS, "eu.#"),
        Queue("light", routing_key="light", durable=False),
        Broadcast("all"),
    ],
)


@app.task
def echo(name, padding=""):
    journal.record(name)
    return len(padding)


@app.task(acks_late=True)
def hold(name):
    journal.hold(name)


@app.task
def lose_record(name):
    """Loses a record for a reason that may pass, like a full disk, and then waits."""
    producer = shmbus.Producer({"direct": "never", "linger.ms": 900000})
    producer.produce("lost", name)
    with contextlib.suppress(shmbus.Error):
        producer.close(0)
    journal.hold(name)


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True)
def retry_once(self):
    if not self.request.retries:
        # Celery's file backend has no lock, so storing the state RETRY could overwrite the result.
        self.retry(countdown=0.1, throw=False)
        raise Ignore
    return self.request.retries


@app.task(bind=True, acks_late=True)
def requeue_once(self, name):
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    journal.record(name)


def get(result):
    return result.get(timeout=50, interval=0.02)


def run_chord():
    return get(chord([echo.s("part", "x" * size) for size in range(5)])(total.s()))


def inspect(worker):
    return app.control.inspect([f"{worker}@test"], timeout=50)


def purge(queue):
    with app.connection() as connection:
        return connection.default_channel.queue_purge(queue)


def bind(exchange, *queues):
    with app.connection() as connection:
        for name in queues:
            Queue(name, Exchange(exchange, type="topic"), "#")(connection).declare()


def send_to(url, queue="celery", transport=None, **options):
    sender = Celery(broker=url, broker_transport=transport, set_as_current=False)
    return sender.send_task(echo.name, queue=queue, **options).id


def send_raw(queue, body, **headers):
    headers = {"task": echo.name, "id": "raw", **headers}
    with app.producer_or_acquire() as producer:
        producer.publish(body, queue, content_type="application/json", headers=headers)


def wait_for_event():
    """Sends a task, and returns the result in the event that reports its success."""
    events = {}
    with app.connection() as connection:
        handlers = {"task-succeeded": lambda event: events.update({event["uuid"]: event})}
        receiver = app.events.Receiver(connection, handlers)
        receiver.queue(connection).declare()

        task_id = echo.delay("watched", "xyz").id
        for _ in receiver.itercapture(wakeup=False):
            if task_id in events:
                return events[task_id]["result"]


def wakes_event_loop():
    """Returns whether call_soon(), which the threads of a pool use, ends the wait of the loop."""
    hub = Hub()
    with app.connection() as connection:
        connection.register_with_event_loop(hub)
        hub.call_soon(int)
        return bool(hub.poller.poll(0))


def receive_around_fork(name):
    """Returns the two messages that an event loop gets before and after a child has closed its
    connection. The first is unanswered meanwhile."""
    hub, messages = Hub(), []
    loop, queue = hub.create_loop(), Queue(name, routing_key=name)

    def send_and_receive(body):
        # Once the loop is idle, only the descriptor of the queue can wake it.
        while hub.poller.poll(0):
            next(loop)

        count = len(messages)
        with app.producer_or_acquire() as producer:
            producer.publish(body, name)
        while len(messages) == count and hub.poller.poll(50):
            next(loop)

    with app.connection() as connection:
        connection.register_with_event_loop(hub)
        connection.Consumer([queue], on_message=messages.append).consume()
        hub.call_soon(int)
        send_and_receive("before")

        if (child := os.fork()) == 0:
            try:
                # The binding rejects an answer for the parent's job, which causes a warning.
                with mock.patch("shmbus.celery._channel.logger") as logger:
                    connection.close()
                os._exit(len(logger.mock_calls))
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0

        send_and_receive("after")
        return [message.decode() for message in messages]


class LaggingTable:
    """The keys of a table on a host that gets the changes of other hosts only with sync()."""

    def __init__(self, table):
        self.table, self.keys = table, list(table)

    def __iter__(self):
        return iter(self.keys)

    def sync(self):
        self.table.sync()
        self.keys = list(self.table)


def send_after_remote_binding(exchange, queue):
    with app.connection() as connection:
        bus = connection.default_channel._bus
        lagging = LaggingTable(bus._bindings)
        bind(exchange, queue)
        with mock.patch.object(bus, "_bindings", lagging):
            connection.Producer().publish("", "key", exchange=exchange, headers={"task": echo.name})


def store_control_queue(worker):
    """Creates and binds the durable control queue that 0.5.0 has left for a worker."""
    queue = app.control.mailbox.get_queue(worker)
    with app.connection_for_write() as connection:
        channel = connection.default_channel
        connection.transport.bus.declare_durable(queue.name)
        queue.exchange(channel).declare()
        channel.queue_bind(queue.name, queue.exchange.name)
