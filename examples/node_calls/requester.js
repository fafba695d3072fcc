// SPDX-License-Identifier: Apache-2.0
// Calls a service through the Kafka listener of busd, with @platformatic/kafka. Copy this module.
//
//     const reply = await call('shout', 'hello');
//
// For many calls, keep the connections open:
//
//     await using shout = new Requester('shout');
//     const reply = await shout.request('hello');
//
// A request is a string or a Buffer, and a reply is a Buffer or null. A call fails with the
// server's error, or after `timeout` milliseconds. The other options are those of the Kafka client,
// such as `bootstrapBrokers` and `sasl`.
'use strict';

const { randomUUID } = require('node:crypto');
const { Consumer, FetchIsolationLevels, Producer } = require('@platformatic/kafka');

class Requester {
  constructor(service, { timeout = 5000, replyTopic = `${service}.replies`, ...options } = {}) {
    const bootstrapBrokers = [process.env.BUS_KAFKA_ADDRESS || '127.0.0.1:9092'];
    const settings = { clientId: 'requester', bootstrapBrokers, ...options };
    Object.assign(this, { service, timeout, replyTopic });

    this.producer = new Producer(settings);
    // The client demands a group, but never joins it, because we fetch the replies ourselves.
    const isolationLevel = FetchIsolationLevels.READ_UNCOMMITTED;
    this.consumer = new Consumer({ ...settings, groupId: 'unused', isolationLevel });
    this.consumer.topics.track(replyTopic);

    this.pending = new Map(); // the calls that wait for a reply, by their correlation ids
    this.start = null; // while replies are read: a promise of the first offset
  }

  async request(value) {
    const id = randomUUID();
    const result = Promise.withResolvers();
    const timer = setTimeout(
      () => result.reject(new Error(`no reply within ${this.timeout} ms; does a server run?`)),
      this.timeout,
    );

    this.pending.set(id, result);
    this.send(id, value).catch(result.reject);
    try {
      return await result.promise;
    } catch (cause) {
      throw new Error(`${this.service}: ${cause.message}`, { cause });
    } finally {
      clearTimeout(timer);
      this.pending.delete(id);
    }
  }

  async close() {
    this.failAll(new Error('the requester was closed'));
    await Promise.all([this.producer.close(), this.consumer.close()]);
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }

  async send(id, value) {
    // No server starts the request after this time, by the clock of the broker.
    const deadline = Buffer.alloc(8);
    deadline.writeBigInt64BE(BigInt(Date.now() + this.timeout));
    const headers = new Map([
      [Buffer.from('kafka_correlationId'), Buffer.from(id)],
      [Buffer.from('kafka_replyTopic'), Buffer.from(this.replyTopic)],
      [Buffer.from('kafka_replyPartition'), Buffer.alloc(4)],
      [Buffer.from('bus_deadline'), deadline],
    ]);

    // The end of the replies must be known first, or a quick reply could lie before it.
    if (!this.start) {
      this.start = this.consumer.listOffsets({ topics: [this.replyTopic] });
      this.readReplies();
    }
    await this.start;
    const messages = [{ topic: this.service, value: Buffer.from(value), headers }];
    await this.producer.send({ messages });
  }

  async readReplies() {
    try {
      let offset = (await this.start).get(this.replyTopic)[0];
      while (this.pending.size > 0) {
        for (const batch of await this.fetch(offset)) {
          batch.records.forEach((record) => this.deliver(record));
          offset = batch.firstOffset + BigInt(batch.lastOffsetDelta + 1);
        }
      }
    } catch (error) {
      this.failAll(error);
    }
    this.start = null;
  }

  async fetch(fetchOffset) {
    const metadata = await this.consumer.metadata({ topics: [this.replyTopic] });
    const topic = metadata.topics.get(this.replyTopic);
    const epochs = { currentLeaderEpoch: -1, lastFetchedEpoch: -1 };
    const partitions = [{ partition: 0, fetchOffset, partitionMaxBytes: 1 << 20, ...epochs }];

    const { responses } = await this.consumer.fetch({
      node: topic.partitions[0].leader,
      topics: [{ topicId: topic.id, partitions }],
      maxWaitTime: 100, // close() and the next call may have to wait for this fetch
    });
    return responses.flatMap((response) => response.partitions[0].records || []);
  }

  // The topic also has the replies to other callers.
  deliver(record) {
    const headers = new Map(record.headers.map(([name, value]) => [String(name), value]));
    const id = String(headers.get('kafka_correlationId'));
    const result = this.pending.get(id);
    if (!result) return;

    this.pending.delete(id);
    if (headers.has('bus_error')) result.reject(new Error(String(headers.get('bus_error'))));
    else result.resolve(record.value);
  }

  failAll(error) {
    this.pending.forEach((result) => result.reject(error));
    this.pending.clear();
  }
}

async function call(service, value, options) {
  const requester = new Requester(service, options);
  try {
    return await requester.request(value);
  } finally {
    await requester.close();
  }
}

module.exports = { Requester, call };
