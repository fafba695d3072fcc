#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Runs a job from kafka_clients.py with confluent-kafka (librdkafka); see JOBS.md."""

import itertools
import signal
import sys

import confluent_kafka
from confluent_kafka import admin

import job

TopicPartition = confluent_kafka.TopicPartition
MAX_IN_FLIGHT, REPORT_EVERY = 1000, 100  # in records, for the stream job
REBALANCE = (22, 27)  # ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS


def settings(work, **more):
    common = {"bootstrap.servers": work["servers"], "client.id": "interop-confluent"}
    for name, value in work.get("security", {}).items():
        common[
            {
                "protocol": "security.protocol",
                "mechanism": "sasl.mechanism",
                "user": "sasl.username",
                "password": "sasl.password",
                "ca": "ssl.ca.location",
            }[name]
        ] = value
    return {**common, **more, **work.get("settings", {})}


def raise_for(error):
    if error:
        raise confluent_kafka.KafkaException(error)


def produce(work):
    positions = {}

    def delivered(number):
        def on_delivery(error, message):
            raise_for(error)
            positions[number] = {"partition": message.partition(), "offset": message.offset()}

        return on_delivery

    throttle_times = []
    producer = confluent_kafka.Producer(
        settings(
            work,
            **{
                "throttle_cb": lambda event: throttle_times.append(event.throttle_time),
                "compression.type": work.get("codec", "none"),
                "acks": work.get("acks", -1),
                "enable.idempotence": work.get("idempotent", False),
                "linger.ms": 20,
                "message.max.bytes": 20_000_000,
            },
        )
    )
    for number, record in enumerate(work["records"]):
        producer.produce(
            work["topic"],
            partition=record.get("partition", -1),
            key=job.decode(record.get("key")),
            value=job.decode(record.get("value")),
            headers=[(name, job.decode(value)) for name, value in record.get("headers", [])],
            timestamp=record.get("timestamp", 0),
            on_delivery=delivered(number),
        )
        producer.poll(0)
    if producer.flush(60) > 0:
        raise TimeoutError("records were not delivered")
    for number in range(len(work["records"])):
        job.emit(positions[number])
    if throttle_times:
        job.emit({"throttled_s": throttle_times})


def stream(work):
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    # Small batches, so that several are in flight when busd dies, and fast reconnects.
    batches = {"enable.idempotence": True, "batch.num.messages": 50, "linger.ms": 1}
    retries = {"retry.backoff.ms": 10, "reconnect.backoff.ms": 10, "reconnect.backoff.max.ms": 50}
    producer = confluent_kafka.Producer(settings(work, **batches, **retries))
    sent = acknowledged = 0

    def delivered(error, _):
        nonlocal acknowledged
        raise_for(error)
        acknowledged += 1
        if acknowledged % REPORT_EVERY == 0:
            job.emit({"sent": acknowledged})

    while not ended:
        if sent - acknowledged < MAX_IN_FLIGHT:
            producer.produce(work["topic"], str(sent), partition=0, on_delivery=delivered)
            sent += 1
        producer.poll(0 if sent - acknowledged < MAX_IN_FLIGHT else 0.01)
    if producer.flush(60) > 0:
        raise TimeoutError("records were not delivered")
    job.emit({"sent": acknowledged})


def tick(work):
    producer = confluent_kafka.Producer(settings(work, **{"enable.idempotence": True}))
    for number in itertools.count():
        partition = number % work["partitions"]
        producer.produce(work["topic"], str(number), None, partition, lambda e, _: raise_for(e))
        producer.flush()
        job.emit({"event": "sent"})
        producer.poll(work["pause_ms"] / 1000)


def to_record(message):
    return job.record(
        message.partition(),
        message.offset(),
        message.timestamp()[1],
        message.key(),
        message.value(),
        message.headers() or [],
    )


def poll_one(consumer, seconds=60):
    message = consumer.poll(seconds)
    if message is None:
        raise TimeoutError("no record arrived")
    raise_for(message.error())
    return message


def consume(work):
    consumer = confluent_kafka.Consumer(
        settings(work, **{"group.id": "unused", "enable.auto.commit": False, "check.crcs": True})
    )
    start = work.get("from", 0)
    consumer.assign(
        [TopicPartition(work["topic"], partition, start) for partition in work["partitions"]]
    )
    for _ in range(work["count"]):
        job.emit(to_record(poll_one(consumer)))
    consumer.close()


def time(work):
    consumer = confluent_kafka.Consumer(settings(work, **{"group.id": "unused"}))
    query = [TopicPartition(work["topic"], work["partition"], work["timestamp"])]
    job.emit({"offset": consumer.offsets_for_times(query, timeout=30)[0].offset})
    consumer.close()


