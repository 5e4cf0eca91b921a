// The ioredis suite of scripts/clients.sh: tests the plain client and Cluster. For the arguments see checks.mjs. The last check kills
// the victim, a node of the running cluster of three, while clients are connected to it.

import { createRequire } from "node:module";
import Redis from "ioredis";
import { EVERY_BYTE, HOST, INCREMENTS, LARGE, PIPELINE, POOL, expect, expectCounted, options, range, refusal, retry, runChecks } from "./checks.mjs";

const { ports, victimPort, victimPid } = options();
const { version } = createRequire(import.meta.url)("ioredis/package.json");

// Without a listener for errors, ioredis prints each lost connection.
const quiet = (client) => client.on("error", () => {});
const plain = (port, more = {}) => quiet(new Redis({ host: HOST, port, ...more }));
const cluster = (known = ports, more = {}) => quiet(new Redis.Cluster(known.map((port) => ({ host: HOST, port })), more));
const clients = ports.map((port) => plain(port));
const [first, , last] = clients;

async function checkValues() {
  const key = Buffer.concat([Buffer.from("io:"), EVERY_BYTE]);
  expect("SET", "OK", await first.set(key, EVERY_BYTE, "EX", 1000));
  expect("a binary value", EVERY_BYTE, await last.getBuffer(key));
  const ttl = await last.ttl(key);
  expect("TTL", true, ttl > 990 && ttl <= 1000);
  await first.set("io:large", LARGE);
  expect("10 MB", LARGE, await last.getBuffer("io:large"));
  expect("DEL", 1, await last.del("io:large"));
  expect("SET NX of a key that is there", null, await last.set(key, "x", "NX"));
  expect("GETEX", EVERY_BYTE, await first.getexBuffer(key, "PERSIST"));
  expect("TTL after PERSIST", -1, await last.ttl(key));
}

async function checkPool() {
  const pool = range(POOL).map((number) => plain(ports[number % ports.length]));
  await Promise.all(pool.map((client, number) => client.set(`io:pool:${number}`, number)));
  const got = await Promise.all(pool.map((client, number) => client.get(`io:pool:${number}`)));
  expect("50 connections", range(POOL).map(String), got);
  await first.del("io:counter");
  const numbers = await Promise.all(pool.flatMap((client) => range(INCREMENTS).map(() => client.incr("io:counter"))));
  expectCounted("each number once", numbers);
  pool.forEach((client) => client.disconnect());
}

async function checkPipeline() {
  const pipeline = first.pipeline();
  for (const number of range(PIPELINE / 2)) pipeline.set(`io:pipe:${number % 100}`, number).get(`io:pipe:${number % 100}`);
  const replies = await pipeline.exec();
  expect("errors in a pipeline", [], replies.filter(([error]) => error).map(([error]) => error.message));
  expect("GETs of a pipeline", range(PIPELINE / 2).map(String), replies.filter((_, at) => at % 2).map(([, value]) => value));
}

async function checkScan() {
  await first.mset(Object.fromEntries(range(500).map((number) => [`io:scan:${number}`, number])));
  const keys = [];
  for await (const page of first.scanStream({ match: "io:scan:*", count: 50 })) keys.push(...page);
  expect("keys of a SCAN", range(500).map((number) => `io:scan:${number}`).sort(), keys.sort());
}

async function checkTransactions() {
  const replies = await first.multi().set("{io:tx}a", 1).incr("{io:tx}a").get("{io:tx}a").exec();
  expect("a transaction", [[null, "OK"], [null, 2], [null, "2"]], replies);
  await first.watch("{io:tx}a");
  await last.set("{io:tx}a", 5);
  expect("a transaction whose key has changed", null, await first.multi().incr("{io:tx}a").exec());
  expect("the key", "5", await last.get("{io:tx}a"));
}

