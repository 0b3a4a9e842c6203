// Usage: count.js HOST PORT MODE. It increments the key MODE until "stop" exists, and prints the number of results.
const { setTimeout } = require('node:timers/promises');

const [host, port, key] = process.argv.slice(2);
const ignore = () => {}; // A failed request also rejects its promise.
const countInFlight = { 'ioredis': 1000, 'node-redis': 1000, 'ioredis-pipeline': 1, 'ioredis-watch': 1 }[key];

async function increment(client) {
  if (key === 'ioredis-pipeline') {
    const replies = await client.pipeline(Array(600).fill(['incr', key])).exec();
    return replies.filter(([error]) => !error).length;
  }
  if (key === 'ioredis-watch') {
    await client.watch(key);
    const value = Number(await client.get(key));
    await setTimeout(5);
    return await client.multi().set(key, value + 1).exec() ? 1 : 0;
  }
  await client.incr(key);
  return 1;
}

async function count() {
  const client = key === 'node-redis'
    ? await require('redis').createClient({ url: `redis://${host}:${port}` }).on('error', ignore).connect()
    : new (require('ioredis'))({ host, port }).on('error', ignore);
  let results = 0;
  await Promise.all(Array.from({ length: countInFlight }, async () => {
    for (let stop = false; !stop;) {
      try {
        for (let i = 0; i < 10; i++) {
          const n = await increment(client);
          results += n;
        }
        stop = await client.exists('stop');
      } catch {
        await setTimeout(50);
      }
    }
  }));
  return results;
}

// Transactions need competitors, or a lost WATCH has no effect.
Promise.all(Array.from({ length: key === 'ioredis-watch' ? 4 : 1 }, count)).then((counts) => {
  console.log(counts.reduce((a, b) => a + b));
  process.exit();
});
