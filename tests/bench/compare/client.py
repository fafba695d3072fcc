#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Measures one workload on one system from Python. client.c describes the method and the output.

usage: client.py SYSTEM ADDRESS WORKLOAD NUMBER SECONDS

The workloads are `latency`, `stream`, `write`, `call` and `get` of client.c, and these:

    put 1        setting one key of a table, until that is acknowledged
    enqueue 1    sending one job, until it is acknowledged
    work COUNT   the rate at which one worker, with COUNT jobs at once, runs a backlog of empty jobs
"""

import itertools
import json
import multiprocessing
import os
import pathlib
import random
import struct
import subprocess
import sys
import time

NAME = "bench"
VALUE = bytes(int(os.environ.get("BENCH_BYTES", 100)))
STAMPED = struct.Struct("dq84x")  # a value that begins with its due time and its sequence number


def change_user(variable):
    """Changes to the user and group in an environment variable, if that is set. The real user
    stays root, because a parent must still be able to end the process of the other side."""
    if uid := int(os.environ.get(variable, 0)):
        os.setgroups([])
        os.setegid(uid)
        os.seteuid(uid)


# Each system imports its own library, so that a broken one does not affect the others.


class Shmbus:
    backlog = 10_000  # jobs for each second of a run

    def __init__(self, path):
        import shmbus

        self.shmbus, self.path, self.config = shmbus, path, {"socket.path": path}

    def sender(self):
        producer = self.shmbus.Producer(self.config)
        return lambda value: producer.produce(NAME, value)

    def writer(self, count):
        producer = self.shmbus.Producer(self.config)
        if count == 1:
            return lambda: producer.send(NAME, VALUE)

        def write():
            for _ in range(count):
                producer.produce(NAME, VALUE)
            producer.flush()

        return write

    def values(self):
        consumer = self.shmbus.Consumer(self.config)
        consumer.assign([self.shmbus.TopicPartition(NAME, 0, 0)])
        return (message.value() for message in consumer)

    def serve(self):
        self.shmbus.Server(NAME, self.config).run(lambda request: request.value())

    def caller(self):
        request = self.shmbus.Requester(NAME, self.config).request
        while True:
            try:
                request(VALUE)
                return request
            except self.shmbus.NoRespondersError:  # the server is still starting
                pass

    def enqueuer(self, count):
        with self.shmbus.AdminClient(self.config) as admin:
            admin.ensure_queue(NAME)
        return self.writer(count)

    def work(self, total, concurrency):
        queue, times = self.shmbus.Queue(NAME, self.config), []

        def handle(job):
            times.append(time.monotonic())
            if len(times) == total:
                queue.stop()

        queue.run(handle, concurrency)
        return times

    def putter(self):
        return self.shmbus.Table(NAME, self.config).put

    def getter(self, keys):
        with self.shmbus.AdminClient(self.config) as admin:
            admin.ensure_table(NAME)
        with self.shmbus.Producer(self.config) as producer:
            for key in keys:
                producer.produce(NAME, VALUE, key=key)
        return self.shmbus.Table(NAME, self.config).get


class Node(Shmbus):
    def work(self, total, concurrency):
        worker = ["node", pathlib.Path(__file__).with_name("worker.js")]
        options = ["--lines", "--concurrency", str(concurrency), "--count", str(total)]
        command = ["busctl", "--socket", self.path, "work", *options, NAME, "--", *worker]
        return [float(word) for word in subprocess.check_output(command).split()]


class ZeroMQ:
    def __init__(self, path):
        import zmq

        self.zmq, self.url = zmq, f"ipc://{path}"

    def sender(self):
        push = self.zmq.Context.instance().socket(self.zmq.PUSH)
        push.connect(self.url)
        return push.send

    def writer(self, count):
        send = self.sender()

        def write():
            for _ in range(count):
                send(VALUE)

        return write

    def values(self):
        pull = self.zmq.Context.instance().socket(self.zmq.PULL)
        pull.bind(self.url)
        return iter(pull.recv, None)

    def serve(self):
        server = self.zmq.Context.instance().socket(self.zmq.REP)
        server.bind(self.url)
        while True:
            server.send(server.recv())

    def caller(self):
        client = self.zmq.Context.instance().socket(self.zmq.REQ)
        client.connect(self.url)

        def call(value):
            client.send(value)
            return client.recv()

        return call


class Redis:
    backlog = 8000

    def __init__(self, path):
        import redis

        self.client = redis.Redis(unix_socket_path=path)
        self.connection = redis.UnixDomainSocketConnection(path=path)

    def sender(self):
        # Redis.xadd() would wait for the reply, which the other senders do not.
        self.connection.send_command("CLIENT", "REPLY", "OFF")
        return lambda value: self.connection.send_command("XADD", NAME, "*", "v", value)

    def writer(self, count):
        if count == 1:
            return lambda: self.client.xadd(NAME, {"v": VALUE})

        def write():
            pipeline = self.client.pipeline(transaction=False)
            for _ in range(count):
                pipeline.xadd(NAME, {"v": VALUE})
            pipeline.execute()

        return write

    def values(self):
        last_id = "0"
        while True:
            [(_, entries)] = self.client.xread({NAME: last_id}, count=500, block=0)
            for last_id, fields in entries:
                yield fields[b"v"]

    def push_and_pop(self, target, value, source):
        """Sends both commands in one round trip, and returns the popped value."""
        connection = self.connection
        commands = ("LPUSH", target, value), ("BRPOP", source, 0)
        connection.send_packed_command(connection.pack_commands(commands))
        connection.read_response()
        return connection.read_response()[1]

    def serve(self):
        """The first 8 bytes of a request are the name of its caller's list."""
        _, request = self.client.brpop(NAME)
        while True:
            request = self.push_and_pop(request[:8], request, NAME)

    def caller(self):
        replies = b"%08d" % os.getpid()
        return lambda value: self.push_and_pop(NAME, replies + value[8:], replies)

    enqueuer = writer

    def work(self, total, concurrency):
        """Takes one job at a time. Its XACK shares a round trip with the next XREADGROUP."""
        self.client.xgroup_create(NAME, NAME, "0")
        pipeline, times = self.client.pipeline(transaction=False), []

        for _ in range(total):
            pipeline.xreadgroup(NAME, "worker", {NAME: ">"}, count=1)
            [(_, [(job_id, _)])] = pipeline.execute()[-1]
            times.append(time.monotonic())
            pipeline.xack(NAME, NAME, job_id)
        return times

    def putter(self):
        return self.client.set

    def getter(self, keys):
        self.client.mset(dict.fromkeys(keys, VALUE))
        return self.client.get


