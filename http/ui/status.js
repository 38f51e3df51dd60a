// The problems of the cluster, and everything else that events do not contain. This module polls /status.

import {$, apiFetch, isRefusal, tokens} from "./common.js";
import {drawProblems} from "./problems.js";
import {showReport} from "./tables.js";
import {drawWork} from "./work.js";

const pollIntervalMs = 2000;
const pollTimeoutMs = 7000;

// latest is what the last response has said.
export const latest = {
  isMissing: false, // the last request has failed
  hasQuorum: null, // null without a response
  problems: [], // the most severe first
  nodes: new Map(), // by node ID
};

export const load = {
  summary: null, // the field "load" of the latest response; null without a leader
  nodes: new Map(), // by node ID
};

// pollStatus keeps the status current while the tab is visible, and calls onChange after each attempt.
export function pollStatus(onChange) {
  let polling = false;
  const poll = async () => {
    if (polling || document.hidden || !$("lock").hidden) return;
    polling = true;
    const body = await fetchStatus();
    polling = false;
    showStatus(body);
    onChange();
  };
  setInterval(poll, pollIntervalMs);
  document.addEventListener("visibilitychange", poll);
  poll();
}

// showStatus shows a response of /status. With null, it withdraws what the last response has said.
export function showStatus(body) {
  const status = body?.error ? null : body;
  latest.isMissing = !body;
  latest.problems = body?.error ? [noTopology(body.error)] : status?.problems ?? [];
  latest.hasQuorum = body && !latest.problems.some(p => p.kind === "no_quorum");
  load.summary = status?.load ?? null;
  load.nodes = new Map(load.summary?.nodes.map(n => [n.id, n]));
  showReport(status?.tables, status?.no_tables);
  drawProblems(status?.problem_lines ?? latest.problems);
  drawWork(status, latest.hasQuorum);
  if (status) {
    latest.nodes = new Map(status.nodes?.map(n => [n.id, n]));
    drawClusterVersion(status);
  }
}

// noTopology presents the error of a node that has no status yet, whose form is "condition: cause", as a problem.
function noTopology(error) {
  const [message, ...cause] = error.message.split(": ");
  return {kind: "no_quorum", severity: "critical", subject: {}, message, advice: cause.join(": ") || "see its log"};
}

// fetchStatus returns the status, the error of a node without a topology, or null. It offers the token for data,
// because the node names a busy key only to a client that may read it.
async function fetchStatus() {
  const fetchWith = token => apiFetch("status", {token, signal: AbortSignal.timeout(pollTimeoutMs)});
  try {
    let response = await fetchWith(tokens.get("dataToken") || tokens.get("token"));
    if (isRefusal(response) && tokens.get("dataToken")) response = await fetchWith(tokens.get("token"));
    const body = await response.json();
    return response.ok || body.error.code === "not_ready" ? body : null;
  } catch {
    return null; // app.js reports a node that does not respond.
  }
}

function drawClusterVersion({cluster_version: current, highest_cluster_version: highest}) {
  $("cluster-version").textContent = highest > current ? `${current}, ready for ${highest}` : current;
}

// describeBalancing returns a note on balancing by load, or "" while the load has needed none.
export function describeBalancing({balance_by: setting, balanced_by: current}) {
  if (setting === "count") return "balancing by load is off";
  return current === "load" ? "primaries follow the load" : "";
}
