# SPDX-License-Identifier: Apache-2.0
"""The counterpart of worker.c for librdkafka. It prints the same lines, and runs until SIGTERM.

    rdkafka_worker.py stream|consume|group ADDRESS TOPIC ID [name=value…]

A stream also prints "abandon ID SEQ" for the records of a producer that it had to replace.
name=value is a setting of librdkafka. Requires python3-confluent-kafka."""

import itertools
import signal
import sys
import time

import confluent_kafka

PAUSE_S = 0.08
COMMIT_S = 0.3
VALUE_BYTES = 64

# The defaults take up to 10 s to notice that a broker is back or has been replaced.
SETTINGS = {
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 100,
    "topic.metadata.refresh.interval.ms": 500,
    "topic.metadata.refresh.fast.interval.ms": 50,
}

stopping = False


def on_term(*_):
    global stopping
    stopping = True


def say(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def value_of(number, seq):
    def text(crc):
        head = f"{number} {seq} {VALUE_BYTES} {crc:08x} "
        return head.ljust(VALUE_BYTES, chr(ord("a") + seq % 26)).encode()

    return text(crc32c(text(0)))


def fatal_error(producer, exception):
    """Returns the cause of an exception. produce() reports only that there was a fatal error."""
    try:
        producer.poll(0)
    except confluent_kafka.KafkaException as cause:
        return cause.args[0]
    return exception.args[0]


def is_known_fault(error):
    """Before 2.3, librdkafka miscounts a batch whose request failed without a response, and stops
    if the broker correctly finds the next one out of order (librdkafka #4438)."""
    texts = ("sequence desynchronization", "rewound sequence number")
    is_old = confluent_kafka.libversion()[1] < 0x02030000
    return is_old and error.fatal() and any(text in error.str() for text in texts)


def produce(producer, topic, number, sequence, pending):
    """Sends records until SIGTERM. `pending` holds the numbers of those without a report."""
    for seq in sequence:

        def on_delivery(error, message, seq=seq):
            if error:
                pending[seq] = error  # a fatal error may follow, and explain it
                return
            del pending[seq]
            # Without an offset, librdkafka inferred it from a later acknowledgement.
            offset = -1 if message.offset() is None else message.offset()
            say("ack", number, seq, message.partition(), offset)

        say("send", number, seq)
        pending[seq] = None
        producer.produce(topic, value_of(number, seq), f"{seq % 17}", on_delivery=on_delivery)

        due = time.monotonic() + PAUSE_S
        while (left := due - time.monotonic()) > 0:
            producer.poll(left + 0.001)  # it rounds down to milliseconds
        if any(pending.values()):
            break
    producer.flush()


def stream(settings, topic, number):
    own = {"enable.idempotence": True, "message.timeout.ms": 0, "retry.backoff.ms": 20}
    sequence = itertools.takewhile(lambda _: not stopping, itertools.count())
    while not stopping:
        producer, pending = confluent_kafka.Producer({**own, **settings}), {}
        try:
            produce(producer, topic, number, sequence, pending)
        except confluent_kafka.KafkaException as exception:
            if not is_known_fault(fatal_error(producer, exception)):
                raise
            for seq in pending:
                say("abandon", number, seq)  # it may or may not be in the log
        else:
            for seq, error in pending.items():
                say("fail", number, seq, error.name(), error.str())


def print_message(message):
    """Prints a history line. Returns true for a record, whose CRC librdkafka has checked."""
    if message.error():
        say("error", message.error().name(), message.error().str())
        return False

    number, seq, size, _ = message.value().split(b" ", 3)
    if int(size) == len(message.value()):
        say("read", message.partition(), message.offset(), int(number), int(seq))
    else:
        say("torn", message.partition(), message.offset())
    return True


def open_consumer(settings):
    own = {
        "group.id": "unused",
        "enable.auto.commit": False,
        "check.crcs": True,
        "fetch.wait.max.ms": 100,
        "fetch.error.backoff.ms": 50,
        "coordinator.query.interval.ms": 200,
    }
    return confluent_kafka.Consumer({**own, **settings})


def consume(settings, topic, _):
    consumer = open_consumer({"auto.offset.reset": "error", **settings})
    while not (partitions := consumer.list_topics(topic).topics[topic].partitions):
        consumer.poll(PAUSE_S)
    consumer.assign([confluent_kafka.TopicPartition(topic, p, 0) for p in partitions])

    while not stopping:
        if (message := consumer.poll(0.1)) is not None:
            print_message(message)
    consumer.close()


def group(settings, topic, _):
    def on_assign(_, partitions):
        for partition in partitions:
            say("assigned", partition.partition, partition.offset)

    consumer = open_consumer(settings)
    consumer.subscribe([topic], on_assign=on_assign)

    due = 0
    while not stopping:
        message = consumer.poll(0.1)
        if message is None:
            continue

        if message.error() and "Failed to fetch committed offset" in message.error().str():
            # librdkafka 2.0 does not ask the next coordinator, and leaves the partitions idle.
            consumer.unsubscribe()
            consumer.subscribe([topic], on_assign=on_assign)
        elif print_message(message) and time.monotonic() >= due:
            try:
                (done,) = consumer.commit(message, asynchronous=False)
                if not done.error:
                    say("commit", done.partition, done.offset)
            except confluent_kafka.KafkaException:
                pass  # a rebalance, or no coordinator; a later record is committed instead
            due = time.monotonic() + COMMIT_S
    consumer.close()


def main(kind, address, topic, number, *settings):
    signal.signal(signal.SIGTERM, on_term)
    settings = {**SETTINGS, "bootstrap.servers": address, **dict(s.split("=") for s in settings)}
    {"stream": stream, "consume": consume, "group": group}[kind](settings, topic, int(number))


main(*sys.argv[1:])
