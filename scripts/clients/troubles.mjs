// Plants one trouble after the other, each in a busy cluster of its own, and checks that `ringkv top` and the dashboard name it.
// Arguments: the browser, an empty directory, the first of three free ports, and the library of slow_sync.c.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { chromium } from "playwright-core";

const [executablePath, directory, firstPort, slowSync] = process.argv.slice(2);
const { RINGKV_BIN, SCREENSHOTS } = process.env;
const HOST = "127.0.0.1";
const PORTS = [0, 1, 2].map((node) => Number(firstPort) + node);
const TIMEOUT_MS = 60000;
// Markup for the page, and a sequence that would clear a terminal.
const HOT_KEY = "stock:<img id=stored>\x1b[2J";
const LOOP = "for i = 1, tonumber(ARGV[1]) do end return redis.call('INCR', KEYS[1])";

const ringkv = (...words) =>
  new Promise((resolve) => {
    execFile(RINGKV_BIN, [...words, "--addr", `${HOST}:${PORTS[0]}`], (error, text) => resolve({ code: error?.code ?? 0, text }));
  });

class Cluster {
  nodes = [];
  closers = [];
  loops = [];
  failures = [];
  isStopping = false;
  // Between node-1 and node-2, in each direction.
  delayMs = 0;

  async start({ flags = [], preload, hasProxies }) {
    for (const node of PORTS.keys()) {
      const ports = [...PORTS];
      if (hasProxies && node < 2) ports[1 - node] = await this.proxy(PORTS[1 - node]);
      const cwd = mkdtempSync(`${directory}/node-`);
      writeFileSync(`${cwd}/cluster.toml`, ports.map((port, other) => `[[nodes]]\nid = "node-${other + 1}"\naddr = "${HOST}:${port}"\n`).join(""));
      const words = ["--config", "cluster.toml", "--node", `node-${node + 1}`, "--http", `${HOST}:0`, "--log", "error", ...flags];
      const env = { ...process.env, ...(preload && node === 1 && { LD_PRELOAD: preload }) };
      const child = spawn(RINGKV_BIN, words, { cwd, env, stdio: ["ignore", "ignore", "inherit"] });
      this.nodes.push({ child, ended: once(child, "exit") });
    }
    const { code, text } = await ringkv("status", "--wait", "ready", "60");
    assert.equal(code, 0, text);
  }

  async proxy(target) {
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ host: HOST, port: target, noDelay: true });
      for (const [from, to] of [[near, far], [far, near]]) {
        from.on("data", (bytes) => (this.delayMs ? setTimeout(() => to.write(bytes), this.delayMs) : to.write(bytes)));
        for (const event of ["error", "close"]) from.on(event, () => to.destroy());
      }
    });
    await once(server.listen(0, HOST), "listening");
    this.closers.push(() => server.close());
    return server.address().port;
  }

  client(node, connectionName) {
    const redis = new Redis(PORTS[node % PORTS.length], HOST, { connectionName, retryStrategy: null });
    this.closers.push(() => redis.disconnect());
    return redis;
  }

  // Has so many clients, spread over the nodes, do this until the cluster stops.
  repeat(name, clients, act) {
    const loop = async (redis) => {
      while (!this.isStopping) await act(redis);
    };
    for (let number = 0; number < clients; number++) {
      this.loops.push(loop(this.client(number, name)).catch((error) => this.isStopping || this.failures.push(error)));
    }
  }

  async stop() {
    this.isStopping = true;
    for (const close of this.closers) close();
    for (const { child } of this.nodes) child.kill("SIGKILL");
    await Promise.all([...this.nodes.map(({ ended }) => ended), ...this.loops]);
  }
}

async function visit(redis) {
  const user = Math.floor(Math.random() * 5000);
  await redis.pipeline().get("catalog").get(`page:${user}`).set(`page:${user}`, "x".repeat(200), "EX", 2).exec();
  await redis.multi().hincrby(`session:${user}`, "visits", 1).expire(`session:${user}`, 60).exec();
}

