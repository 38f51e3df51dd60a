// The list of failovers. It shows the response of /failovers.

import {$, apiFetch, el, formatTime, plural} from "./common.js";

const maxRows = 5;
const requestTimeoutMs = 7000;

// failovers holds the last response: the newest failovers first, and the time before which the node knows none.
export const failovers = {list: [], since: ""};

// awaitedQuorum returns the loss of quorum that has not ended yet, if there is one. Such an entry has no node.
export const awaitedQuorum = () => failovers.list.find(f => !f.node && f.committed_seconds === null);

let latestRequest = 0;
// refreshFailovers fetches and draws the failovers, and then calls onChange. It ignores an outdated response.
export async function refreshFailovers(onChange) {
  const request = ++latestRequest;
  try {
    const response = await apiFetch(`failovers?limit=${maxRows}`, {signal: AbortSignal.timeout(requestTimeoutMs)});
    if (!response.ok) return;
    const body = await response.json();
    if (request !== latestRequest) return;
    failovers.list = body.failovers;
    failovers.since = body.since;
    $("failovers-section").hidden = !body.failovers.length;
    $("failovers").replaceChildren(...body.failovers.map(failoverRow));
    onChange();
  } catch { /* checkConnection reports an unreachable node */ }
}

const origins = {
  last_contact: "the last contact",
  quorum_lost: "the loss of quorum",
  connection_closed: "the moment when the node's connections closed",
  election: "the election of the leader",
  commit: "the commit",
};

// formatStage formats the duration of a stage. It marks a bound, unless the origin is close to the failure.
export function formatStage(failover, seconds) {
  if (seconds === null) return "–";
  const byOrigin = {last_contact: "≤ ", connection_closed: ""}[failover.origin] ?? "≥ ";
  const prefix = failover.bound === "none" ? "≈ " : byOrigin;
  if (seconds >= 120) return `${prefix}${Math.round(seconds / 60)} min`;
  if (seconds >= 1) return `${prefix}${seconds.toFixed(1)} s`;
  return `${prefix}${(seconds * 1000).toFixed(seconds < 0.01 ? 1 : 0)} ms`;
}

function failoverRow(f) {
  const successors = [...new Set((f.partitions ?? []).map(p => p.new_primary).filter(Boolean))].sort();
  const name = f.node || (f.cause === "cut_off" ? f.measured_by : "cluster");
  const node = el("td", "", el("b", "", name), el("span", "traits dim", f.cause.replace("_", " ")));
  node.title = `${name}: ${f.evidence}`;
  const refusal = f.refusing_count === f.offline_count ? "offline" : "refuse writes";
  const partitions = f.refusing_count
    ? el("td", "num bad", `${f.refusing_count} of ${f.partition_count} ${refusal}`)
    : el("td", "num", String(f.partition_count || "–"));
  if (f.node) {
    partitions.title = `${plural(f.partition_count, "partition")}; new primaries: ${successors.join(", ") || "none"}`;
  }
  const stageCell = seconds => el("td", "num", formatStage(f, seconds));
  const lacksReplicas = f.node && f.replicated_seconds === null;
  const replicated = lacksReplicas ?
    el("td", "num", el("span", "warn if-known", "not yet"), el("span", "dim if-unknown", "?")) :
    stageCell(f.replicated_seconds);
  return el("tr", "", el("td", "dim", formatTime(f.at)), node, partitions, el("td", "", stageBar(f)),
    stageCell(f.detected_seconds), stageCell(f.committed_seconds), stageCell(f.served_seconds), replicated);
}

// stageBar draws the stages until the partitions were served, in proportion to their durations. Replication takes far
// longer, so its segment has a fixed width. An unfinished stage is hatched.
function stageBar(f) {
  const ends = {detected: f.detected_seconds, committed: f.committed_seconds, served: f.served_seconds};
  const total = f.served_seconds ?? f.committed_seconds;
  const bar = el("div", "stages");
  let start = 0;
  for (const [stage, end] of Object.entries(ends)) {
    const segment = el("i", end === null ? `${stage} pending` : stage);
    segment.style.flexGrow = end === null || !total ? 100 : 100 * (end - start) / total;
    start = end;
    bar.append(segment);
  }
  if (f.node) bar.append(el("i", f.replicated_seconds === null ? "replicated pending" : "replicated"));
  bar.role = "img";
  bar.ariaLabel = f.text;
  bar.title = f.origin ? `${f.text}\nMeasured by ${f.measured_by}, from ${origins[f.origin]}.` : f.text;
  return bar;
}
