// A shop's background work on BullMQ: orders whose parts are children, reminders that are delayed, mails under a rate limit, reports
// that repeat, and a worker that dies with a job in its hands.
//
//   node shop.mjs ORDERS SECONDS PORT…
//
// It goes on until all is done and at least SECONDS have passed, then prints one line of JSON for each thing that has to hold. It does about
// errors what an application does: a job that could not be added is added again under its own name.

import { fork } from 'node:child_process';
import { FlowProducer, Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';

const PARTS = 3;
const MAILS_PER_SECOND = 50;
// Mails that are added at once: far faster than they may be sent.
const NEWSLETTERS = 5 * MAILS_PER_SECOND;
const REMINDER_DELAY_MS = 1500;
const REPORTS = 5;
const REPORT_EVERY_MS = 300;
const PATIENCE_MS = 180_000;
// How soon a job whose worker has gone is taken over.
const LOCK_MS = 2000;

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

function connection(port) {
  const redis = new Redis({ host: '127.0.0.1', port, maxRetriesPerRequest: null });
  redis.on('error', () => {});
  return redis;
}

// The worker that dies: it takes one job, says so, and never ends it.
if (process.argv[2] === 'victim') {
  new Worker('stalls', () => new Promise(() => process.send('taken')), {
    connection: connection(Number(process.argv[3])),
    lockDuration: LOCK_MS,
  }).on('error', () => {});
} else {
  await shop(Number(process.argv[2]), Number(process.argv[3]), process.argv.slice(4).map(Number));
  process.exit(0);
}

async function shop(orders, seconds, ports) {
  const began = Date.now();
  const errors = { adding: 0, workers: 0 };
  // What the workers did, by the names of jobs: how often, and when first.
  const done = new Map();
  const note = (name) => {
    const known = done.get(name) ?? { times: 0, at: Date.now() };
    done.set(name, { ...known, times: known.times + 1 });
  };

  // Each queue and each worker speaks to another node.
  let next = 0;
  const where = () => ({ connection: connection(ports[next++ % ports.length]) });
  const queues = Object.fromEntries(
    ['orders', 'parts', 'reminders', 'mails', 'reports', 'stalls'].map((name) => [name, new Queue(name, where())]),
  );
  const flows = new FlowProducer(where());
  [flows, ...Object.values(queues)].forEach((client) => client.on('error', () => (errors.workers += 1)));

  const early = [];
  const work = (name, body, options = {}) => {
    const settings = { concurrency: 8, lockDuration: LOCK_MS, stalledInterval: LOCK_MS / 2, maxStalledCount: 100, ...options };
    return new Worker(name, body, { ...where(), ...settings }).on('error', () => (errors.workers += 1));
  };
  const workers = [
    work('parts', async (job) => (note(job.id), job.data.price)),
    work('orders', async (job) => {
      const prices = Object.values(await job.getChildrenValues());
      if (prices.length !== PARTS || prices.reduce((a, b) => a + b, 0) !== job.data.total) early.push(job.id);
      note(job.id);
    }),
    work('reminders', async (job) => {
      if (Date.now() < job.data.due) early.push(job.id);
      note(job.id);
    }),
    work('mails', async (job) => note(job.id), { limiter: { max: MAILS_PER_SECOND, duration: 1000 } }),
    work('reports', async (job) => note(job.id)),
  ];

  // Whoever adds goes on until it is told that the job is there.
  const added = [];
  const add = async (names, action) => {
    for (;;) {
      try {
        await action();
        added.push(...names);
        return;
      } catch {
        errors.adding += 1;
        await sleep(50);
      }
    }
  };

  const options = (jobId) => ({ jobId, attempts: 1000, backoff: { type: 'fixed', delay: 100 } });
  const order = (i) => {
    const names = Array.from({ length: PARTS }, (_, p) => `part-${i}-${p}`);
    const children = names.map((name, p) => ({ name, queueName: 'parts', data: { price: i + p }, opts: options(name) }));
    const total = children.reduce((sum, child) => sum + child.data.price, 0);
    const flow = { name: 'order', queueName: 'orders', data: { total }, opts: options(`order-${i}`), children };
    return add([`order-${i}`, ...names], () => flows.add(flow));
  };
  const reminder = (i) => {
    const due = Date.now() + REMINDER_DELAY_MS;
    const id = `reminder-${i}`;
    return add([id], () => queues.reminders.add('reminder', { due }, { ...options(id), delay: REMINDER_DELAY_MS }));
  };
  const mail = (i) => add([`mail-${i}`], () => queues.mails.add('mail', {}, options(`mail-${i}`)));

  await add([], () => queues.reports.upsertJobScheduler('daily', { every: REPORT_EVERY_MS, limit: REPORTS }, { name: 'report' }));
  await add(['stall-0'], () => queues.stalls.add('stall', {}, options('stall-0')));
  const victim = fork(process.argv[1], ['victim', String(ports[0])]);
  await new Promise((resolve) => victim.once('message', resolve));
  victim.kill('SIGKILL');
  workers.push(work('stalls', async (job) => note(job.id)));

  const newsletters = Array.from({ length: NEWSLETTERS }, (_, i) => `newsletter-${i}`);
  const burstAt = Date.now();
  await add(newsletters, () => queues.mails.addBulk(newsletters.map((id) => ({ name: 'mail', data: {}, opts: options(id) }))));

  const pause = (seconds * 1000) / orders;
  for (let i = 0; i < orders; i += 1) {
    await Promise.all([order(i), reminder(i), mail(i)]);
    await sleep(Math.max(0, began + pause * (i + 1) - Date.now()));
  }

  const reports = () => [...done.keys()].filter((name) => name.startsWith('repeat')).length;
  const missing = () => added.filter((name) => !done.has(name));
  const until = Date.now() + PATIENCE_MS;
  while ((missing().length > 0 || reports() < REPORTS) && Date.now() < until) await sleep(100);

  // What the queues themselves say, once every job has been ended.
  const left = {};
  for (const [name, queue] of Object.entries(queues)) {
    const open = async () => {
      const counts = await queue.getJobCounts('active', 'wait', 'delayed', 'prioritized', 'waiting-children', 'failed').catch(() => null);
      return counts && Object.values(counts).reduce((a, b) => a + b, 0);
    };
    while ((left[name] = await open()) !== 0 && Date.now() < until) await sleep(100);
  }

  const say = (name, holds, detail = '') => console.log(JSON.stringify({ name, holds, detail: String(detail) }));
  const sent = done.size;
  const again = [...done.values()].filter(({ times }) => times > 1).length;
  // The limit holds for one second after the other. The last of those need only have begun, and no mail was sent before them.
  const burstMs = Math.max(...newsletters.map((id) => done.get(id)?.at ?? 0)) - burstAt;
  const fastestMs = (NEWSLETTERS / MAILS_PER_SECOND - 1) * 1000;
  say(`every job that was added is done (${added.length})`, missing().length === 0, missing().slice(0, 5));
  say('orders have all of their parts, reminders are not early', early.length === 0, early.slice(0, 5));
  say(`a report is repeated ${REPORTS} times`, reports() === REPORTS, reports());
  say('the job of a worker that died is done by another', done.has('stall-0'));
  say(`${NEWSLETTERS} mails at once keep to their rate`, burstMs >= fastestMs, `${burstMs} ms`);
  say('nothing is left in any queue', Object.values(left).every((count) => count === 0), JSON.stringify(left));
  console.log(JSON.stringify({ note: `${sent} jobs, ${again} of them done more than once; the burst took ${burstMs} ms; errors: ${errors.adding} of additions, ${errors.workers} of workers` }));
}
