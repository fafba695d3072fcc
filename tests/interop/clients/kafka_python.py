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
        result = future.get(60)
        job.emit({"partition": result.partition, "offset": result.offset})
    producer.close()


def to_record(message):
    return job.record(
        message.partition,
        message.offset,
        message.timestamp,
        message.key,
        message.value,
        message.headers,
    )


def consume(work):
    consumer = kafka.KafkaConsumer(
        **settings(work, consumer_timeout_ms=60000, enable_auto_commit=False)
    )
    assigned = [kafka.TopicPartition(work["topic"], partition) for partition in work["partitions"]]
    consumer.assign(assigned)
    for partition in assigned:
        consumer.seek(partition, work.get("from", 0))
    left = work["count"]
    while left > 0:
        job.emit(to_record(next(consumer)))
        left -= 1
    consumer.close()


def time(work):
    consumer = kafka.KafkaConsumer(**settings(work))
    partition = kafka.TopicPartition(work["topic"], work["partition"])
    found = consumer.offsets_for_times({partition: work["timestamp"]})[partition]
    job.emit({"offset": found.offset if found else -1})
    consumer.close()


class Listener(kafka.ConsumerRebalanceListener):
    def on_partitions_assigned(self, assigned):
        job.emit({"event": "assigned", "partitions": sorted(p.partition for p in assigned)})

    def on_partitions_revoked(self, revoked):
        job.emit({"event": "revoked", "partitions": sorted(p.partition for p in revoked)})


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
                job.emit({"event": "record", **to_record(message)})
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
        resource = admin.ConfigResource(admin.ConfigResourceType.TOPIC, arguments[0])
        result = client.describe_configs([resource])[0].resources[0]
        return {entry[0]: entry[1] for entry in result[4]}
    if name == "topics":
        return {t["topic"]: len(t["partitions"]) for t in client.describe_topics()}
    if name == "groups":
        return sorted(found[0] for found in client.list_consumer_groups())
    if name == "group":
        return describe_group(client, *arguments)
    if name == "forget":
        return sum(raise_for(error) for _, error in client.delete_consumer_groups(list(arguments)))
    return acl_step(client, name, *arguments)


def raise_for(error):
    if error.errno:
        raise error
    return 1


def describe_group(client, group_id, topic):
    (result,) = client.describe_consumer_groups([group_id])
    offsets = client.list_consumer_group_offsets(group_id)
    return {
        "state": result.state,
        "members": len(result.members),
        "offsets": {tp.partition: at.offset for tp, at in offsets.items() if tp.topic == topic},
    }


def acl_step(client, name, principal, topic=None):
    rights = admin.ACLOperation, admin.ACLPermissionType
    if name == "allow":
        pattern = admin.ResourcePattern(
            admin.ResourceType.TOPIC, topic, admin.ACLResourcePatternType.PREFIXED
        )
        acl = admin.ACL(principal, "*", rights[0].READ, rights[1].ALLOW, pattern)
        return len(client.create_acls([acl])["succeeded"])
    anything = admin.ResourcePatternFilter(
        admin.ResourceType.ANY, None, admin.ACLResourcePatternType.ANY
    )
    acl_filter = admin.ACLFilter(principal, None, rights[0].ANY, rights[1].ANY, anything)
    if name == "rules":
        acls, error = client.describe_acls(acl_filter)
        raise_for(error)
        return [
            [acl.operation, acl.resource_pattern.pattern_type, acl.resource_pattern.resource_name]
            for acl in acls
        ]
    if name == "disallow":
        ((_, deleted, error),) = client.delete_acls([acl_filter])
        raise_for(error)
        return len(deleted)
    raise ValueError(name)


def administer(work):
    client = admin.KafkaAdminClient(**settings(work))
    for name, *arguments in work["steps"]:
        job.emit({"step": name, "result": step(client, name, *arguments)})


if __name__ == "__main__":
    job.run(
        sys.argv[1],
        {"produce": produce, "consume": consume, "time": time, "group": group, "admin": administer},
    )
