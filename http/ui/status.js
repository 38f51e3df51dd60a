// The problems of the cluster, and everything else that events do not contain. This module polls /status.

import {$, apiFetch, el, isRefusal, plural, tokens} from "./common.js";
import {showReport} from "./tables.js";

const pollIntervalMs = 2000;
const pollTimeoutMs = 7000;
const maxProblems = 5;

// latest is what the last response has said.
export const latest = {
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
    const status = await fetchStatus();
    polling = false;
    load.summary = status?.load ?? null;
    load.nodes = new Map(load.summary?.nodes.map(n => [n.id, n]));
    showReport(status?.tables);
    if (status) {
      latest.problems = status.problems;
      latest.nodes = new Map(status.nodes?.map(n => [n.id, n]));
      drawProblems(status.problems);
      drawClusterVersion(status);
    }
    onChange();
  };
  setInterval(poll, pollIntervalMs);
  document.addEventListener("visibilitychange", poll);
  poll();
}

// fetchStatus returns the status, or null. It offers the token for data, because the node names a busy key only to a
// client that may read it.
async function fetchStatus() {
  const fetchWith = token => apiFetch("status", {token, signal: AbortSignal.timeout(pollTimeoutMs)});
  try {
    let response = await fetchWith(tokens.get("dataToken") || tokens.get("token"));
    if (isRefusal(response) && tokens.get("dataToken")) response = await fetchWith(tokens.get("token"));
    return response.ok ? await response.json() : null;
  } catch {
    return null; // app.js reports a node that does not respond.
  }
}

const severityClasses = {critical: "alert", degraded: "alert mild", warning: "alert advice"};

// drawProblems shows the most severe problems. It keeps unchanged text, which a screen reader would repeat.
function drawProblems(problems) {
  const lines = problems.slice(0, maxProblems).map(p => el("p", severityClasses[p.severity],
    el("b", "", p.message), p.error ? ` (last error: ${p.error})` : "", el("span", "dim", `: ${p.advice}`)));
  const more = problems.length - lines.length;
  if (more) lines.push(el("p", "alert advice", `${plural(more, "more problem")}: see clusterkit status`));
  const text = lines.map(line => line.textContent).join("");
  if ($("problems").textContent !== text) $("problems").replaceChildren(...lines);
}

function drawClusterVersion({cluster_version: current, highest_cluster_version: highest}) {
  $("cluster-version").textContent = highest > current ? `${current}, ready for ${highest}` : current;
}

// describeBalancing says what the primaries follow now.
export function describeBalancing({balance_by: setting, balanced_by: current}) {
  if (setting === "count") return "balancing by load is off";
  return current === "load" ? "primaries follow the load" : "primaries follow counts for now";
}
