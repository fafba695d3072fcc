// SPDX-License-Identifier: Apache-2.0
// Runs a job from kafka_clients.py with kafkajs; see JOBS.md.
'use strict';

const fs = require('fs');
const {
  AclOperationTypes,
  AclPermissionTypes,
  AclResourceTypes,
  AssignerProtocol,
  CompressionCodecs,
  CompressionTypes,
  ConfigResourceTypes,
  Kafka,
  logLevel,
  ResourcePatternTypes,
} = require('kafkajs');
const lz4 = require('lz4js');
const snappy = require('kafkajs-snappy');
const zstd = require('@bokuweb/zstd-wasm');
const { decode, encode, emit, run } = require('./job');

const CODECS = {
  none: CompressionTypes.None,
  gzip: CompressionTypes.GZIP,
  snappy: CompressionTypes.Snappy,
  lz4: CompressionTypes.LZ4,
  zstd: CompressionTypes.ZSTD,
};

// kafkajs includes only gzip. Register the other codecs as its documentation describes.
CompressionCodecs[CompressionTypes.Snappy] = snappy;
CompressionCodecs[CompressionTypes.LZ4] = () => ({
  compress: async (encoder) => Buffer.from(lz4.compress(encoder.buffer)),
  decompress: async (buffer) => Buffer.from(lz4.decompress(buffer)),
});
CompressionCodecs[CompressionTypes.ZSTD] = () => ({
  compress: async (encoder) => Buffer.from(zstd.compress(encoder.buffer, 3)),
  decompress: async (buffer) => Buffer.from(zstd.decompress(buffer)),
});

function open(work) {
  const options = {
    clientId: 'interop-kafkajs',
    brokers: work.servers.split(','),
    logLevel: logLevel.ERROR,
    retry: work.retry || { retries: 8 },
  };
  const { protocol = 'PLAINTEXT', mechanism, user, password, ca } = work.security || {};
  if (protocol.endsWith('SSL')) options.ssl = ca ? { ca: [fs.readFileSync(ca, 'utf8')] } : true;
  if (protocol.startsWith('SASL'))
    options.sasl = { mechanism: mechanism.toLowerCase(), username: user, password };
  return new Kafka(options);
}

// The response has only the base offset of each partition; its records follow in order.
async function produce(work) {
  const producer = open(work).producer({
    idempotent: work.idempotent || false,
    maxInFlightRequests: work.idempotent ? 1 : null,
  });
  await producer.connect();
  const last = {};
  const positions = [];
  const messages = work.records.map((record) => ({
    partition: record.partition,
    key: decode(record.key),
    value: decode(record.value),
    timestamp: record.timestamp === undefined ? undefined : String(record.timestamp),
    headers: headersOf(record),
  }));
  const result = await producer.send({
    topic: work.topic,
    acks: work.acks === undefined ? -1 : work.acks,
    compression: CODECS[work.codec || 'none'],
    messages,
  });
  for (const one of result) last[one.partition] = Number(one.baseOffset);
  for (const record of work.records) {
    positions.push({ partition: record.partition, offset: last[record.partition] });
    last[record.partition] += 1;
  }
  positions.forEach(emit);
  await producer.disconnect();
}

async function tick(work) {
  const producer = open(work).producer({ idempotent: true });
  await producer.connect();
  for (let number = 0; ; number += 1) {
    const messages = [{ partition: number % work.partitions, value: String(number) }];
    await producer.send({ topic: work.topic, messages });
    emit({ event: 'sent' });
    await new Promise((resolve) => setTimeout(resolve, work.pause_ms));
  }
}

// Concurrent calls, as a web server makes them.
async function scatter(work) {
  const producer = open(work).producer({ idempotent: true, retry: work.retry });
  await producer.connect();
  const send = (value) => producer.send({ topic: work.topic, messages: [{ value }] });
  await Promise.all(work.values.map(send));
  await producer.disconnect();
}

