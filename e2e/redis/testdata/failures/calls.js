// Usage: calls.js HOST REDIS_PORT MEMCACHED_PORT. See e2e/redis/library_failures_test.go.
const { randomUUID } = require('node:crypto');
const { default: KeyvRedis } = require('@keyv/redis');
const { KeyvValkey } = require('@keyv/valkey');
const SlidingLimiter = require('async-ratelimiter');
// connect-redis exports only for import, which ignores NODE_PATH.
const { RedisStore: SessionStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const IORedis = require('ioredis');
const { Keyv } = require('keyv');
const memjs = require('memjs');
const { RedisStore: LimitStore } = require('rate-limit-redis');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const { createClient } = require('redis');
const { Mutex, Semaphore } = require('redis-semaphore');
const Redlock = require('redlock');

const [host, port, memcachedPort] = process.argv.slice(2);
const url = `redis://${host}:${port}`;

async function report(name, call) {
  try {
    console.log(`${name}: ${Boolean(await call())}`);
  } catch (error) {
    console.log(`${name}: error`);
    console.error(name, error.message);
  }
}

async function main() {
  const client = await createClient({ url }).connect();
  const ioredis = new IORedis(url);
  for (const [name, c] of Object.entries({ 'node-redis': client, ioredis })) {
    await report(`${name} exec`, () => c.multi().incr('js').exec());
    await report(`${name} get`, () => c.get('js'));
  }
  const sessions = new SessionStore({ client });
  await report('connect-redis set', () => sessions.set('id', { cookie: {} }).then(() => true));
  await report('connect-redis get', () => sessions.get('id'));

  const options = { acquireAttemptsLimit: 1, refreshInterval: 0 };
  await report('redis-semaphore Mutex', () => new Mutex(ioredis, randomUUID(), options).tryAcquire());
  await report('redis-semaphore Semaphore', () => new Semaphore(ioredis, randomUUID(), 2, options).tryAcquire());
  await report('redlock', () => new Redlock([ioredis], { retryCount: 0 }).lock(randomUUID(), 600_000));

  await report('rate-limiter-flexible', () => new RateLimiterRedis({ storeClient: ioredis, points: 1, duration: 60 }).consume(randomUUID()));
  await report('async-ratelimiter', () => new SlidingLimiter({ db: ioredis }).get({ id: randomUUID() }));
  const limits = new LimitStore({ sendCommand: (...command) => client.sendCommand(command) });
  await limits.init({ windowMs: 60_000 });
  await report('rate-limit-redis', () => limits.increment(randomUUID()));

  for (const [name, cache] of Object.entries({
    '@keyv/redis': new Keyv(new KeyvRedis(url)),
    '@keyv/redis with an error listener': new Keyv(new KeyvRedis(url)).on('error', () => {}),
    '@keyv/valkey': new Keyv(new KeyvValkey(url)),
  })) {
    await report(`${name}, setMany`, async () => (await cache.setMany([{ key: 'a', value: 1 }, { key: 'b', value: 2 }]))[0]);
    await report(`${name}, get`, () => cache.get('a'));
  }

  const connect = () => memjs.Client.create(`${host}:${memcachedPort}`, { timeout: 60, conntimeout: 60, retries: 1, logger: { log() {} } });
  await report('memjs set', () => connect().set('memjs', 'v', {}));
  await report('memjs get', async () => (await connect().get('memjs')).value);
  process.stdout.write('', () => process.exit());
}

main();
