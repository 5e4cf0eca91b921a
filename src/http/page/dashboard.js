// Fetches /overview over and over and draws it.

import { drawActivity } from "./activity.js";
import { addPoints, drawCharts } from "./charts.js";
import { SLOTS, byId, bytes, count, duration, facts, html, note, share, show, sum, svg, table } from "./elements.js";

const PERIOD_MS = 2000;
const TIMEOUT_MS = 10000;
const COMMANDS_SHOWN = 6;
const COLORS = ["#4f7df3", "#19b3a6", "#b06ee8", "#e9963a", "#e5679c", "#7fae3a", "#3cb1e6", "#a98867"];
// The page's own commands, which would be the only traffic of an idle cluster.
const OWN_COMMANDS = new Set(["info", "auth"]);

// ---- numbers ----

// The calls and microseconds per second of each command of a node since its report `before`; undefined if unknown.
function ratesOf(node, before) {
  const seconds = (node.server_time_usec - before?.server_time_usec) / 1e6;
  if (seconds === 0) return before.rates;
  if (!(seconds > 0)) return undefined;
  return Object.entries(node.commands)
    .filter(([name]) => !OWN_COMMANDS.has(name))
    .map(([name, now]) => {
      // Counters begin anew after a restart and after CONFIG RESETSTAT.
      const old = before.commands[name]?.calls <= now.calls ? before.commands[name] : { calls: 0, usec: 0 };
      const rate = (field) => Math.max(0, now[field] - old[field]) / seconds;
      return { name, calls: rate("calls"), usec: rate("usec"), total: now.calls, p99: now.p99_usec };
    });
}

const throughput = (rates) => rates && sum(rates, (rate) => rate.calls);
const latency = (rates) => rates && sum(rates, (rate) => rate.usec) / throughput(rates);

// ---- parts of the page ----

const color = (index) => COLORS[index] ?? `hsl(${(index * 137.5) % 360} 55% 58%)`;

// The verdict is about nodes and replicas. Requests may fail or wait although these are well.
function statusOf({ verdict, reason, activity: { findings } }) {
  const causes = findings.map(({ cause }) => cause).filter((cause) => cause !== "no_report");
  if (verdict !== "unavailable" && causes.includes("failing_requests")) return ["failing", `Requests fail. The nodes are ${verdict}: ${reason}`];
  if (verdict === "converged" && causes.length) return ["trouble", "All nodes are up, but some clients are held up."];
  return [verdict, reason];
}

function drawStatus(verdict, reason) {
  byId("status").className = verdict;
  show("verdict", verdict);
  show("reason", reason);
  document.title = `${byId("cluster").textContent}: ${verdict}`;
}

// The path along a circle between two slots. It has two halves, because one arc cannot be a whole circle.
function arc(radius, from, to) {
  const point = (slot) => {
    const angle = (2 * Math.PI * slot) / SLOTS;
    return `${(radius * Math.sin(angle)).toFixed(3)} ${(-radius * Math.cos(angle)).toFixed(3)}`;
  };
  return `M${point(from)}` + [(from + to) / 2, to].map((slot) => `A${radius} ${radius} 0 0 1 ${point(slot)}`).join("");
}

function drawRing(nodes) {
  const gap = nodes.length > 1 ? Math.min(40, SLOTS / nodes.length / 8) : 0;
  let end = 0;
  const groups = nodes.map((node, index) => {
    const start = end;
    end += node.primary;
    return svg(
      "g",
      { stroke: color(index), class: node.state },
      svg("title", {}, `${node.id}: ${node.state}, primary of ${share(node.primary)} of the slots`),
      svg("path", { d: arc(90, start + gap, end - gap), "stroke-width": 17 }),
      svg("path", { d: node.ranges.map(([first, last]) => arc(71, first, last + 1)).join(""), "stroke-width": 9 }),
    );
  });
  const alive = `${nodes.filter((node) => node.state === "alive").length} of ${nodes.length}`;
  show("ring", ...groups, svg("text", { y: 4, class: "count" }, alive), svg("text", { y: 20 }, "nodes alive"));
}

function describeNode(node, index) {
  const swatch = html("span", { class: "swatch" });
  swatch.style.background = color(index);
  const running = node.version ? ` · v${node.version} · up ${duration(Math.max(1, node.uptime_in_seconds) * 1e6)}` : "";
  const state = html("span", { class: `state ${node.state}` }, node.state);
  const values = facts({
    Share: share(node.slots),
    "As primary": share(node.primary),
    Keys: count(node.keys),
    Memory: bytes(node.used_memory_rss),
    ...(node.maxmemory > 0 && { "Of the limit": `${count((100 * node.used_memory_dataset) / (node.maxmemory_dataset ?? node.maxmemory))}%` }),
    ...(node.cold_bytes_max > 0 && { "Cold values": `${bytes(node.cold_bytes)} of ${bytes(node.cold_bytes_max)}` }),
    Clients: count(node.connected_clients),
    ...(node.throttled_clients > 0 && { "Throttled clients": count(node.throttled_clients) }),
    "Commands/s": count(node.figures?.commands_per_second),
    p99: duration(node.figures?.p99_usec),
  });
  const title = html("h3", {}, swatch, node.id, state, html("span", { class: "note" }, node.address + running));
  return html("article", {}, title, html("dl", {}, ...values));
}