// A repeated header name maps to a list of values.
function headersOf(record) {
  const headers = {};
  for (const [name, value] of record.headers || [])
    headers[name] = name in headers ? [].concat(headers[name], [decode(value)]) : decode(value);
  return headers;
}

function toRecord(partition, message) {
  const headers = [];
  for (const [name, value] of Object.entries(message.headers || {}))
    for (const one of [].concat(value)) headers.push([name, encode(one)]);
  return {
    partition,
    offset: Number(message.offset),
    timestamp: Number(message.timestamp),
    key: encode(message.key),
    value: encode(message.value),
    headers,
  };
}

// kafkajs can consume only in a group, so use a private one. Starts at work.from, or at the
// beginning.
async function consume(work) {
  const kafka = open(work);
  const consumer = kafka.consumer({
    groupId: `interop-kafkajs-${process.pid}`,
    sessionTimeout: 60000, // it commits nothing, so it would read everything again after a timeout
    heartbeatInterval: 500,
    maxWaitTimeInMs: 500, // it sends no heartbeat while it waits for records
    maxBytes: 50000000,
  });
  await consumer.connect();
  await consumer.subscribe({ topics: [work.topic], fromBeginning: true });
  let left = work.count;
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, (event) => reject(event.payload.error));
    consumer
      .run({
        autoCommit: false,
        eachMessage: async ({ partition, message }) => {
          if (left <= 0 || !work.partitions.includes(partition)) return;
          if (Number(message.offset) < (work.from || 0)) return;
          emit(toRecord(partition, message));
          left -= 1;
          if (left === 0) resolve();
        },
      })
      .catch(reject);
    if (work.from) {
      work.partitions.forEach((partition) => {
        consumer.seek({ topic: work.topic, partition, offset: String(work.from) });
      });
    }
  });
  await consumer.disconnect();
}

async function time(work) {
  const admin = open(work).admin();
  await admin.connect();
  const result = await admin.fetchTopicOffsetsByTimestamp(work.topic, work.timestamp);
  const found = result.find((one) => one.partition === work.partition);
  emit({ offset: Number(found.offset) });
  await admin.disconnect();
}

async function group(work) {
  const consumer = open(work).consumer({
    groupId: work.group,
    sessionTimeout: work.session_ms || 6000,
    heartbeatInterval: 500,
    maxWaitTimeInMs: 500, // it sends no heartbeat while it waits for records
    rebalanceTimeout: 10000,
    retry: work.retry,
    ...(work.assignor === 'range' ? { partitionAssigners: [rangeAssigner] } : {}),
  });
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    const partitions = Object.values(payload.memberAssignment)
      .flat()
      .sort((a, b) => a - b);
    emit({ event: 'assigned', partitions });
  });
  consumer.on(consumer.events.REBALANCING, () => emit({ event: 'revoked', partitions: [] }));
  await consumer.connect();
  await consumer.subscribe({ topics: work.topics, fromBeginning: true });
  const ended = new Promise((resolve) => process.once('SIGTERM', resolve));
  await consumer.run({
    autoCommit: Boolean(work.auto_commit),
    eachMessage: async ({ topic, partition, message }) => {
      emit({ event: 'record', ...toRecord(partition, message) });
      if (work.auto_commit) return;
      await consumer.commitOffsets([
        { topic, partition, offset: String(Number(message.offset) + 1) },
      ]);
    },
  });
  await ended;
  await consumer.disconnect();
}

async function transact(work) {
  const producer = open(work).producer({ transactionalId: work.id, idempotent: true });
  await producer.connect();
  for (const { records, commits } of work.transactions) {
    const transaction = await producer.transaction();
    const messages = records.map(({ partition, value }) => ({ partition, value: decode(value) }));
    await transaction.send({ topic: work.topic, messages });
    await (commits ? transaction.commit() : transaction.abort());
  }
  await producer.disconnect();
}

