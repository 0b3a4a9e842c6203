// Increments a counter with Valkey GLIDE once for each line of input, and prints each result.
const { GlideClient } = require('@valkey/valkey-glide');
const readline = require('node:readline');

async function main(host, port) {
  const client = await GlideClient.createClient({ addresses: [{ host, port: Number(port) }], requestTimeout: 5000 });
  for await (const key of readline.createInterface({ input: process.stdin })) {
    console.log(await client.incr(key));
  }
  client.close();
}

main(...process.argv.slice(2));
