// Tests memjs, a Node.js client for the binary protocol, against argv[2]:argv[3].
const assert = require('assert');
const memjs = require('memjs');

const c = memjs.Client.create(`${process.argv[2]}:${process.argv[3]}`, { timeout: 30, logger: { log() {} } });

(async () => {
  assert.ok(await c.flush());
  assert.strictEqual((await c.get('none')).value, null);
  const values = { text: 'value', empty: '', bytes: Buffer.from([...Array(256).keys()]), large: Buffer.alloc(1000000, 'abc') };
  for (const [key, value] of Object.entries(values)) {
    assert.strictEqual(await c.set(key, value, { expires: 1000 }), true);
    assert.ok((await c.get(key)).value.equals(Buffer.from(value)), key);
  }
  const many = Array.from({ length: 300 }, (_, i) => `many${i}`);
  await Promise.all(many.map((key) => c.set(key, key, {})));
  const got = await Promise.all(many.map((key) => c.get(key)));
  assert.deepStrictEqual(got.map((g) => g.value.toString()), many);

  assert.strictEqual(await c.add('text', 'x', {}), false);
  assert.strictEqual(await c.add('new', 'y', {}), true);
  assert.strictEqual(await c.replace('none', 'x', {}), false);
  assert.strictEqual(await c.append('new', 'z'), true);
  assert.strictEqual((await c.get('new')).value.toString(), 'yz');
  assert.strictEqual((await c.increment('n', 5, { initial: 10 })).value, 10);
  assert.strictEqual((await c.increment('n', 5, {})).value, 15);
  assert.strictEqual((await c.decrement('n', 20, {})).value, 0);
  assert.strictEqual(await c.touch('text', 1000), true);
  assert.strictEqual(await c.delete('text'), true);
  assert.strictEqual(await c.delete('text'), false);
  c.stats((err, server, stats) => {
    assert.ifError(err);
    assert.ok('curr_items' in stats);
    c.close();
    console.log('ok');
  });
})().catch((err) => {
  console.log(err);
  process.exit(1);
});