// Runs one transaction, and returns true if it has committed. Each partition gets its own send(),
// because kafkajs retries by broker, and so repeats or omits a partition whose leader has changed.
async function copyBatch(work, producer, batch, end, number) {
  const txn = `${work.name}.${number}`;
  const transaction = await producer.transaction();
  for (let partition = 0; partition < work.partitions; partition += 1) {
    const messages = batch
      .filter(({ offset }) => offset % work.partitions === partition)
      .map(({ value }) => ({ partition, value: `${value}/${txn}` }));
    if (messages.length) await transaction.send({ topic: work.output, messages });
  }
  const topics = [{ topic: work.input, partitions: [end] }];
  await transaction.sendOffsets({ consumerGroupId: work.group, topics });
  const commits = number % 5 !== 0;
  if (commits) emit({ event: 'committing', txn, count: batch.length });
  await (commits ? transaction.commit() : transaction.abort());
  emit({ event: commits ? 'committed' : 'aborted', txn });
  return commits;
}

// kafkajs predates KIP-447 and KIP-360. So a group has one transactional id, which is initialized
// before the offsets are fetched, and any error ends the process.
async function transform(work) {
  const kafka = open(work);
  const retry = work.retry || { retries: 20, initialRetryTime: 50, maxRetryTime: 200 };
  const producer = kafka.producer({
    transactionalId: work.id,
    transactionTimeout: work.timeout_ms,
    idempotent: true,
    retry,
  });
  await producer.connect();
  await (await producer.transaction()).abort();
  const consumer = kafka.consumer({
    groupId: work.group,
    sessionTimeout: work.session_ms,
    heartbeatInterval: 200,
    maxWaitTimeInMs: 100,
    retry,
  });
  await consumer.connect();
  await consumer.subscribe({ topics: [work.input], fromBeginning: true });
  const ends = {}; // after a rebalance, kafkajs does not wait for the offsets of the last commit
  let number = 0;
  async function copy({ partition, messages }) {
    const batch = messages.filter(({ offset }) => Number(offset) >= (ends[partition] || 0));
    if (!batch.length) return;
    ends[partition] = Number(batch.at(-1).offset) + 1;
    const end = { partition, offset: String(ends[partition]) };
    do number += 1;
    while (!(await copyBatch(work, producer, batch, end, number)));
  }
  await new Promise((_, reject) => {
    consumer.on(consumer.events.CRASH, (event) => reject(event.payload.error));
    const eachBatch = ({ batch }) => new Promise((resolve) => copy(batch).then(resolve, reject));
    consumer.run({ autoCommit: false, eachBatch }).catch(reject);
  });
}

// Kafka's range assignor, which kafkajs lacks. It needs one to join a group with the other clients.
const rangeAssigner = ({ cluster }) => ({
  name: 'range',
  version: 1,
  async assign({ members, topics }) {
    const ids = members.map(({ memberId }) => memberId).sort();
    const plan = Object.fromEntries(ids.map((id) => [id, {}]));
    for (const topic of topics) {
      const partitions = cluster
        .findTopicPartitionMetadata(topic)
        .map((p) => p.partitionId)
        .sort((a, b) => a - b);
      const each = Math.floor(partitions.length / ids.length);
      const more = partitions.length % ids.length;
      ids.forEach((id, i) => {
        const first = i * each + Math.min(i, more);
        plan[id][topic] = partitions.slice(first, first + each + (i < more ? 1 : 0));
      });
    }
    return ids.map((id) => ({
      memberId: id,
      memberAssignment: AssignerProtocol.MemberAssignment.encode({
        version: 0,
        assignment: plan[id],
        userData: Buffer.alloc(0),
      }),
    }));
  },
  protocol({ topics }) {
    return {
      name: 'range',
      metadata: AssignerProtocol.MemberMetadata.encode({
        version: 0,
        topics,
        userData: Buffer.alloc(0),
      }),
    };
  },
});

