#!/usr/bin/python3
# SPDX-License-Identifier: Apache-2.0
"""Runs a job from kafka_clients.py with python3-kafka; see JOBS.md."""

import signal
import sys

import kafka
from kafka import admin
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from kafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor
from kafka.vendor import six

import job

ASSIGNORS = {
    "range": RangePartitionAssignor,
    "roundrobin": RoundRobinPartitionAssignor,
    "sticky": StickyPartitionAssignor,
}


def settings(work, **more):
    common = {"bootstrap_servers": work["servers"], "client_id": "interop-kafka-python"}
    names = {
        "protocol": "security_protocol",
        "mechanism": "sasl_mechanism",
        "user": "sasl_plain_username",
        "password": "sasl_plain_password",
        "ca": "ssl_cafile",
    }
    for name, value in work.get("security", {}).items():
        common[names[name]] = value
    return {**common, **more}


def produce(work):
    codec = work.get("codec", "none")
    producer = kafka.KafkaProducer(
        **settings(
            work,
            compression_type=None if codec == "none" else codec,
            acks={-1: "all"}.get(work.get("acks", -1), work.get("acks")),
            linger_ms=20,
            max_request_size=20_000_000,
            buffer_memory=64_000_000,
        )
    )
    futures = [
        producer.send(
            work["topic"],
            partition=record.get("partition"),
            key=job.decode(record.get("key")),
            value=job.decode(record.get("value")),
            headers=[(name, job.decode(value)) for name, value in record.get("headers", [])],
            timestamp_ms=record.get("timestamp"),
        )
        for record in work["records"]
    ]
    for future in futures:
        told = future.get(60)
        job.tell({"partition": told.partition, "offset": told.offset})
    producer.close()


def told_record(message):
    return job.record(
        message.partition, message.offset, message.timestamp, message.key, message.value, message.headers
    )


def consume(work):
    consumer = kafka.KafkaConsumer(**settings(work, consumer_timeout_ms=60000, enable_auto_commit=False))
    assigned = [kafka.TopicPartition(work["topic"], partition) for partition in work["partitions"]]
    consumer.assign(assigned)
    for partition in assigned:
        consumer.seek(partition, work.get("from", 0))
    left = work["count"]
    while left > 0:
        job.tell(told_record(next(consumer)))
        left -= 1
    consumer.close()


def time(work):
    consumer = kafka.KafkaConsumer(**settings(work))
    partition = kafka.TopicPartition(work["topic"], work["partition"])
    found = consumer.offsets_for_times({partition: work["timestamp"]})[partition]
    job.tell({"offset": found.offset if found else -1})
    consumer.close()


class Listener(kafka.ConsumerRebalanceListener):
    def on_partitions_assigned(self, assigned):
        job.tell({"event": "assigned", "partitions": sorted(p.partition for p in assigned)})

    def on_partitions_revoked(self, revoked):
        job.tell({"event": "revoked", "partitions": sorted(p.partition for p in revoked)})


def group(work):
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    if work.get("assignor") == "sticky":
        # The sticky assignor can rejoin only if this returns a list, as it did in Python 2.
        six.iteritems = lambda table: list(table.items())
    consumer = kafka.KafkaConsumer(
        **settings(
            work,
            group_id=work["group"],
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            session_timeout_ms=work.get("session_ms", 6000),
            heartbeat_interval_ms=500,
            partition_assignment_strategy=[ASSIGNORS[work.get("assignor", "range")]],
        )
    )
    consumer.subscribe(work["topics"], listener=Listener())
    while not ended:
        for messages in consumer.poll(timeout_ms=200).values():
            for message in messages:
                job.tell({"event": "record", **told_record(message)})
        consumer.commit()
    consumer.close()


def step(client, name, *arguments):
    if name == "create":
        topic, partitions, config = arguments
        client.create_topics([admin.NewTopic(topic, partitions, 1, topic_configs=config)])
        return True
    if name == "grow":
        client.create_partitions({arguments[0]: admin.NewPartitions(arguments[1])})
        return True
    if name == "delete":
        client.delete_topics(list(arguments))
        return True
    if name == "alter":
        client.alter_configs(
            [admin.ConfigResource(admin.ConfigResourceType.TOPIC, arguments[0], arguments[1])]
        )
        return True
    if name == "configs":
        asked = admin.ConfigResource(admin.ConfigResourceType.TOPIC, arguments[0])
        told = client.describe_configs([asked])[0].resources[0]
        return {entry[0]: entry[1] for entry in told[4]}
    if name == "topics":
        return {t["topic"]: len(t["partitions"]) for t in client.describe_topics()}
    if name == "groups":
        return sorted(found[0] for found in client.list_consumer_groups())
    if name == "group":
        return described(client, *arguments)
    if name == "forget":
        return sum(raise_for(error) for _, error in client.delete_consumer_groups(list(arguments)))
    return rule_step(client, name, *arguments)


def raise_for(error):
    if error.errno:
        raise error
    return 1


def described(client, group_id, topic):
    (told,) = client.describe_consumer_groups([group_id])
    offsets = client.list_consumer_group_offsets(group_id)
    return {
        "state": told.state,
        "members": len(told.members),
        "offsets": {place.partition: at.offset for place, at in offsets.items() if place.topic == topic},
    }


def rule_step(client, name, principal, topic=None):
    rights = admin.ACLOperation, admin.ACLPermissionType
    if name == "allow":
        pattern = admin.ResourcePattern(admin.ResourceType.TOPIC, topic, admin.ACLResourcePatternType.PREFIXED)
        rule = admin.ACL(principal, "*", rights[0].READ, rights[1].ALLOW, pattern)
        return len(client.create_acls([rule])["succeeded"])
    anything = admin.ResourcePatternFilter(admin.ResourceType.ANY, None, admin.ACLResourcePatternType.ANY)
    wanted = admin.ACLFilter(principal, None, rights[0].ANY, rights[1].ANY, anything)
    if name == "rules":
        rules, error = client.describe_acls(wanted)
        raise_for(error)
        return [
            [rule.operation, rule.resource_pattern.pattern_type, rule.resource_pattern.resource_name]
            for rule in rules
        ]
    if name == "disallow":
        ((_, gone, error),) = client.delete_acls([wanted])
        raise_for(error)
        return len(gone)
    raise ValueError(name)


def administer(work):
    client = admin.KafkaAdminClient(**settings(work))
    for name, *arguments in work["steps"]:
        job.tell({"step": name, "result": step(client, name, *arguments)})


if __name__ == "__main__":
    job.run(
        sys.argv[1],
        {"produce": produce, "consume": consume, "time": time, "group": group, "admin": administer},
    )
