// Tests ioredis and node-redis with TLS and a client certificate. Arguments: the directory of the certificates, and the TLS port of a node.

import { readFileSync } from "node:fs";
import Redis from "ioredis";
import { createClient, createCluster } from "redis";
import { HOST, expect, range, runChecks } from "./checks.mjs";

const [directory, port] = process.argv.slice(2);
const [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map((name) => readFileSync(`${directory}/${name}`));
const [address, tls] = [{ host: HOST, port: Number(port) }, { ca, cert, key }];
const socket = { tls: true, ...tls };

// Values of several TLS records, under enough keys that a cluster client uses every node.
async function checkValues(client) {
  for (const number of range(20)) {
    const value = `${Math.random()}`.repeat(10_000);
    await client.set(`js:tls:${number}`, value);
    expect("GET", value, await client.get(`js:tls:${number}`));
  }
}

await runChecks("ioredis and node-redis with TLS", {
  ioredis: () => checkValues(new Redis({ ...address, tls })),
  "ioredis, cluster": () => checkValues(new Redis.Cluster([address], { redisOptions: { tls } })),
  "node-redis": async () => checkValues(await createClient({ socket: { ...address, ...socket } }).connect()),
  "node-redis, cluster": async () => checkValues(await createCluster({ rootNodes: [{ socket: address }], defaults: { socket } }).connect()),
});
