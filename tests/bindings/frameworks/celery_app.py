# SPDX-License-Identifier: Apache-2.0
"""The application of celery_workers.py: its tasks, and what the test calls in a sender."""

import os

import journal
from celery import Celery, chord
from celery.exceptions import Reject
from kombu import Exchange, Queue
from kombu.asynchronous import Hub
from kombu.common import Broadcast

URL = "shmbus.celery.broker:///shop"
NEWS = Exchange("news", type="topic")

app = Celery("shop", broker=URL, backend=os.environ.get("RESULTS", f"file://{os.getcwd()}/results"))
app.conf.update(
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
def total(numbers):
    return sum(numbers)


@app.task(bind=True)
def retry_once(self):
    if not self.request.retries:
        raise self.retry(countdown=0.1)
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


def send_to(url, queue="celery", **options):
    return Celery(broker=url, set_as_current=False).send_task(echo.name, queue=queue, **options).id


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
