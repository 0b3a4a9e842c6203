// Usage: send.js HOST PORT. See e2e/redis/conflicts_test.go.
const IORedis = require('ioredis');
const { createClient } = require('redis');

async function main(url) {
  const client = await createClient({ url }).connect();
  const ioredis = new IORedis(url);
  const modes = [[client, 'multi', 'execAsPipeline'], [client, 'multi', 'exec'], [ioredis, 'pipeline', 'exec'], [ioredis, 'multi', 'exec']];
  for (const [mode, [library, start, finish]] of modes.entries()) {
    for (const failing of [0, 1, 2]) {
      const batch = library[start]();
      for (const i of [0, 1, 2]) {
        if (i === failing) batch.set('full:key', 'x'.repeat(100_000));
        else batch.incr(`count:${mode}:${failing}:${i}`);
      }
      console.log(String(await batch[finish]().catch((error) => error)));
    }
  }
  await client.close();
  await ioredis.quit();
}

main(`redis://${process.argv[2]}:${process.argv[3]}`);