// For each cause: how it is planted, the text of its finding, and what else has to be seen.
const TROUBLES = {
  contended_key: {
    plant: (cluster) => cluster.repeat("checkout", 150, (redis) => redis.eval(LOOP, 1, HOT_KEY, 200000)),
    text: /The key stock:<img id=stored>\\u\{1b\}\[2J is contended/,
    shows: ({ slowest_requests }) => slowest_requests.some(({ client, usec, phases_usec }) => /^checkout/.test(client) && phases_usec.queue > usec / 2),
  },
  slow_script: {
    plant: async (cluster) => {
      await cluster.client(0).function("LOAD", "#!lua name=reports\nredis.register_function('yearly', function() for i = 1, 1e8 do end end)");
      cluster.repeat("accounting", 1, (redis) => redis.fcall("yearly", 1, "report"));
    },
    text: /The script yearly is slow/,
    shows: ({ running_requests, slowest_requests }) =>
      running_requests.some(({ command, key }) => command === "FCALL" && key === "report") &&
      slowest_requests.some(({ key, usec, phases_usec }) => key === "report" && phases_usec.work > usec / 2),
  },
  slow_disk: {
    flags: ["--dir", "data", "--appendfsync", "always"],
    preload: slowSync,
    text: /The disk of node-2 is slow/,
    // The slowest requests may all be those of other nodes, from before these have begun to avoid node-2.
    shows: ({ slowest_requests }, sums) =>
      sums.disk > sums.peer && slowest_requests.some(({ peer, phases_usec }) => peer === "node-2" || phases_usec.disk >= 80000),
  },
  slow_link: {
    hasProxies: true,
    plant: (cluster) => {
      cluster.delayMs = 60;
      // This command asks each node once.
      cluster.repeat("counter", 1, (redis) => redis.pubsub("CHANNELS"));
    },
    text: /The link between node-1 and node-2 is slow/,
    shows: ({ slowest_requests }) => slowest_requests.some(({ node, peer }) => [node, peer].sort().join() === "node-1,node-2"),
  },
  slow_reader: {
    plant: async (cluster) => {
      const [subscriber, publisher] = [cluster.client(2, "mailer"), cluster.client(0)];
      await subscriber.subscribe("news");
      subscriber.stream.pause();
      cluster.closers.push(() => subscriber.stream.destroy());
      for (let count = 0; count < 200; count++) await publisher.publish("news", "x".repeat(100000));
    },
    text: /The subscriber mailer .* does not read: .* at node-3/,
    shows: ({ largest_clients }) => /^mailer/.test(largest_clients[0]?.name),
  },
  failing_requests: {
    plant: (cluster) => cluster.repeat("broken", 1, (redis) => Promise.all([assert.rejects(redis.incrby("total", "x")), sleep(50)])),
    text: /Requests fail at node-1: \d+ with ERR/,
    shows: () => true,
    verdict: "failing",
  },
};

// Waits until `ringkv top --json` has this exit code and a view that `holds`.
async function untilTop(exitCode, holds) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(250)) {
    const { code, text } = await ringkv("top", "--json");
    if (code === exitCode && holds(JSON.parse(text))) return;
    assert.ok(Date.now() < deadline, text);
  }
}

// Runs `check` beside a busy cluster. It gets a function that waits for a text in the dashboard, which opens at its first call.
async function inCluster(browser, name, options, check) {
  const [cluster, page] = [new Cluster(), await browser.newPage()];
  try {
    await cluster.start(options);
    const [, address] = await cluster.client(0).config("GET", "http");
    page.on("pageerror", (error) => cluster.failures.push(error));
    cluster.repeat("shop", 12, visit);
    let opened;
    await check(cluster, async (selector, hasText) => {
      await (opened ??= page.goto(`http://${address}/`));
      await page.locator(selector, { hasText }).first().waitFor({ state: "attached", timeout: TIMEOUT_MS });
    });
    assert.equal(await page.locator("#stored").count(), 0);
    assert.deepEqual(cluster.failures, []);
    if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}.png`, fullPage: true });
  } finally {
    await page.close();
    await cluster.stop();
  }
}

const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
try {
  await inCluster(browser, "healthy", {}, async (_, shows) => {
    // Then the window of the findings is full, and there is a history before the page opens.
    await sleep(11000);
    await untilTop(0, ({ tables }) => tables.busiest_keys[0]?.name === "catalog" && tables.busiest_clients[0]?.name === `shop (${HOST})`);
    await shows("#verdict", "converged");
    await shows("#p99 polyline");
    await shows("#busiest-keys td", "catalog");
  });
  for (const [cause, trouble] of Object.entries(TROUBLES)) {
    await inCluster(browser, cause, trouble, async (cluster, shows) => {
      await trouble.plant?.(cluster);
      const isNamed = (findings) => findings.every((finding) => finding.cause === cause) && findings.some(({ text }) => trouble.text.test(text));
      await untilTop(1, ({ findings, tables, phases_usec }) => isNamed(findings) && trouble.shows(tables, phases_usec));
      const { text } = await ringkv("top");
      assert.ok(text.includes("trouble: ") && !text.includes("\x1b"), text);
      console.log(text);
      await shows("#findings li", trouble.text);
      await shows("#verdict", trouble.verdict ?? /trouble|repairing/);
    });
  }
} finally {
  await browser.close();
}
