// Usage: visit.mjs MANUAL redis [SESSION]. See e2e/manual/frameworks_linux_test.go.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import os from 'node:os';

const [manual, , knownSession] = process.argv.slice(2);
const recipe = fs.readFileSync(manual, 'utf8').match(/```js\n(.*?)```/s)[1];

// import ignores NODE_PATH, so the recipe runs in a directory that has the packages.
using project = fs.mkdtempDisposableSync(`${os.tmpdir()}/express`);
fs.symlinkSync(process.env.NODE_PATH, `${project.path}/node_modules`);
fs.writeFileSync(`${project.path}/app.mjs`, `${recipe}export { app, cache, durable };\n`);
process.env.SESSION_SECRET = 'test';
const { app, cache, durable } = await import(`${project.path}/app.mjs`);

app.get('/visit', (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1;
  response.end();
});
app.get('/count', (request, response) => response.send(String(request.session.visits)));
const server = app.listen(0, '127.0.0.1');
await once(server, 'listening');

let cookie = knownSession ?? '';
async function browse(path) {
  const response = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { headers: { cookie } });
  const body = await response.text();
  assert.ok(response.ok, body);
  cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie;
  return body;
}

await browse('/visit');
await cache.mSet({ a: '1', b: '2' });
assert.deepEqual(await cache.mGet(['a', 'b']), ['1', '2']);
await cache.flushDb();
assert.deepEqual(await cache.mGet(['a', 'b']), [null, null]);
const visits = await browse('/count');
console.log(cookie, visits);

server.close();
await cache.close();
await durable.close();
