// The figures at the top of the page, each with a chart of up to an hour.

import { SLOTS, byId, bytes, count, duration, filled, percent, rate, show, sum, svg } from "./elements.js";

const HISTORY_SECONDS = 3600;

const total = (field) => (nodes) => sum(nodes, (node) => node[field]);
const largest = (field) => (nodes) => Math.max(...nodes.map((node) => node[field]));
const commands = total("commands_per_second");
const hits = total("hits_per_second");

// How each figure follows from those of the nodes, and how it is written.
const FIGURES = {
  throughput: [commands, rate],
  errors: [total("errors_per_second"), rate],
  latency: [(nodes) => sum(nodes, (node) => node.mean_usec * node.commands_per_second) / commands(nodes), duration],
  p99: [(nodes) => (commands(nodes) ? largest("p99_usec")(nodes) : NaN), duration],
  hits: [(nodes) => (100 * hits(nodes)) / (hits(nodes) + total("misses_per_second")(nodes)), percent],
  evictions: [total("evictions_per_second"), rate],
  // Each key is on several nodes. If some of them cannot tell, the number is extrapolated from the slots of the others.
  keys: [(nodes) => (total("keys")(nodes) * SLOTS) / total("slots")(nodes), count],
  memory: [total("memory_bytes"), bytes],
  clients: [total("clients"), count],
  processor: [largest("processor_percent"), percent],
  written: [total("disk_bytes_per_second"), bytes],
  disk: [largest("disk_delay_usec"), duration],
};

// For each Unix time in seconds, the figures of each node.
const history = new Map();
// The time at which the charts are read while the pointer is over one.
let pointedAt;

export function addPoints(nodes) {
  for (const [id, points] of nodes) {
    for (const [at, figures] of points) history.set(at, (history.get(at) ?? new Map()).set(id, figures));
  }
  // The clock of one node may be far ahead, so the hour ends at the median.
  const ends = nodes.map(([, points]) => Math.max(...points.map(([at]) => at))).filter(Number.isFinite);
  const end = ends.sort((a, b) => a - b)[(ends.length - 1) >> 1];
  for (const at of history.keys()) if (at <= end - HISTORY_SECONDS || at > end) history.delete(at);
}

function drawChart(id, times, values) {
  const top = Math.max(...values) || 1;
  const x = (at) => (100 * (at - times[0])) / (times.at(-1) - times[0]);
  const points = values.map((y, index) => `${x(times[index]).toFixed(2)},${(96 - (80 * y) / top).toFixed(1)}`).join(" ");
  const shapes = [svg("polygon", { points: `0,100 ${points} 100,100` }), svg("polyline", { points })];
  if (history.has(pointedAt)) shapes.push(svg("polyline", { points: `${x(pointedAt)},0 ${x(pointedAt)},100` }));
  filled(byId(id).querySelector("svg"), { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, ...shapes);
}

// During a change, some nodes also hold keys of slots that are not theirs yet.
function presentKeys(nodes) {
  const complete = nodes.filter((node) => node.keys !== null && node.slots > 0 && node.state !== "syncing");
  const isEstimate = complete.length < nodes.length || nodes.some((node) => node.topology_changing);
  const keys = FIGURES.keys[0](complete);
  return (isEstimate && keys ? "≈ " : "") + count(keys);
}

export function drawCharts(overview) {
  const times = [...history.keys()].sort((a, b) => a - b);
  const nodesAt = (at) => [...history.get(at).values()];
  const isPast = history.has(pointedAt);
  const shown = isPast ? nodesAt(pointedAt) : overview.activity.nodes.flatMap((node) => node.figures ?? []);
  const pointAt = (at) => {
    pointedAt = at;
    drawCharts(overview);
  };
  for (const [id, [of, format]] of Object.entries(FIGURES)) {
    const figure = byId(id);
    const value = id === "keys" && !isPast ? presentKeys(overview.nodes) : format(of(shown));
    figure.querySelector("b").textContent = value;
    figure.style.setProperty("--characters", value.length);
    if (times.length < 2) continue;
    drawChart(id, times, times.map((at) => of(nodesAt(at)) || 0));
    figure.onpointerleave = () => pointAt(undefined);
    figure.onpointermove = ({ clientX }) => {
      const { left, width } = figure.getBoundingClientRect();
      pointAt(times.find((at) => at >= times[0] + ((times.at(-1) - times[0]) * (clientX - left)) / width));
    };
  }
  const clock = (at) => new Date(1000 * at).toLocaleTimeString();
  const span = times.length < 2 ? "The charts begin in a few seconds." : `The charts begin at ${clock(times[0])}. Point at one to read them.`;
  show("span", isPast ? `These are the figures of ${clock(pointedAt)}.` : span);
}
