// Usage: hash_tags.js HOST PORT. Database 1 needs --hash-tags.
const assert = require('node:assert/strict');
const { ThrottlerStorageRedisService } = require('@nest-lab/throttler-storage-redis');

async function main() {
  const [host, port] = process.argv.slice(2);
  const storage = new ThrottlerStorageRedisService(`redis://${host}:${port}/1`);
  const hour = 3_600_000;
  const hit = (user) => storage.increment(user, hour, 20, 2 * hour, 'default');
  const results = await Promise.all(Array.from({ length: 50 }, () => hit('joe')));
  assert.deepEqual(results.map((r) => r.totalHits), Array.from({ length: 50 }, (_, i) => i + 1));
  assert.equal(results.filter((r) => !r.isBlocked).length, 20);
  const last = results.at(-1);
  assert.ok(last.timeToExpire <= 3600 && last.timeToBlockExpire > 3600);
  assert.ok(!(await hit('ann')).isBlocked);
  storage.onModuleDestroy();
  console.log('ok');
}

main();