async function checkMessages() {
  const subscriber = plain(ports[0]);
  const message = new Promise((resolve) => subscriber.on("message", (channel, text) => resolve([channel, text])));
  expect("the number of subscriptions", 1, await subscriber.subscribe("io:channel"));
  expect("the number of subscribers", 1, await last.publish("io:channel", "x"));
  expect("the message", ["io:channel", "x"], await message);
  subscriber.disconnect();
}

async function checkScripts() {
  for (const client of [first, last]) {
    client.defineCommand("addTo", { numberOfKeys: 1, lua: "return redis.call('INCRBY', KEYS[1], ARGV[1])" });
  }
  expect("a script", [5, 10], [await first.addTo("io:script", 5), await last.addTo("io:script", 5)]);
}

// There is no check of RESP3: ioredis speaks only RESP2 and cannot read the map in the reply to HELLO 3.
async function checkRefusals() {
  expect("SWAPDB", true, (await refusal(() => first.swapdb(0, 1))).includes("unknown command 'swapdb'"));
  expect("the connection afterwards", "PONG", await first.ping());
}

async function checkCluster() {
  const client = cluster(ports.slice(0, 1));
  await Promise.all(range(1000).map((number) => client.set(`ioc:${number}`, number)));
  expect("1000 keys", range(1000).map(String), await Promise.all(range(1000).map((number) => client.get(`ioc:${number}`))));
  expect("nodes that are learnt", [...ports].sort(), client.nodes("all").map((node) => node.options.port).sort());
  const listed = await Promise.all(client.nodes("master").map((node) => node.keys("ioc:[0-9]*")));
  expect("the keys of all masters", 1000, listed.flat().length);
  await client.set("ioc:large", LARGE, "PX", 1_000_000);
  expect("10 MB", LARGE, await client.getBuffer("ioc:large"));
  await client.del("ioc:large");
  await client.mset("ioc:{tag}:a", 1, "ioc:{tag}:b", 2);
  expect("MGET of one slot", ["1", "2"], await client.mget("ioc:{tag}:a", "ioc:{tag}:b"));
  await client.del("ioc:counter");
  expectCounted("each number once", await Promise.all(range(500).map(() => client.incr("ioc:counter"))));
  const pipeline = client.pipeline();
  for (const number of range(PIPELINE)) pipeline.set(`ioc:{pipe}:${number}`, number);
  expect("a pipeline of one slot", 0, (await pipeline.exec()).filter(([error, reply]) => error || reply !== "OK").length);
  client.disconnect();
}

async function checkNodeFailure() {
  const bound = plain(victimPort, { maxRetriesPerRequest: 1, retryStrategy: () => 10 });
  const elsewhere = clients[ports.findIndex((port) => port !== victimPort)];
  const clustered = cluster(ports);
  await Promise.all(range(300).map((number) => clustered.set(`io:death:${number}`, number)));
  await bound.set("io:death:bound", "before");

  process.kill(victimPid, "SIGKILL");

  expect("a dead node answers", true, (await refusal(() => bound.get("io:death:bound"))) !== "no error");
  expect("the plain client at another node", "before", await elsewhere.get("io:death:bound"));
  expect("a write there", "OK", await elsewhere.set("io:death:bound", "after"));
  for (const number of range(300)) await retry("Cluster", () => clustered.set(`io:death:${number}`, "after"));
  const got = await Promise.all(range(300).map((number) => retry("Cluster", () => clustered.get(`io:death:${number}`))));
  expect("what Cluster wrote after the death", Array(300).fill("after"), got);
  bound.disconnect();
  clustered.disconnect();
}

await runChecks(`ioredis ${version}`, {
  connect: async () => expect("PING", ports.map(() => "PONG"), await Promise.all(clients.map((client) => client.ping()))),
  values: checkValues,
  "pool and counting": checkPool,
  pipeline: checkPipeline,
  scan: checkScan,
  transactions: checkTransactions,
  messages: checkMessages,
  scripts: checkScripts,
  refusals: checkRefusals,
  cluster: checkCluster,
  "a node dies": checkNodeFailure,
});
