// Runs the operations of e2e/clients/libraries_test.go with memjs, a Node.js client.
const readline = require('readline');
const memjs = require('memjs');

const [prefix, ...servers] = process.argv.slice(2);
const c = memjs.Client.create(servers.join(','), {
  timeout: 10, retries: 1, logger: { log() {} }, username: process.env.APP_PASSWORD && 'app', password: process.env.APP_PASSWORD,
});

// memjs never settles pending requests when a connection closes, so they need a timeout.
const rejectOnTimeout = () => new Promise((_, reject) => setTimeout(reject, 15000).unref());

// runOp returns the result code for one key.
async function runOp(op, key) {
  const value = `${key} `.repeat(50);
  try {
    if (op === 'set') {
      return (await Promise.race([c.set(key, value, {}), rejectOnTimeout()])) ? '.' : 'E';
    }
    const got = (await Promise.race([c.get(key), rejectOnTimeout()])).value;
    return !got ? '-' : got.toString() === value ? '.' : 'X';
  } catch {
    return 'E';
  }
}

(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [op, first, end] = line.split(' ');
    const results = [];
    const step = op === 'multi' ? 100 : 1;
    for (let i = Number(first); i < Number(end); i += step) {
      const numbers = Array.from({ length: Math.min(step, end - i) }, (_, n) => i + n);
      results.push(...(await Promise.all(numbers.map((n) => runOp(op, `${prefix}${n}`)))));
    }
    console.log(results.join(''));
  }
  c.close();
})();
