// SPDX-License-Identifier: Apache-2.0
// Runs a job from kafka_clients.py with @platformatic/kafka; see JOBS.md. This client supports only
// the newer, flexible request versions, which none of the other clients use.
'use strict';

const fs = require('fs');
const {
  AclOperations,
  AclPermissionTypes,
  Admin,
  ConfigResourceTypes,
  Consumer,
  IncrementalAlterConfigOperationTypes,
  Producer,
  ResourcePatternTypes,
  ResourceTypes,
} = require('@platformatic/kafka');
const { decode, encode, emit, run } = require('./job');

function settings(work, more) {
  const options = { clientId: 'interop-platformatic', bootstrapBrokers: [work.servers], ...more };
  const { protocol = 'PLAINTEXT', mechanism, user, password, ca } = work.security || {};
  if (protocol.endsWith('SSL')) options.tls = ca ? { ca: [fs.readFileSync(ca, 'utf8')] } : {};
  if (protocol.startsWith('SASL')) options.sasl = { mechanism, username: user, password };
  return options;
}

// The response has only the base offset of each partition; its records follow in order.
async function produce(work) {
  const producer = new Producer(
    settings(work, { idempotent: work.idempotent || false, autocreateTopics: true }),
  );
  const messages = work.records.map((record) => ({
    topic: work.topic,
    partition: record.partition,
    key: decode(record.key) ?? undefined,
    value: decode(record.value) ?? undefined,
    timestamp: record.timestamp === undefined ? undefined : BigInt(record.timestamp),
    headers: new Map(
      (record.headers || []).map(([name, value]) => [Buffer.from(name), decode(value)]),
    ),
  }));
  const result = await producer.send({
    messages,
    acks: work.acks === undefined ? -1 : work.acks,
    compression: work.codec || 'none',
  });
  const next = Object.fromEntries(result.offsets.map((one) => [one.partition, Number(one.offset)]));
  for (const { partition } of work.records) {
    emit({ partition, offset: next[partition] });
    next[partition] += 1;
  }
  await producer.close();
}

async function transact(work) {
  // By default, this client claims the producer id 0, which is fenced if the id was used before.
  const identity = { transactionalId: work.id, producerId: -1n, producerEpoch: -1 };
  const producer = new Producer(settings(work, { idempotent: true, ...identity }));
  for (const { records, commits } of work.transactions) {
    const transaction = await producer.beginTransaction();
    const messages = records.map((r) => ({ ...r, topic: work.topic, value: decode(r.value) }));
    await transaction.send({ messages });
    await (commits ? transaction.commit() : transaction.abort());
  }
  await producer.close();
}

function toRecord(message) {
  return {
    partition: message.partition,
    offset: Number(message.offset),
    timestamp: Number(message.timestamp),
    key: encode(message.key),
    value: encode(message.value),
    headers: [...message.headers].map(([name, value]) => [name.toString(), encode(value)]),
  };
}

// This client can consume only in a group, so use a private one.
async function consume(work) {
  const consumer = new Consumer(
    settings(work, {
      groupId: `interop-platformatic-${process.pid}`,
      sessionTimeout: 6000,
      heartbeatInterval: 500,
      maxWaitTime: 500,
    }),
  );
  const offsets = work.partitions.map((partition) => ({
    topic: work.topic,
    partition,
    offset: BigInt(work.from || 0),
  }));
  const start = work.from ? { mode: 'manual', offsets } : { mode: 'earliest' };
  const stream = await consumer.consume({ topics: [work.topic], autocommit: false, ...start });
  let left = work.count;
  for await (const message of stream) {
    if (!work.partitions.includes(message.partition) || Number(message.offset) < (work.from || 0))
      continue;
    emit(toRecord(message));
    left -= 1;
    if (left === 0) break;
  }
  await consumer.close(true);
}

async function time(work) {
  const admin = new Admin(settings(work));
  const partitions = [{ partitionIndex: work.partition, timestamp: BigInt(work.timestamp) }];
  const result = await admin.listOffsets({ topics: [{ name: work.topic, partitions }] });
  emit({ offset: Number(result[0].partitions[0].offset) });
  await admin.close();
}

// Kafka's range assignor, which this client lacks. It needs one to join a group with the others.
function range(_current, members, topics, metadata) {
  const ids = [...members.keys()].sort();
  const plan = ids.map((memberId) => ({ memberId, assignments: new Map() }));
  for (const topic of topics) {
    const count = metadata.topics.get(topic).partitionsCount;
    ids.forEach((_id, i) => {
      const first = Math.floor((count * i) / ids.length);
      const next = Math.floor((count * (i + 1)) / ids.length);
      const partitions = Array.from({ length: next - first }, (_, n) => first + n);
      plan[i].assignments.set(topic, { topic, partitions });
    });
  }
  return plan;
}

