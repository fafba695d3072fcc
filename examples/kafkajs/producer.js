// SPDX-License-Identifier: Apache-2.0
// Sends three orders over the Kafka protocol. Nothing here is specific to shmbus.
//
//     node producer.js [HOST:PORT]
'use strict';

const { Kafka, Partitioners } = require('kafkajs');

async function main() {
  const kafka = new Kafka({ brokers: [process.argv[2] || 'localhost:9092'] });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const messages = ['tea', 'cake', 'jam'].map((item, index) => ({
    key: `order-${index}`,
    value: JSON.stringify({ item }),
  }));
  await producer.send({ topic: 'orders', messages });
  await producer.disconnect();
}

main().catch((error) => {
  console.error(error.message);
  process.exit(1);
});