function drawRepairs({ nodes, verdict, change }) {
  const items = nodes.some((node) => node.topology_changing) ? [["Members or quorums are changing."]] : [];
  if (change) items.push([note(change)]);
  for (const { id, state, sync_percent: value, hints } of nodes) {
    const doing = state === "syncing" ? "is catching up:" : "has copied";
    if (value !== null && value < 100) items.push([`${id} ${doing} ${value}%`, html("progress", { value, max: 100 })]);
    if (hints > 0) items.push([`Missed writes that wait for ${id}: ${count(hints)}`]);
  }
  if (!items.length) items.push([verdict === "repairing" ? "Replicas are being compared." : "Nothing is being repaired or moved."]);
  show("repairs", ...items.map((item) => html("li", {}, ...item)));
  const total = (field) => count(sum(nodes, (node) => node[field]));
  const lags = nodes.filter((node) => node.lag_ms !== null).map((node) => node.lag_ms * 1000);
  const values = facts({
    "Repaired by hints": total("repairs_by_hint"),
    "By reads": total("repairs_by_read"),
    "By anti-entropy": total("repairs_by_anti_entropy"),
    "Moved to new replicas": total("records_moved"),
    Tombstones: total("tombstones"),
    "Since all were equal": duration(Math.max(...lags)),
  });
  show("repaired", ...values);
}

function drawCommands(rates) {
  const total = (group) => sum(group, (rate) => rate.total);
  const p99 = (group) => duration(Math.max(...group.map((rate) => rate.p99)));
  const rows = [...new Set(rates?.map((rate) => rate.name))]
    .map((name) => rates.filter((rate) => rate.name === name))
    .sort((a, b) => throughput(b) - throughput(a) || total(b) - total(a))
    .slice(0, COMMANDS_SHOWN)
    .map((group) => [group[0].name.toUpperCase().replace("|", " "), count(throughput(group)), duration(latency(group)), p99(group)]);
  const heads = ["Command", "Per second", "Mean now", "Worst p99 since start"];
  show("commands", table(heads, rows, rates ? "No client has sent a command yet." : "Measuring…"));
}

function draw(overview, previous) {
  const { nodes, quorum } = overview;
  nodes.forEach((node, index) => {
    node.rates = ratesOf(node, previous?.nodes.find(({ id }) => id === node.id));
    node.figures = overview.activity.nodes.find(({ id }) => id === node.id)?.figures;
    node.ranges = overview.ranges.filter(([, , primary]) => primary === index);
    node.primary = sum(node.ranges, ([first, last]) => last - first + 1);
  });
  const rates = previous && nodes.flatMap((node) => node.rates ?? []);

  show("cluster", overview.cluster);
  const age = overview.last_backup_age_seconds;
  const backup = age === null ? "no scheduled backup" : `last backup ${age ? `${duration(1e6 * age)} ago` : "just now"}`;
  show("summary", `Replicas ${quorum.n} · write quorum ${quorum.w} · read quorum ${quorum.r} · ${backup} · seen from ${overview.node}`);
  drawStatus(...statusOf(overview));
  show("warnings", ...overview.warnings.map((warning) => html("li", {}, warning)));
  drawCharts(overview);
  drawRing(nodes);
  // A node keeps its colour when it moves to the top.
  const troubledFirst = [...nodes].sort((a, b) => b.in_trouble - a.in_trouble);
  show("nodes", ...troubledFirst.map((node) => describeNode(node, nodes.indexOf(node))));
  drawRepairs(overview);
  drawCommands(rates);
  drawActivity(overview.activity);
}

async function fetchJson(path) {
  // A relative address would inherit a password from that of the page, which fetch refuses.
  const address = new URL(path, location.origin + location.pathname);
  const response = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const body = await response.json();
  if (!response.ok) throw new Error(body.error);
  return body;
}

async function refresh(previous) {
  let overview;
  try {
    if (!document.hidden) {
      // An overview has only the latest points, so the page needs the history when it opens and after each pause.
      if (!previous) addPoints(await fetchJson("history"));
      overview = await fetchJson("overview");
      addPoints(overview.points);
    }
  } catch (error) {
    drawStatus("disconnected", `This node sends no data (${error.message}). The page keeps trying.`);
  }
  setTimeout(refresh, PERIOD_MS, overview);
  if (overview) draw(overview, previous);
}

refresh();