class RQ(Redis):
    """A job calls a function that needs no import. As in shmbus, its result is not kept."""

    backlog, worker_class = 60, "Worker"

    def __init__(self, path):
        import rq

        super().__init__(path)
        self.rq, self.queue = rq, rq.Queue(NAME, connection=self.client)

    def enqueuer(self, count):
        if count == 1:
            return lambda: self.queue.enqueue("builtins.len", VALUE, result_ttl=0)
        job = self.queue.prepare_data("builtins.len", (VALUE,), result_ttl=0)
        return lambda: self.queue.enqueue_many([job] * count)

    def work(self, total, concurrency):
        times = []

        class TimedWorker(getattr(self.rq, self.worker_class)):
            def execute_job(self, job, queue):
                times.append(time.monotonic())
                return super().execute_job(job, queue)

        TimedWorker([self.queue], connection=self.client).work(burst=True, logging_level="WARNING")
        if self.queue.failed_job_registry.count:
            sys.exit("some jobs have failed")
        return times


class SimpleRQ(RQ):
    backlog, worker_class = 300, "SimpleWorker"


def summarize(times, elapsed, items=1):
    times.sort()
    p50, p99 = (round(times[len(times) * percent // 100] * 1e6, 3) for percent in (50, 99))
    return {"rate": round(len(times) * items / elapsed, 1), "p50": p50, "p99": p99}


def sample(operation, arguments, start, seconds):
    """Calls operation(*argument) for one argument after another. Returns the times of the calls
    that began after `start`, and when the last one ended."""
    clock, times = time.monotonic, []

    for argument in arguments:
        began = clock()
        operation(*argument)
        ended = clock()

        if began >= start:
            times.append(ended - began)
        if began >= start + seconds:
            return times, ended


def time_each(operation, arguments, seconds, items=1):
    start = time.monotonic() + seconds / 4
    times, ended = sample(operation, arguments, start, seconds)
    return summarize(times, ended - start, items)


def with_producer(produce, system):
    """Runs produce() in another process, and yields the values that arrive. Forks first, because
    the libraries' threads would not survive that."""
    is_ready = multiprocessing.Event()

    def run():
        change_user("BENCH_UID")
        is_ready.wait()
        produce()

    multiprocessing.Process(target=run, daemon=True).start()
    change_user("BENCH_RECEIVER_UID")
    values = system.values()
    is_ready.set()
    return values


def measure_latency(system, rate, seconds):
    def produce():
        send = system.sender()
        first = woke = time.monotonic()
        for sequence in itertools.count():
            due = first + sequence / rate
            pause = due - time.monotonic()
            if pause > 0:
                time.sleep(pause)
                woke = time.monotonic()
            send(STAMPED.pack(max(due, woke), sequence))

    warm_up, count, times = round(rate * seconds / 4), round(rate * seconds), []
    for expected, value in zip(range(warm_up + count), with_producer(produce, system)):
        due, sequence = STAMPED.unpack(value)
        times.append(time.monotonic() - due)
        if sequence != expected or times[-1] > 1:
            return {}

    return summarize(times[warm_up:], seconds)


def measure_stream(system, count, seconds):
    def produce():
        write = system.writer(count)
        while True:
            write()

    def receive():
        for _ in itertools.islice(values, count):
            pass

    values = with_producer(produce, system)
    receive()
    return {"rate": time_each(receive, itertools.repeat(()), seconds, count)["rate"]}


def measure_write(system, count, seconds):
    change_user("BENCH_UID")
    return time_each(system.writer(count), itertools.repeat(()), seconds, count)


def measure_call(system, callers, seconds):
    start, results = multiprocessing.RawValue("d"), multiprocessing.SimpleQueue()

    def begin_warm_up():
        start.value = time.monotonic() + seconds / 4

    all_ready = multiprocessing.Barrier(callers, begin_warm_up)
    all_done = multiprocessing.Barrier(callers)

    def run_server():
        change_user("BENCH_RECEIVER_UID")
        system.serve()

    def run_caller():
        change_user("BENCH_UID")
        call = system.caller()
        call(VALUE)
        all_ready.wait()
        result = sample(call, itertools.repeat((VALUE,)), start.value, seconds)

        # The exit of a process would take the CPU from the last calls of the others.
        all_done.wait()
        results.put(result)

    for target in [run_server] + [run_caller] * callers:
        multiprocessing.Process(target=target, daemon=True).start()

    times, ends = zip(*(results.get() for _ in range(callers)))
    return summarize(list(itertools.chain(*times)), max(ends) - start.value)


def measure_enqueue(system, count, seconds):
    return time_each(system.enqueuer(count), itertools.repeat(()), seconds, count)


def measure_work(system, concurrency, seconds):
    total = round(system.backlog * seconds * 1.25)
    system.enqueuer(total)()

    times = system.work(total, concurrency)
    if len(times) != total:
        sys.exit(f"the worker has run {len(times)} of {total} jobs")

    times = times[total // 5 :]
    return {"rate": round((len(times) - 1) / (times[-1] - times[0]), 1)}


def measure_put(system, _, seconds):
    return time_each(system.putter(), itertools.repeat(("key", VALUE)), seconds)


def measure_get(system, count, seconds):
    keys = [b"k%07d" % index for index in range(count)]
    get = system.getter(keys)
    if any(get(key) != VALUE for key in keys):
        sys.exit("a key is missing")

    random.shuffle(keys)
    return time_each(get, itertools.cycle(zip(keys)), seconds)


SYSTEMS = {
    "node": Node,
    "redis": Redis,
    "rq": RQ,
    "rq-simple": SimpleRQ,
    "shmbus": Shmbus,
    "zeromq": ZeroMQ,
}
WORKLOADS = {
    "call": measure_call,
    "enqueue": measure_enqueue,
    "get": measure_get,
    "latency": measure_latency,
    "put": measure_put,
    "stream": measure_stream,
    "work": measure_work,
    "write": measure_write,
}


def main():
    if len(sys.argv) != 6 or sys.argv[1] not in SYSTEMS or sys.argv[3] not in WORKLOADS:
        sys.exit(__doc__)
    system, address, workload, number, seconds = sys.argv[1:]

    tested = SYSTEMS[system](address)
    result = WORKLOADS[workload](tested, int(number), float(seconds))
    print(json.dumps(result))


if __name__ == "__main__":
    main()
