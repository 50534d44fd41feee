// Prints how many empty jobs per second pass through one queue, with 32 producers and 32 workers on connections of their own.
//
//   node rate.mjs PORT QUEUE SECONDS

import { setTimeout } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

const [port, name, seconds] = process.argv.slice(2);
const connection = { host: '127.0.0.1', port: Number(port) };
const PAIRS = 32;
let completed = 0;

async function produce() {
  const queue = new Queue(name, { connection });
  for (;;) await queue.add('job', {}, { removeOnComplete: true });
}

for (let pair = 0; pair < PAIRS; pair++) {
  new Worker(name, async () => {}, { connection }).on('completed', () => completed++);
  produce();
}
await setTimeout(1500);
completed = 0;
await setTimeout(seconds * 1000);
console.log(completed / seconds);
process.exit(0);
