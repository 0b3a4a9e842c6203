// Usage: writer.js ioredis|node-redis HOST... It prints each acknowledged key.
const { setTimeout } = require('node:timers/promises');

const [library, ...hosts] = process.argv.slice(2);
const sentinels = hosts.map((host) => ({ host, port: 26379 }));
const ignore = () => {}; // A failed request also rejects its promise.

async function connect() {
  if (library === 'ioredis') {
    const Redis = require('ioredis');
    return new Redis({ name: 'mymaster', sentinels, failoverDetector: true }).on('error', ignore);
  }
  const sentinelClientOptions = { pingInterval: 1000, socket: { connectTimeout: 1000, socketTimeout: 2000 } };
  return require('redis').createSentinel({ name: 'mymaster', sentinelRootNodes: sentinels, sentinelClientOptions }).on('error', ignore).connect();
}

connect().then(async (client) => {
  for (let i = 0; i < 100000; i++) {
    const key = `${library}:${i}`;
    await client.set(key, '1').then(() => console.log(key), (error) => console.error(String(error)));
    await setTimeout(20);
  }
});
