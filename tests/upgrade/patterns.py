# SPDX-License-Identifier: Apache-2.0
"""A long-lived program that uses every pattern, with the interface of the previous release.

    patterns.py NAME

Each role has a thread, and prints its name and each item that it has finished. The items are named
NAME/NUMBER. The writing roles end at the first line on standard input, and the program at the end
of that input. Any unexpected error ends the program. traffic.py checks the output."""

import itertools
import os
import sys
import threading
import traceback

import shmbus

NAME = sys.argv[1]
INTERVAL_S = 0.05
TIMEOUT_S = 60
BURST_ITEMS = 4

writing_has_ended = threading.Event()


def report(role, item):
    os.write(1, b"%s %s\n" % (role.encode(), item))


def items():
    for number in itertools.count():
        if writing_has_ended.wait(INTERVAL_S):
            return
        yield f"{NAME}/{number}".encode()


# ---- the writing roles ----


def send():
    with shmbus.Producer() as producer:
        for item in items():
            producer.send("stream", item)
            report("send", item)


def produce():
    with shmbus.Producer() as producer:
        remaining = items()
        while burst := list(itertools.islice(remaining, BURST_ITEMS)):
            for item in burst:
                producer.produce("events", item)
            assert producer.flush(TIMEOUT_S) == 0
            for item in burst:
                report("produce", item)


def enqueue():
    with shmbus.Producer() as producer:
        for item in items():
            producer.send("jobs", item)
            report("enqueue", item)


def schedule():
    with shmbus.Producer() as producer:
        for item in items():
            producer.schedule("timers", item, delay=1)
            report("schedule", item)


def commit():
    with shmbus.Producer({"transactional.id": NAME}) as producer:
        for item in items():
            try:
                with producer.transaction():
                    producer.produce("ledger", item)
            except shmbus.TransactionAbortableError:
                traceback.print_exc()
            else:
                report("commit", item)


def call():
    with shmbus.Requester("echo") as requester:
        for item in items():
            assert requester.request(item, timeout=TIMEOUT_S).value() == item
            report("call", item)


def put():
    with shmbus.Table("state") as table:
        for item in items():
            table[item.decode()] = item
            report("put", item)


# ---- the reading roles ----


def read_alone(role, topic):
    with shmbus.Consumer() as consumer:
        consumer.assign([topic])
        for message in consumer:
            report(role, message.value())


def read_in_group():
    with shmbus.Consumer({"group.id": "members"}) as consumer:
        consumer.subscribe(["stream"])
        for message in consumer:
            report("member", message.value())


def work(role, queue):
    with shmbus.Queue(queue) as jobs:
        jobs.run(lambda job: report(role, job.value()))


def answer(request):
    report("serve", request.value())
    return request.value()


def watch():
    with shmbus.Table("state") as table:
        for _, value in table.watch():
            report("watch", value)


# ---- the process ----


def start(role, *arguments):
    thread = threading.Thread(target=role, args=arguments, daemon=True)
    thread.start()
    return thread


def fail(failure):
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main():
    threading.excepthook = fail
    report("libbus", shmbus.library_version().encode())

    with shmbus.AdminClient() as admin:
        admin.create_topic("stream", partitions=3, exist_ok=True)
        admin.create_topic("events", partitions=1, exist_ok=True)
        admin.create_topic("ledger", partitions=1, exist_ok=True)
        admin.ensure_queue("jobs")
        admin.ensure_queue("timers")
        admin.ensure_table("state")

    start(shmbus.Server("echo").run, answer)
    start(read_alone, "read", "stream")
    start(read_alone, "follow", "events")
    start(read_alone, "audit", "ledger")
    start(read_in_group)
    start(work, "work", "jobs")
    start(work, "due", "timers")
    start(watch)
    writers = [start(role) for role in (send, produce, enqueue, schedule, commit, call, put)]

    sys.stdin.readline()
    writing_has_ended.set()
    for writer in writers:
        writer.join()
    report("idle", NAME.encode())

    sys.stdin.read()
    os._exit(0)  # the reading roles never end


main()
