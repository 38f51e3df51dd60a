// The measured load of nodes and partitions, for all kinds of work. This module polls /partitions/stats.

import {$, apiFetch, el, isRefusal, tokens} from "./common.js";

const pollIntervalMs = 5000; // The leader measures every 10 s.
const pollTimeoutMs = 7000;

export const load = {
  summary: null, // the field "load" of the latest response; null without a leader
  nodes: new Map(), // by node ID
};

// pollLoad keeps load current while the tab is visible, and calls onChange after each response.
export function pollLoad(onChange) {
  let polling = false;
  const poll = async () => {
    if (polling || document.hidden || !$("lock").hidden) return;
    polling = true;
    load.summary = await fetchSummary();
    polling = false;
    load.nodes = new Map(load.summary?.nodes.map(n => [n.id, n]));
    drawLimit(load.summary?.limit);
    onChange();
  };
  setInterval(poll, pollIntervalMs);
  document.addEventListener("visibilitychange", poll);
  poll();
}

// fetchSummary returns the load, or null. It offers the token for data, because the node names a busy key only to a
// client that may read it.
async function fetchSummary() {
  const fetchWith = token => apiFetch("partitions/stats", {token, signal: AbortSignal.timeout(pollTimeoutMs)});
  try {
    let response = await fetchWith(tokens.get("dataToken") || tokens.get("token"));
    if (isRefusal(response) && tokens.get("dataToken")) response = await fetchWith(tokens.get("token"));
    return (await response.json()).load ?? null;
  } catch {
    return null; // app.js reports a node that does not respond.
  }
}

// drawLimit shows what keeps the load uneven. It keeps unchanged text, which a screen reader would repeat.
function drawLimit(limit) {
  $("limit").hidden = !limit;
  const parts = limit ? [el("b", "", limit.text), el("div", "dim", `Advice: ${limit.advice}`)] : [];
  if ($("limit").textContent !== parts.map(part => part.textContent).join("")) $("limit").replaceChildren(...parts);
}

// describeBalancing says what the primaries follow now.
export function describeBalancing({balance_by: setting, balanced_by: current}) {
  if (setting === "count") return "balancing by load is off";
  return current === "load" ? "primaries follow the load" : "primaries follow counts for now";
}