async function group(work) {
  const consumer = new Consumer(
    settings(work, {
      groupId: work.group,
      sessionTimeout: work.session_ms || 6000,
      rebalanceTimeout: 10000,
      heartbeatInterval: 500,
      maxWaitTime: 500,
      // The client omits a field in later versions.
      protocols: [{ name: work.assignor || 'range', version: 0 }],
      partitionAssigner: range,
    }),
  );
  consumer.on('consumer:group:rebalance', () => emit({ event: 'revoked', partitions: [] }));
  consumer.on('consumer:group:join', ({ assignments }) => {
    const partitions = (assignments || []).flatMap((one) => one.partitions).sort((a, b) => a - b);
    emit({ event: 'assigned', partitions });
  });
  const stream = await consumer.consume({
    topics: work.topics,
    mode: 'committed',
    fallbackMode: 'earliest',
    autocommit: false,
  });
  const ended = new Promise((resolve) => {
    process.once('SIGTERM', resolve);
  });
  const reading = (async () => {
    for await (const message of stream) {
      emit({ event: 'record', ...toRecord(message) });
      // A rebalance can overtake the commit. The next owner then reads the record again.
      await message.commit().catch((error) => {
        const causes = ['ILLEGAL_GENERATION', 'REBALANCE_IN_PROGRESS'];
        if (!causes.some((cause) => error.findBy?.('apiId', cause))) throw error;
      });
    }
  })();
  await Promise.race([ended, reading]);
  await consumer.close(true);
}

async function step(admin, name, ...args) {
  const resource = { resourceType: ConfigResourceTypes.TOPIC, resourceName: args[0] };
  const entries = (config) =>
    Object.entries(config).map(([n, value]) => ({ name: n, value: String(value) }));
  switch (name) {
    case 'create':
      await admin.createTopics({
        topics: [args[0]],
        partitions: args[1],
        replicas: 1,
        configs: entries(args[2]),
      });
      return true;
    case 'grow':
      await admin.createPartitions({
        topics: [{ name: args[0], count: args[1], assignments: null }],
      });
      return true;
    case 'delete':
      await admin.deleteTopics({ topics: args });
      return true;
    case 'alter': {
      const configOperation = IncrementalAlterConfigOperationTypes.SET;
      const configs = entries(args[1]).map((entry) => ({ ...entry, configOperation }));
      await admin.incrementalAlterConfigs({ resources: [{ ...resource, configs }] });
      return true;
    }
    case 'configs': {
      const [result] = await admin.describeConfigs({ resources: [resource] });
      return Object.fromEntries(result.configs.map((one) => [one.name, one.value]));
    }
    case 'topics': {
      const { topics } = await admin.metadata({ topics: await admin.listTopics() });
      return Object.fromEntries(
        [...topics].map(([topic, result]) => [topic, result.partitionsCount]),
      );
    }
    case 'groups':
      return [...(await admin.listGroups({ types: ['classic', 'consumer'] })).keys()].sort();
    case 'trim': {
      const partitions = [{ partition: args[1], offset: BigInt(args[2]) }];
      const [result] = await admin.deleteRecords({ topics: [{ name: args[0], partitions }] });
      return Number(result.partitions[0].lowWatermark);
    }
    case 'group': {
      const result = (await admin.describeGroups({ groups: [args[0]] })).get(args[0]);
      const [{ topics }] = await admin.listConsumerGroupOffsets({ groups: [args[0]] });
      const partitions = topics.find((one) => one.name === args[1])?.partitions ?? [];
      const committed = partitions.map((one) => [one.partitionIndex, Number(one.committedOffset)]);
      return {
        state: result.state,
        members: result.members.size,
        offsets: Object.fromEntries(committed),
      };
    }
    case 'move': {
      const partitionOffsets = [{ partition: args[2], offset: BigInt(args[3]) }];
      return admin.alterConsumerGroupOffsets({
        groupId: args[0],
        topics: [{ name: args[1], partitionOffsets }],
      });
    }
    case 'forget':
      return admin.deleteGroups({ groups: args });
    default:
      return aclStep(admin, name, ...args);
  }
}

async function aclStep(admin, name, principal, topic) {
  if (name === 'allow') {
    const acl = {
      resourceType: ResourceTypes.TOPIC,
      resourceName: topic,
      resourcePatternType: ResourcePatternTypes.PREFIXED,
      principal,
      host: '*',
      operation: AclOperations.READ,
      permissionType: AclPermissionTypes.ALLOW,
    };
    return admin.createAcls({ creations: [acl] });
  }
  const filter = {
    resourceType: ResourceTypes.ANY,
    resourceName: null,
    resourcePatternType: ResourcePatternTypes.ANY,
    principal,
    host: null,
    operation: AclOperations.ANY,
    permissionType: AclPermissionTypes.ANY,
  };
  if (name === 'rules') {
    const result = await admin.describeAcls({ filter });
    return result.flatMap((one) =>
      one.acls.map((acl) => [acl.operation, one.resourcePatternType, one.resourceName]),
    );
  }
  if (name === 'disallow') return (await admin.deleteAcls({ filters: [filter] })).length;
  throw new Error(`unknown step ${name}`);
}

async function administer(work) {
  const admin = new Admin(settings(work));
  for (const [name, ...args] of work.steps)
    emit({ step: name, result: await step(admin, name, ...args) });
  await admin.close();
}

run({ produce, consume, time, group, transact, admin: administer });
