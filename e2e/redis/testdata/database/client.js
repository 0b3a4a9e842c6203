// Usage: client.js node-redis|ioredis|glide HOST PORT. See e2e/redis/database_test.go.
const { createInterface } = require('node:readline');

const [mode, host, port] = process.argv.slice(2);
const ignore = () => {}; // A failed request also rejects its promise.

// Each function returns the calls for one command and for a transaction.
const libraries = {
  async 'node-redis'() {
    const client = await require('redis').createClient({ url: `redis://${host}:${port}/1` }).on('error', ignore).connect();
    return [(args) => client.sendCommand(args), (all) => all.reduce((tx, args) => tx.addCommand(args), client.multi()).exec()];
  },
  async ioredis() {
    const client = new (require('ioredis'))({ host, port, db: 1 }).on('error', ignore);
    return [(args) => client.call(...args), (all) => client.multi(all).exec()];
  },
  async glide() {
    const { Batch, GlideClient, Logger } = require('@valkey/valkey-glide');
    Logger.init('off');
    const client = await GlideClient.createClient({
      addresses: [{ host, port: Number(port) }], databaseId: 1, requestTimeout: 10000, advancedConfiguration: { connectionTimeout: 10000 },
    });
    return [(args) => client.customCommand(args), (all) => client.exec(all.reduce((tx, args) => tx.customCommand(args), new Batch(true)), true)];
  },
};

async function main() {
  const [call, transact] = await libraries[mode]();
  const run = (line) => {
    const commands = line.split('; ').map((command) => command.split(' '));
    return (commands.length > 1 ? transact(commands) : call(commands[0])).then(() => 'ok', (error) => `error ${error.message}`);
  };
  for await (const line of createInterface({ input: process.stdin })) {
    let outcome;
    for (const each of line === 'burst' ? Array(300).fill('set burst 1') : [line]) {
      outcome = await run(each);
    }
    console.log(outcome.replaceAll('\n', ' '));
  }
}

main();
