// An application on ioredis or node-redis. ../apps.go describes its arguments, requests and replies.
const readline = require('node:readline');

const [library, mode, retries, address] = process.argv.slice(2);
const [host, port] = address.split(':');
const isCluster = mode === 'cluster';
const hasDefaults = retries === 'default';
const login = { username: 'default', password: 'any' };

async function ioredis() {
  const Redis = require('ioredis');
  const options = hasDefaults ? login : { ...login, protocol: 2, autoResendUnfulfilledCommands: false };
  const connect = () => (isCluster
    ? new Redis.Cluster([{ host, port }], { redisOptions: options, ...(hasDefaults ? {} : { retryDelayOnFailover: 0 }) })
    : new Redis({ host, port, ...options })).on('error', () => {});
  const client = connect();
  return {
    call: (args) => client.call(...args),
    scan: (match) => (isCluster ? client.nodes('master') : [client]).map((node) => node.scanStream({ match })),
    async transaction(key, value) {
      const own = connect();
      try {
        await own.watch(key);
        if (value) await client.set(key, value);
        return (await own.multi().incr(key).incr(key).exec())?.map(([error, n]) => error ?? n);
      } finally {
        own.disconnect();
      }
    },
  };
}

async function nodeRedis() {
  const { createClient, createCluster, WatchError } = require('@redis/client');
  const url = `redis://${address}`;
  const options = hasDefaults ? {} : { RESP: 2 };
  const connect = () => (isCluster
    ? createCluster({ rootNodes: [{ url }], defaults: login, ...options })
    : createClient({ url, ...login, ...options })).on('error', () => {}).connect();
  const client = await connect();
  return {
    call: (args) => (isCluster ? client.sendCommand(args[1], false, args) : client.sendCommand(args)),
    scan: (MATCH) => [client.scanIterator({ MATCH })],
    async transaction(key, value) {
      const own = await connect();
      try {
        const node = isCluster ? await own.getNodeClientForKey(key) : own;
        await node.watch(key);
        if (value) await client.set(key, value);
        return await node.multi().incr(key).incr(key).exec();
      } catch (error) {
        if (error instanceof WatchError) return null;
        throw error;
      } finally {
        own.destroy();
      }
    },
  };
}

async function runCommand(client, [name, ...args]) {
  switch (name) {
    case 'pipeline': { // both libraries pipeline the commands that they have at a time
      const results = await Promise.allSettled(args.map((key) => client.call(['INCR', key])));
      return results.map((r) => { if (r.reason) throw r.reason; return r.value; });
    }
    case 'transaction':
      return client.transaction(...args);
    case 'scan': {
      const keys = new Set();
      for (const pages of client.scan(args[0])) for await (const page of pages) page.forEach((key) => keys.add(key));
      return keys.size;
    }
    default:
      return client.call([name, ...args]);
  }
}

(async () => {
  const client = await (library === 'ioredis' ? ioredis() : nodeRedis());
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(await runCommand(client, line.split(' ')).then(
      (reply) => `+${[reply ?? 'nil'].flat().join(' ')}`,
      (error) => `-${String(error).split('\n')[0]}`));
  }
  process.exit();
})();