def group(work):
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    own = {"group.id": work["group"], "auto.offset.reset": "earliest"}
    own["enable.auto.commit"] = work.get("auto_commit", False)
    if work.get("protocol") == "consumer":
        own["group.protocol"] = "consumer"
    else:
        own["session.timeout.ms"] = work.get("session_ms", 6000)
        own["heartbeat.interval.ms"] = 500
        own["partition.assignment.strategy"] = work.get("assignor", "range")
    consumer = confluent_kafka.Consumer(settings(work, **own))

    def assigned(_, partitions):
        job.emit({"event": "assigned", "partitions": sorted(p.partition for p in partitions)})

    def revoked(_, partitions):
        job.emit({"event": "revoked", "partitions": sorted(p.partition for p in partitions)})

    consumer.subscribe(work["topics"], on_assign=assigned, on_revoke=revoked)
    while not ended:
        message = consumer.poll(0.2)
        if message is None:
            continue
        raise_for(message.error())
        job.emit({"event": "record", "topic": message.topic(), **to_record(message)})
        if work.get("auto_commit"):
            continue
        try:
            consumer.commit(message, asynchronous=False)
        except confluent_kafka.KafkaException as error:
            # A cooperative classic member reads during a rebalance, when its commits are rejected.
            is_cooperative = work.get("assignor") == "cooperative-sticky"
            if not is_cooperative or error.args[0].code() not in REBALANCE:
                raise
    consumer.close()


def transact(work):
    producer = confluent_kafka.Producer(settings(work, **{"transactional.id": work["id"]}))
    producer.list_topics(work["topic"], 60)  # librdkafka would otherwise query it after a second
    producer.init_transactions(60)
    for transaction in work["transactions"]:
        producer.begin_transaction()
        for one in transaction["records"]:
            producer.produce(work["topic"], job.decode(one["value"]), partition=one["partition"])
        producer.flush(60)
        (producer.commit_transaction if transaction["commits"] else producer.abort_transaction)(60)


def retry(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except confluent_kafka.KafkaException as error:
            if not error.args[0].retriable():
                raise


def copy_batch(work, producer, member, batch, number):
    """Runs one transaction, and returns true if it has committed."""
    txn = f"{work['name']}.{number}"
    ends = {message.partition(): message.offset() + 1 for message in batch}
    offsets = [TopicPartition(work["input"], *end) for end in ends.items()]
    producer.begin_transaction()
    try:
        for message in batch:
            partition = message.offset() % work["partitions"]
            producer.produce(work["output"], f"{message.value().decode()}/{txn}", None, partition)
        retry(producer.send_offsets_to_transaction, offsets, member)
        if number % 5:
            job.emit({"event": "committing", "txn": txn, "count": len(batch)})
            retry(producer.commit_transaction)
            job.emit({"event": "committed", "txn": txn})
            return True
        producer.flush(1)
    except confluent_kafka.KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
    retry(producer.abort_transaction)
    job.emit({"event": "aborted", "txn": txn})
    return False


def transform(work):
    common = settings(work, **{"reconnect.backoff.max.ms": 200})
    own = {"transactional.id": work["id"], "transaction.timeout.ms": work["timeout_ms"]}
    producer = confluent_kafka.Producer({**common, **own})
    retry(producer.init_transactions)
    own = {"group.id": work["group"], "auto.offset.reset": "earliest", "enable.auto.commit": False}
    own.update({"session.timeout.ms": work["session_ms"], "heartbeat.interval.ms": 200})
    consumer = confluent_kafka.Consumer({**common, **own, "fetch.wait.max.ms": 100})
    batch, member = [], None

    def assigned(*_):
        nonlocal member
        member = consumer.consumer_group_metadata()

    consumer.subscribe([work["input"]], on_assign=assigned, on_revoke=lambda *_: batch.clear())
    for number in itertools.count(1):
        while (message := consumer.poll(0 if batch else 1)) is not None or not batch:
            if message is not None:
                raise_for(message.error())
                batch.append(message)
        if copy_batch(work, producer, member, batch, number):
            batch.clear()


def wait_all(futures):
    for future in futures.values():
        future.result(30)


def step(client, name, *arguments):
    if name == "create":
        topic, partitions, config = arguments
        wait_all(client.create_topics([admin.NewTopic(topic, partitions, 1, config=config)]))
        return True
    if name == "grow":
        wait_all(client.create_partitions([admin.NewPartitions(*arguments)]))
        return True
    if name == "delete":
        wait_all(client.delete_topics(list(arguments)))
        return True
    if name == "alter":
        wait_all(client.alter_configs([admin.ConfigResource("topic", arguments[0], arguments[1])]))
        return True
    if name == "configs":
        query = client.describe_configs([admin.ConfigResource("topic", arguments[0])])
        return {
            n: entry.value for future in query.values() for n, entry in future.result(30).items()
        }
    if name == "topics":
        return {
            n: len(topic.partitions) for n, topic in client.list_topics(timeout=30).topics.items()
        }
    if name == "groups":
        return sorted(found.id for found in client.list_groups(timeout=30))
    raise ValueError(name)


def administer(work):
    client = admin.AdminClient(settings(work))
    for name, *arguments in work["steps"]:
        job.emit({"step": name, "result": step(client, name, *arguments)})


if __name__ == "__main__":
    operations = (produce, stream, tick, consume, time, group, transact, transform)
    job.run(sys.argv[1], {"admin": administer, **{one.__name__: one for one in operations}})