async function step(admin, name, ...args) {
  const entries = (config) =>
    Object.entries(config).map(([n, value]) => ({ name: n, value: String(value) }));
  switch (name) {
    case 'create':
      return admin.createTopics({
        topics: [
          {
            topic: args[0],
            numPartitions: args[1],
            replicationFactor: 1,
            configEntries: entries(args[2]),
          },
        ],
        waitForLeaders: true,
      });
    case 'grow':
      return admin.createPartitions({ topicPartitions: [{ topic: args[0], count: args[1] }] });
    case 'delete':
      await admin.deleteTopics({ topics: args });
      return true;
    case 'alter':
      await admin.alterConfigs({
        validateOnly: false,
        resources: [
          { type: ConfigResourceTypes.TOPIC, name: args[0], configEntries: entries(args[1]) },
        ],
      });
      return true;
    case 'configs': {
      const result = await admin.describeConfigs({
        includeSynonyms: false,
        resources: [{ type: ConfigResourceTypes.TOPIC, name: args[0] }],
      });
      return Object.fromEntries(
        result.resources[0].configEntries.map((e) => [e.configName, e.configValue]),
      );
    }
    case 'topics': {
      const result = await admin.fetchTopicMetadata();
      return Object.fromEntries(result.topics.map((t) => [t.name, t.partitions.length]));
    }
    case 'groups':
      return (await admin.listGroups()).groups.map((g) => g.groupId).sort();
    case 'trim':
      await admin.fetchTopicOffsets(args[0]); // deleteTopicRecords() needs the leader cached
      return admin.deleteTopicRecords({
        topic: args[0],
        partitions: [{ partition: args[1], offset: String(args[2]) }],
      });
    case 'group': {
      const {
        groups: [result],
      } = await admin.describeGroups([args[0]]);
      const [{ partitions }] = await admin.fetchOffsets({ groupId: args[0], topics: [args[1]] });
      const committed = partitions
        .filter((one) => one.offset !== '-1')
        .map((one) => [one.partition, Number(one.offset)]);
      return {
        state: result.state,
        members: result.members.length,
        offsets: Object.fromEntries(committed),
      };
    }
    case 'move': {
      const partitions = [{ partition: args[2], offset: String(args[3]) }];
      return admin.setOffsets({ groupId: args[0], topic: args[1], partitions });
    }
    case 'forget':
      return admin.deleteGroups(args);
    default:
      return aclStep(admin, name, ...args);
  }
}

async function aclStep(admin, name, principal, topic) {
  if (name === 'allow') {
    const acl = {
      resourceType: AclResourceTypes.TOPIC,
      resourceName: topic,
      resourcePatternType: ResourcePatternTypes.PREFIXED,
      principal,
      host: '*',
      operation: AclOperationTypes.READ,
      permissionType: AclPermissionTypes.ALLOW,
    };
    return admin.createAcls({ acl: [acl] });
  }
  const filter = {
    resourceType: AclResourceTypes.ANY,
    resourcePatternType: ResourcePatternTypes.ANY,
    principal,
    operation: AclOperationTypes.ANY,
    permissionType: AclPermissionTypes.ANY,
  };
  if (name === 'rules') {
    const { resources } = await admin.describeAcls(filter);
    return resources.flatMap((one) =>
      one.acls.map((acl) => [acl.operation, one.resourcePatternType, one.resourceName]),
    );
  }
  if (name === 'disallow') {
    const {
      filterResponses: [result],
    } = await admin.deleteAcls({ filters: [filter] });
    return result.matchingAcls.length;
  }
  throw new Error(`unknown step ${name}`);
}

async function administer(work) {
  const admin = open(work).admin();
  await admin.connect();
  for (const [name, ...args] of work.steps)
    emit({ step: name, result: await step(admin, name, ...args) });
  await admin.disconnect();
}

const operations = {
  produce,
  tick,
  scatter,
  consume,
  time,
  group,
  transact,
  transform,
  admin: administer,
};
zstd.init().then(() => run(operations));
