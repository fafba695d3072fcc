// SPDX-License-Identifier: Apache-2.0
// Shared code of the JavaScript clients: reads a job as JSON and prints results as JSON lines.
'use strict';

const fs = require('fs');

const decode = (text) => (text === null || text === undefined ? null : Buffer.from(text, 'base64'));
const encode = (data) =>
  data === null || data === undefined ? null : Buffer.from(data).toString('base64');
const stamp = (line) => (line.event ? { ...line, time_ns: Number(process.hrtime.bigint()) } : line);
const emit = (line) => fs.writeSync(1, `${JSON.stringify(stamp(line))}\n`);

// Runs the job in the file named by the first argument.
async function run(operations) {
  const work = JSON.parse(fs.readFileSync(process.argv[2], 'utf8'));
  try {
    await operations[work.op](work);
    process.exit(0);
  } catch (error) {
    process.stderr.write(`${error.stack || error}\n${(error.errors || []).join('\n')}\n`);
    process.exit(1);
  }
}

module.exports = { decode, encode, emit, run };
