// Libraries whose instances connect to different nodes, or find their node through Sentinel. Prints results as lines of JSON.
//
//   node one-server.mjs socket.io|bullmq|sentinel PORT…

import { once } from 'node:events';
import { createServer } from 'node:http';
import { createInterface } from 'node:readline';
import { createAdapter } from '@socket.io/redis-adapter';
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';

const HOST = '127.0.0.1';
const ports = process.argv.slice(3).map(Number);
const print = (value) => console.log(JSON.stringify(value));

// One Socket.IO server with one socket for each node. Prints the sockets that each server finds.
async function socketIo() {
  const servers = [];
  for (const [number, port] of ports.entries()) {
    const [publisher, subscriber] = [new Redis(port, HOST), new Redis(port, HOST)];
    const http = createServer();
    const server = new Server(http, { adapter: createAdapter(publisher, subscriber) });
    await once(http.listen(0, HOST), 'listening');
    // Answered after the adapter's subscriptions.
    await subscriber.ping();
    server.on('connection', (socket) => (socket.data.number = number));
    const client = io(`http://${HOST}:${http.address().port}`);
    await new Promise((resolve) => client.on('connect', resolve));
    servers.push(server);
  }
  const found = await Promise.all(servers.map((server) => server.fetchSockets()));
  print(found.map((sockets) => sockets.map((socket) => socket.data.number).sort()));
}

// One worker for each node. Prints how many workers a queue on each node counts.
async function bullMq() {
  const options = (port) => ({ connection: { host: HOST, port } });
  await Promise.all(ports.map((port) => new Worker('counted', async () => {}, options(port)).waitUntilReady()));
  print(await Promise.all(ports.map((port) => new Queue('counted', options(port)).getWorkersCount())));
}

// For each line of input, writes through the master and reads through a replica.
async function sentinel() {
  const options = { name: 'mymaster', sentinels: ports.map((port) => ({ host: HOST, port })), maxRetriesPerRequest: null };
  const master = new Redis({ ...options, failoverDetector: true }).on('error', () => {});
  for await (const _ of createInterface({ input: process.stdin })) {
    const count = await master.incr('ioredis');
    const replica = new Redis({ ...options, role: 'slave' }).on('error', () => {});
    const read = Number(await replica.get('ioredis'));
    print({ count, read, master: master.stream.remotePort, replica: replica.stream.remotePort });
    replica.disconnect();
  }
}

await { 'socket.io': socketIo, bullmq: bullMq, sentinel }[process.argv[2]]();
process.exit(0);
