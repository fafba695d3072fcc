// SPDX-License-Identifier: Apache-2.0
// Reads and writes MCAP files with the format's own library, for library.py.
//
//   read FILE           prints the contents as JSON; bytes are strings of Latin-1
//   write FILE          writes the contents on stdin, which have the same form, and "options"

const { execFileSync } = require("node:child_process");
const assert = require("node:assert");
const fs = require("node:fs");
const mcap = require("@mcap/core");
const zstd = require("@foxglove/wasm-zstd");

const toText = (bytes) => Buffer.from(bytes).toString("latin1");
const toBytes = (text) => Buffer.from(text, "latin1");
const decompressHandlers = { zstd: (bytes, size) => zstd.decompress(bytes, Number(size)) };
const compressors = {
  zstd: (bytes) => zstd.compress(bytes),
  lz4: (input) => execFileSync("lz4", ["-c"], { input }),
};

function countStreamed(bytes) {
  const reader = new mcap.McapStreamReader({ decompressHandlers, validateCrcs: true });
  let count = 0;
  reader.append(bytes);
  for (let record; (record = reader.nextRecord()); ) count += record.type === "Message";
  assert(reader.done());
  return count;
}

async function read(path) {
  const bytes = fs.readFileSync(path);
  const readable = {
    size: async () => BigInt(bytes.length),
    read: async (offset, size) => bytes.subarray(Number(offset), Number(offset + size)),
  };
  const reader = await mcap.McapIndexedReader.Initialize({ readable, decompressHandlers });
  const ids = [...reader.channelsById.keys()];
  const channels = [...reader.channelsById.values()].map((channel) => {
    const schema = reader.schemasById.get(channel.schemaId);
    return {
      topic: channel.topic,
      encoding: channel.messageEncoding,
      metadata: Object.fromEntries(channel.metadata),
      schema: [schema.name, schema.encoding, toText(schema.data)],
    };
  });
  const messages = [];
  for await (const message of reader.readMessages({ validateCrcs: true })) {
    assert.equal(message.publishTime, message.logTime);
    messages.push([ids.indexOf(message.channelId), String(message.logTime), toText(message.data)]);
  }
  const attachments = [];
  for await (const { name, mediaType, data } of reader.readAttachments())
    attachments.push({ name, mediaType, data: toText(data) });

  const { statistics } = reader;
  assert(reader.footer.summaryCrc && reader.summaryOffsetsByOpcode.size);
  assert.equal(countStreamed(bytes), messages.length);
  assert.equal(statistics.messageCount, messages.length);
  assert.equal(statistics.attachmentCount, attachments.length);
  assert.equal(statistics.chunkCount, reader.chunkIndexes.length);
  assert.equal(statistics.messageStartTime, messages.at(0)?.[1] ?? 0);
  assert.equal(statistics.messageEndTime, messages.at(-1)?.[1] ?? 0);
  const chunks = reader.chunkIndexes.map((index) => index.compression);
  const { profile } = reader.header;
  console.log(JSON.stringify({ profile, channels, messages, attachments, chunks }));
}

async function write(path) {
  const file = JSON.parse(fs.readFileSync(0, "utf8"));
  const { compression, padding = 0, ...options } = file.options;
  if (compression)
    options.compressChunk = (bytes) => ({
      compression,
      compressedData: compressors[compression](bytes),
    });
  const writable = new mcap.TempBuffer();
  const writer = new mcap.McapWriter({ writable, ...options });
  await writer.start({ profile: file.profile, library: "test" });
  for (const { data, ...names } of file.attachments ?? [])
    await writer.addAttachment({ ...names, logTime: 0n, createTime: 0n, data: toBytes(data) });
  const ids = [];
  for (const { topic, encoding: messageEncoding, metadata: pairs, schema } of file.channels) {
    const [name, encoding, data] = schema ?? [];
    const schemaId = name ? await writer.registerSchema({ name, encoding, data: toBytes(data) }) : 0;
    const metadata = new Map(Object.entries(pairs));
    ids.push(await writer.registerChannel({ topic, messageEncoding, metadata, schemaId }));
  }
  for (const [channel, time, text] of file.messages)
    await writer.addMessage({
      channelId: ids[channel],
      sequence: 0,
      logTime: BigInt(time),
      publishTime: 0n,
      data: toBytes(text.padEnd(padding)),
    });
  await writer.end();
  fs.writeFileSync(path, writable.get());
}

zstd.isLoaded.then(() => ({ read, write })[process.argv[2]](process.argv[3]));
