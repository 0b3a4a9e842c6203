// Usage: libraries.js HOST PORT USE...
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { default: KeyvRedis } = require('@keyv/redis');
const { KeyvValkey } = require('@keyv/valkey');
const SlidingLimiter = require('async-ratelimiter');
const { Keyv } = require('keyv');
// connect-redis exports only for import, which ignores NODE_PATH.
const { RedisStore: SessionStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const IORedis = require('ioredis');
const { RedisStore: LimitStore } = require('rate-limit-redis');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const { createClient } = require('redis');
const { Mutex, Semaphore } = require('redis-semaphore');
const Redlock = require('redlock');

const [host, port, ...selected] = process.argv.slice(2);
const url = `redis://${host}:${port}`;
const client = createClient({ url });
const ioredis = new IORedis(url);

async function sessions() {
  const store = new SessionStore({ client });
  const session = { cookie: {}, user: 'joe' };
  await Promise.all(Array.from({ length: 250 }, (_, i) => store.set(`id${i}`, session)));
  await store.touch('id1', session);
  assert.deepEqual(await store.get('id1'), session);
  await store.destroy('id1');
  assert.ok(!(await store.get('id1')));
  assert.equal((await store.all()).length, 249);
  await store.clear();
  assert.equal(await store.length(), 0);
}

async function locks() {
  const options = { lockTimeout: 600_000, acquireAttemptsLimit: 1 };
  const mutex = new Mutex(ioredis, 'job', options);
  const rival = new Mutex(ioredis, 'job', options);
  assert.ok(await mutex.tryAcquire());
  assert.ok(!(await rival.tryAcquire()));
  const refreshed = new Mutex(ioredis, 'job', { ...options, identifier: mutex.identifier, acquiredExternally: true });
  assert.ok(await refreshed.tryAcquire());
  refreshed.stopRefresh();
  await mutex.release();
  assert.ok(await rival.tryAcquire());
  await rival.release();

  const redlock = new Redlock([ioredis], { retryCount: 0 });
  const lock = await redlock.lock('task', 600_000);
  await assert.rejects(redlock.lock('task', 600_000), { name: 'LockError' });
  await lock.extend(900_000);
  assert.ok((await ioredis.ttl('task')) > 600);
  await lock.unlock();
  assert.equal(await ioredis.exists('task'), 0);
}

async function limiters() {
  for (const storeClient of [ioredis, client]) {
    const useRedisPackage = storeClient === client;
    const limiter = new RateLimiterRedis({ storeClient, useRedisPackage, points: 20, duration: 600 });
    const results = await Promise.allSettled(Array.from({ length: 50 }, () => limiter.consume('joe')));
    assert.equal(results.filter((result) => result.status === 'fulfilled').length, 20);
    assert.equal((await limiter.get('joe')).consumedPoints, 50);
    assert.equal((await limiter.reward('joe', 40)).remainingPoints, 10);
    await limiter.block('joe', 600);
    await assert.rejects(limiter.consume('joe'), (result) => result.remainingPoints === 0);
    assert.ok(await limiter.delete('joe'));
  }

  const store = new LimitStore({ sendCommand: (...command) => client.sendCommand(command) });
  await store.init({ windowMs: 600_000 });
  await store.increment('joe');
  assert.equal((await store.increment('joe')).totalHits, 2);
  await store.decrement('joe');
  assert.equal((await store.get('joe')).totalHits, 1);
  await store.resetKey('joe');
  assert.equal((await store.increment('joe')).totalHits, 1);
}

async function failover() {
  const names = Array.from({ length: 20 }, (_, i) => `name${i}`);
  const newSemaphore = (name) => new Semaphore(ioredis, name, 2, { lockTimeout: 600_000, acquireAttemptsLimit: 1, refreshInterval: 0 });
  const holders = names.map(newSemaphore);
  const limiter = new SlidingLimiter({ db: ioredis, max: 2 });
  const stores = [new KeyvRedis(`${url}/4`), new KeyvValkey(`${url}/4`, { useSets: true })];
  const caches = stores.map((store, i) => new Keyv({ store, namespace: `keyv${i}` }).on('error', assert.ifError));
  for (const [i, id] of names.entries()) {
    assert.ok(await holders[i].tryAcquire());
    assert.equal((await limiter.get({ id })).remaining, 2);
  }
  for (const cache of caches) {
    await cache.setMany(names.map((key) => ({ key, value: key, ttl: 600_000 })));
  }

  console.log('midway');
  await once(process.stdin.resume(), 'end');

  for (const [i, id] of names.entries()) {
    assert.ok(await newSemaphore(id).tryAcquire());
    assert.ok(!(await newSemaphore(id).tryAcquire()));
    await holders[i].release();
    assert.ok(await newSemaphore(id).tryAcquire());
    assert.equal((await limiter.get({ id })).remaining, 1);
    assert.equal((await limiter.get({ id })).remaining, 0);
  }
  for (const cache of caches) {
    assert.deepEqual(await cache.getMany(names), names);
    await cache.deleteMany(names.slice(0, 2));
    assert.deepEqual(await cache.hasMany(names.slice(0, 3)), [false, false, true]);
    assert.ok(await cache.set('one', 1));
    await cache.clear();
    assert.deepEqual(await cache.getMany(['one', names[5]]), [undefined, undefined]);
    await cache.disconnect();
  }
}

async function main() {
  await client.connect();
  for (const use of selected) {
    await { sessions, locks, limiters, failover }[use]();
  }
  await client.quit();
  await ioredis.quit();
  console.log('ok');
}

main();
