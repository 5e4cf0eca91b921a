// What `ringkv top` shows: findings, phases, and the tables of requests, keys and clients.

import { bytes, count, duration, html, note, percent, rate, show, sum, table } from "./elements.js";

const PHASES = ["throttle", "queue", "conflicts", "peer", "disk", "work"];
const ROWS_SHOWN = 5;

const totalOf = (usec) => sum(PHASES, (phase) => usec[phase]);
const legend = (phases, describe) =>
  html("div", { class: "legend" }, ...phases.map((phase) => html("span", { class: phase }, html("span", { class: "swatch" }), describe(phase))));

function drawPhases(usec) {
  if (!totalOf(usec)) return show("phases", note("No command has ended lately."));
  const shareOf = (phase) => (100 * usec[phase]) / totalOf(usec);
  const parts = PHASES.filter((phase) => shareOf(phase) >= 0.5).map((phase) => {
    const part = html("span", { class: phase });
    part.style.flexGrow = shareOf(phase).toFixed(1);
    return part;
  });
  show("phases", html("div", { class: "bar" }, ...parts), legend(PHASES, (phase) => `${phase} ${percent(shareOf(phase))}`));
}

function describeRequest({ command, others, key, client, node, usec, age_usec, phases_usec: times, peer }, isRunning) {
  const main = PHASES.filter((phase) => times[phase] > totalOf(times) / 100).sort((a, b) => times[b] - times[a]);
  const phases = legend(main, (phase) => `${phase} ${phase === "peer" && peer ? `${peer} ` : ""}${duration(times[phase])}`);
  const ended = isRunning ? "–" : `${Math.round(age_usec / 1e6)} s ago`;
  return [`${command}${others ? ` (+${others})` : ""} ${key ?? ""}`, `${client} at ${node}`, isRunning ? "still running" : phases, duration(usec), ended];
}

export function drawActivity({ findings, phases_usec, tables }) {
  show("findings", ...findings.map(({ cause, text }) => html("li", { class: cause }, text)));
  drawPhases(phases_usec);
  const rows = (name, cells) => (tables?.[name] ?? []).slice(0, ROWS_SHOWN).map((row) => cells(row));
  const rates = (name) => rows(name, (row) => [row.name, rate(row.per_second)]);
  const draw = (id, heads, cells, ifEmpty) => show(id, table(heads, cells, tables ? ifEmpty : "This user may not run SLOWLOG GET."));
  const requests = [...rows("running_requests", (row) => describeRequest(row, true)), ...rows("slowest_requests", describeRequest)];
  const contended = rows("contended_keys", (row) => [row.name, count(row.waits), duration(row.waited_usec), count(row.conflicts)]);
  const largest = rows("largest_clients", (row) => [`${row.name} at ${row.node}`, bytes(row.memory_bytes), bytes(row.unread_bytes)]);
  const scripts = rows("slow_scripts", (row) => [`${row.name} at ${row.node}`, count(row.runs), duration(row.longest_usec)]);
  draw("slow", ["Request", "Client", "Phases", "Time", "Ended"], requests, "No request was slow.");
  draw("busiest-keys", ["Key", "Commands/s"], rates("busiest_keys"), "No key stands out.");
  draw("contended-keys", ["Key", "Waits", "Waited", "Conflicts"], contended, "No request has waited long for a key.");
  draw("prefixes", ["Prefix", "Updates/s"], rates("distributed_prefixes"), "No transaction had keys with different replicas.");
  draw("busiest-clients", ["Client", "Commands/s"], rates("busiest_clients"), "No client is busy.");
  draw("largest-clients", ["Client", "Memory", "Unread"], largest, "No client takes memory beyond its buffers.");
  draw("scripts", ["Script", "Runs", "Longest"], scripts, "No script was slow.");
}
