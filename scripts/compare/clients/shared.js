// Concurrent requests of one process use a library over one connection, as in a web server.
// Usage: node shared.js ADDRESS LIBRARY CALLERS SECONDS. It prints the requests per second, and their median in ms.
const { randomUUID } = require('node:crypto');
const Redis = require('ioredis');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const { Mutex } = require('redis-semaphore');

const [address, library, callers, seconds] = process.argv.slice(2);
const client = new Redis(`redis://${address}`);
const limiter = new RateLimiterRedis({ storeClient: client, points: 1e9, duration: 3600 });

// Each request returns how many requests its user has made.
const request = {
  'rate-limiter-flexible': async (user) => (await limiter.consume(user)).consumedPoints,
  'redis-semaphore': async (user) => {
    const mutex = new Mutex(client, user);
    await mutex.acquire();
    const [count] = await Promise.all([client.incr(user), mutex.release()]);
    return count;
  },
}[library];

const usersOfCaller = 16;

async function call(until, times) {
  const prefix = randomUUID();
  for (let i = 0; performance.now() < until; i++) {
    const began = performance.now();
    const got = await request(`${prefix}:${i % usersOfCaller}`);
    const want = Math.floor(i / usersOfCaller) + 1;
    if (got !== want) throw new Error(`got the count ${got}, want ${want}`);
    times.push(performance.now() - began);
  }
}

(async () => {
  await request(randomUUID()); // this connects, and loads the scripts
  const began = performance.now();
  const times = [];
  await Promise.all(Array.from({ length: Number(callers) }, () => call(began + seconds * 1000, times)));
  const rate = (times.length * 1000) / (performance.now() - began);
  console.log(`${rate} ${times.sort((a, b) => a - b)[times.length >> 1]}`);
  client.disconnect();
})();
