// The checks of scripts/dashboard.sh. Arguments: the browser, the port of node-1, and the pids of node-1 and node-3, which it kills.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import Redis from "ioredis";
import { chromium } from "playwright-core";

const [executablePath, port, firstPid, thirdPid] = process.argv.slice(2);
const MARKUP = '<img id="stored" src="x">';
const LARGE_FIGURES = { keys: 123456789, cold_bytes: 290 * 2 ** 20, cold_bytes_max: 2 ** 30, maxmemory: 2 ** 28 };

// Gives each node figures that would take the test too long to reach.
async function enlargeOverview(route) {
  const response = await route.fetch();
  const overview = await response.json();
  for (const node of overview.nodes) Object.assign(node, LARGE_FIGURES);
  await route.fulfill({ response, json: overview });
}

// Runs in the page. Returns the values that are wider than their cells, or break into a second line.
function overflowingValues() {
  const overflows = (cell) => {
    const text = document.createRange();
    text.selectNodeContents(cell);
    return text.getClientRects().length > 1 || cell.scrollWidth > cell.clientWidth;
  };
  return [...document.querySelectorAll("dd, .figure b")].filter(overflows).map((cell) => cell.textContent);
}

const redis = new Redis(Number(port), "127.0.0.1");
const [, address] = await redis.config("GET", "http");
const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
let load;
try {
  await redis.config("SET", "requirepass", "sesame");
  const page = await browser.newPage({ httpCredentials: { username: "default", password: "sesame" } });
  page.setDefaultTimeout(60000);
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
  page.on("request", (request) => new URL(request.url()).host !== address && problems.push(request.url()));
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  const screenshot = (name) =>
    process.env.SCREENSHOTS && page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png`, fullPage: true });

  await page.goto(`http://${address}/`);
  await shows("#ring", "3 of 3");
  assert.equal(await page.locator("#ring g").count(), 3);

  await Promise.all(Array.from({ length: 1234 }, (_, number) => redis.set(`key:${number}`, "value")));
  load = setInterval(() => redis.get("key:1"), 5);
  await shows("#keys b", /^1,234$/);
  await shows("#throughput b", /^[1-9]/);
  await shows("#commands td", "GET");
  await shows("#verdict", "converged");

  await redis.eval("for i = 1, 5e7 do end", 1, MARKUP + "x".repeat(90));
  await redis.config("SET", "slowlog-log-slower-than", -1, "LOCAL");
  await shows("#slow td", MARKUP);
  assert.equal(await page.locator("#stored").count(), 0);
  await shows("#warnings", "slowlog_log_slower_than differs (-1 at node-1;");
  await screenshot("desktop");

  await page.route("**/overview", enlargeOverview);
  await shows("#nodes dd", "290 MiB of 1 GiB");
  for (const width of [360, 820, 900, 1100, 1280]) {
    await page.setViewportSize({ width, height: 720 });
    assert.deepEqual(await page.evaluate(overflowingValues), [], `values overflow their cells at a width of ${width} pixels`);
  }
  await page.unrouteAll({ behavior: "wait" });

  // A join lasts as long as the new node does not answer.
  const silent = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1").unref();
  await once(silent, "listening");
  await redis.cluster("JOIN", "node-4", `127.0.0.1:${silent.address().port}`);
  await shows("#repairs", "are changing");
  await shows("#repairs", "node-4 joins");
  await shows("#nodes article", /node-1.*Share100\.0%/);
  await page.setViewportSize({ width: 360, height: 740 });
  await shows("#nodes article", "node-4");
  const tooHigh = (elements) => elements.filter((element) => element.scrollHeight > element.clientHeight).length;
  assert.equal(await page.locator("#nodes, section.wide").evaluateAll(tooHigh), 0);
  await redis.cluster("CANCEL");
  await shows("#repairs", "Nothing is being");

  clearInterval(load);
  process.kill(Number(thirdPid), "SIGKILL");
  await shows("#nodes .state", "down");
  await shows("#nodes article:first-child", "node-3");
  await redis.set("missed", "value");
  await shows("#repairs", "wait for node-3");
  await shows("#verdict", "degraded");
  await page.emulateMedia({ colorScheme: "dark" });
  const tooWide = (elements) => elements.filter((element) => element.scrollWidth > element.clientWidth).length;
  await screenshot("phone");
  assert.equal(await page.locator("html, section").evaluateAll(tooWide), 0);
  assert.deepEqual(problems, []);

  redis.disconnect();
  process.kill(Number(firstPid), "SIGKILL");
  await shows("#verdict", "disconnected");
} finally {
  clearInterval(load);
  redis.disconnect();
  await browser.close();
}
