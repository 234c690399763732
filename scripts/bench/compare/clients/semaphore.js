// An application on redis-semaphore's Semaphore. ../contender.go describes its requests and replies.
const readline = require('node:readline');
const Redis = require('ioredis');
const { Semaphore } = require('redis-semaphore');

const client = new Redis.Cluster(process.argv[5].split(',').map((address) => `redis://${address}`)).on('error', () => {});
const held = new Map();

const requests = {
  async acquire(handle, key, seconds, limit) {
    const options = { lockTimeout: seconds * 1000, acquireAttemptsLimit: 1, retryInterval: 0, refreshInterval: 0 };
    const semaphore = new Semaphore(client, key, Number(limit), options);
    // The library extends only by a timer, or when it takes over the place of an identifier.
    const successor = new Semaphore(client, key, Number(limit), { ...options, identifier: semaphore.identifier, acquiredExternally: true });
    held.set(handle, { semaphore, successor });
    return semaphore.tryAcquire();
  },
  extend: (handle) => held.get(handle).successor.tryAcquire(),
  release: (handle) => held.get(handle).semaphore.release().then(() => true),
};

(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, ...args] = line.split(' ');
    console.log(await requests[name](...args).then((ok) => `+${ok}`, (error) => `-${JSON.stringify(error.message)}`));
  }
  process.exit(0);
})();
