// As writer.py, with ioredis or node-redis. The first argument names the library.

import { setTimeout as sleep } from "node:timers/promises";
import { HOST } from "./checks.mjs";

const PAUSE_MS = 2;
const [library, way, prefix, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: HOST, port: Number(port) }));
const report = (error) => console.error(`${library}: ${error}`);

async function ioredis() {
  const { default: Redis } = await import("ioredis");
  const ways = {
    sentinel: () => new Redis({ sentinels: nodes, name: "mymaster" }),
    cluster: () => new Redis.Cluster(nodes),
    haproxy: () => new Redis(nodes[0]),
  };
  return ways[way]().on("error", report);
}

async function nodeRedis() {
  const { createClient, createCluster, createSentinel } = await import("redis");
  const ways = {
    sentinel: () => createSentinel({ name: "mymaster", sentinelRootNodes: nodes }),
    cluster: () => createCluster({ rootNodes: nodes.map((socket) => ({ socket })) }),
    haproxy: () => createClient({ socket: nodes[0] }),
  };
  const client = ways[way]().on("error", report);
  await client.connect();
  return client;
}

const client = await (library === "ioredis" ? ioredis() : nodeRedis());
for (let number = 0; ; number += 1) {
  const key = `${prefix}:${number}`;
  await client.set(key, "written").then(() => console.log(key, Date.now() / 1000), report);
  await sleep(PAUSE_MS);
}
