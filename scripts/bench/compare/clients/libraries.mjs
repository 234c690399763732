// Uses a library. ../libraries.go describes the arguments.
import assert from 'node:assert/strict';

const [port, name, step] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const id = 'k' + Date.now();
const load = async m => (await import(m)).default;
const io = async () => new (await load('ioredis'))(url);
const nodeRedis = async () => (await import('redis')).createClient({url}).connect();
const serve = async (...handlers) => {
  const app = (await load('express'))().use(...handlers);
  return new Promise(done => { const s = app.listen(0, '127.0.0.1', () => done(`http://127.0.0.1:${s.address().port}`)); });
};
const keyv = async () => new (await load('keyv'))(new (await load('@keyv/redis'))(url), {namespace: id});

await ({
  async 'redlock core'() {
    const r = new (await load('redlock'))([await io()], {retryCount: 0});
    const lock = await r.acquire([id], 20000);
    await assert.rejects(r.acquire([id], 20000));
    await r.release(await lock.extend(20000));
    await r.acquire([id], 20000);
  },
  async 'redis-semaphore core'() {
    const {Mutex, Semaphore, MultiSemaphore} = await import('redis-semaphore');
    const client = await io();
    const options = {acquireAttemptsLimit: 1, lockTimeout: 60000};
    const kinds = [
      [1, () => new Mutex(client, id, options)],
      [3, () => new Semaphore(client, id, 3, options)],
      [2, () => new MultiSemaphore(client, id + 'multi', 5, 2, options)],
    ];
    for (const [places, create] of kinds) {
      const holders = Array.from({length: places}, create);
      for (const holder of holders) await holder.acquire();
      assert.equal(await create().tryAcquire(), false);
      await holders[0].release();
      await create().acquire();
    }
  },
  async 'rolling-rate-limiter core'() {
    const l = new (await import('rolling-rate-limiter')).RedisRateLimiter({client: await io(), namespace: id, interval: 60000, maxInInterval: 2});
    for (const isBlocked of [false, false, true]) assert.equal(await l.limit('ada'), isBlocked);
    await l.clear('ada');
    assert.equal(await l.wouldLimit('ada'), false);
  },
  async 'redis-rank core'() {
    const board = new (await import('redis-rank')).Leaderboard(await io(), id, {sortPolicy: 'high-to-low', updatePolicy: 'best', limitTopN: 3});
    const ids = entries => entries.map(entry => entry.id);
    await board.update(['ada', 'bob', 'cy', 'dee'].map((id, i) => ({id, value: i + 0.5})));
    await board.updateOne('bob', 9);
    await board.updateOne('dee', 1);
    assert.deepEqual(ids(await board.top(10)), ['bob', 'dee', 'cy']);
    assert.deepEqual(await board.find('dee'), {id: 'dee', score: 3.5, rank: 2});
    assert.deepEqual(ids(await board.around('cy', 1)), ['dee', 'cy']);
  },
  async 'rate-limiter-flexible core'() {
    const l = new (await load('rate-limiter-flexible')).RateLimiterRedis({storeClient: await io(), points: 2, duration: 60});
    await l.consume(id);
    await l.consume(id);
    await assert.rejects(l.consume(id), e => e.consumedPoints === 3);
    assert.equal((await l.get(id)).consumedPoints, 3);
    await l.block(id, 5);
    await l.delete(id);
  },
  async 'rate-limit-redis core'() {
    const c = await nodeRedis();
    const store = new (await import('rate-limit-redis')).RedisStore({prefix: id, sendCommand: (...a) => c.sendCommand(a)});
    const at = await serve((await import('express-rate-limit')).rateLimit({limit: 2, store}), (_, res) => res.end());
    for (const status of [200, 200, 429]) assert.equal((await fetch(at)).status, status);
  },
  async 'connect-redis core'() {
    const store = new (await import('connect-redis')).RedisStore({client: await nodeRedis(), prefix: id});
    const at = await serve((await load('express-session'))({store, secret: 's', resave: false, saveUninitialized: false}),
      (req, res) => res.json(req.url === '/read' ? req.session.n : req.session.n = (req.session.n ?? 0) + 1));
    const first = await fetch(at);
    const headers = {cookie: first.headers.get('set-cookie').split(';')[0]};
    await first.json();
    await (await fetch(at)).json();
    for (const path of ['/', '/read']) assert.equal(await (await fetch(at + path, {headers})).json(), 2);
    assert.equal((await store.all()).length, 2);
    await store.clear();
    assert.equal(await store.length(), 0);
  },
  async 'keyv core'() {
    const k = await keyv();
    await k.set('a', 1, 60000);
    await k.set('b', 2);
    assert.deepEqual(await k.get(['a', 'b']), [1, 2]);
    await k.delete('a');
    await k.clear();
    assert.equal(await k.has('b'), false);
  },
  async 'keyv more'() {
    const k = await keyv();
    const keys = Array.from({length: 2000}, (_, i) => `k${i}`);
    await k.setMany(keys.map((key, value) => ({key, value})));
    await k.deleteMany(keys.slice(1000));
    const wrong = (await k.get(keys)).filter((value, i) => value !== (i < 1000 ? i : undefined));
    assert.equal(wrong.length, 0, `no exception, but ${wrong.length} wrong values after setMany and deleteMany`);
  },
})[`${name} ${step}`]();
process.exit(0);
