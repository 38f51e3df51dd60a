// The application's work: routes, jobs, singletons, and hooks or a store. The declarations and the problems are those
// of the whole cluster. The counters are those of the node that serves this page, so they need no quorum.

import {$, el, formatCount, formatLatency, plural, sum} from "./common.js";
import {describeError, severityColours} from "./problems.js";

const maxProblems = 3; // in one row
let workloads = []; // from the last status, so that their names outlast the node

// drawWork draws a response of /status, or null if there is none. isKnown says whether a quorum has confirmed it.
export function drawWork(status, isKnown) {
  workloads = status ? status.workloads ?? [] : workloads;
  $("work-section").hidden = workloads.length === 0;
  $("work").replaceChildren(...workloads.map(w => el("tr", "",
    el("td", "", el("b", "", w.name), " ", el("span", "dim traits", w.kind)),
    el("td", "", isKnown ? describePlace(w, status) : "?"),
    el("td", "faults",
      ...isKnown ? describeFaults(status.problem_lines.filter(p => concerns(p, w)), status) : ["unknown"]),
    ...status ? counterCells(w) : ["?", "?", "?"].map(text => el("td", "num", text)),
  )));
  drawHooks(status, isKnown);
}

// concerns also reads the message, because a route and a job may have the same name.
const concerns = (p, {kind, name}) => p.subject.name === name && p.message.includes(`${kind} "${name}"`);

function describePlace(w, status) {
  if (w.kind !== "singleton") return `declared on ${plural(w.nodes ?? 0, "node")}`;
  return `runs on ${status.singletons?.find(s => s.name === w.name)?.node ?? "no node"}`;
}

function describeFaults(problems, status) {
  if (!problems.length) return [el("div", "dim", "none")];
  const lines = problems.slice(0, maxProblems).map(p => el("div", severityColours[p.severity],
    p.message, describeError(p)));
  if (problems.length > maxProblems) lines.push(el("div", "dim", `and ${problems.length - maxProblems} more`));
  if (status.redacted) lines.push(el("div", "dim", "GET /status and /rebalance show error texts to an operator"));
  return lines;
}

// counterCells returns the cells for requests, running calls and failures.
function counterCells({kind, local}) {
  const none = () => el("td", "num dim", "–");
  const count = n => el("td", "num", formatCount(n));
  const failures = n => el("td", n ? "num bad" : "num dim", formatCount(n));
  if (!local) return [none(), none(), none()];
  if (kind !== "route") return [none(), count(local.running), failures(local.failures)];
  const {requests} = local;
  const cells = [count(sum(Object.values(requests))), none(), failures(requests.unavailable + requests.unknown)];
  cells[0].title = Object.entries(requests).map(([outcome, n]) => `${formatCount(n)} ${outcome}`).join(", ");
  cells[2].title = `${requests.unavailable} reached no owner (503), ${requests.unknown} have an unknown outcome (502)`;
  return cells;
}

const concernsHook = p => concerns(p, {kind: "hook for the role", name: p.subject.name});
const concernsStore = p => ["hook_failing", "hook_slow"].includes(p.kind) && p.message.includes("store method ");

function drawHooks(status, isKnown) {
  const hooks = status?.hooks;
  const unfinished = hooks?.unfinished ?? [];
  const problems = status?.problem_lines.filter(p => concernsHook(p) || (hooks.store && concernsStore(p)));
  if (status) $("hooks-section").hidden = !hooks.store && !hooks.calls && !unfinished.length && !problems.length;
  drawStore(status);
  // The copies of tables can fail too, so those problems do not show that the program has hooks.
  const failedCopies = status?.problem_lines.filter(p => p.kind === "copy_failed");
  // Package store reports a copy that hangs.
  const limit = hooks?.store ? "" : el("div", "dim", "a copy that hangs is listed only on the page of its own node");
  $("hook-faults").replaceChildren(
    ...isKnown ? [...describeFaults([...problems, ...failedCopies], status), limit] : ["unknown"]);
  const unlisted = hooks && hooks.running - unfinished.filter(hook => hook.running).length;
  $("hook-counts").textContent = hooks
    ? `${hooks.running} running${unlisted > 0 ? ` (${unlisted} not listed)` : ""}, ${hooks.waiting} waiting; ` +
      `${plural(hooks.calls, "call")} and ${plural(hooks.failures, "failure")} since its start`
    : "unknown";
  $("hooks-list").hidden = unfinished.length === 0;
  $("hooks").replaceChildren(...unfinished.map(hook => el("tr", "",
    el("td", "", hook.partition),
    el("td", "", hook.role),
    hook.failed ? el("td", "bad", hook.running ? "failed, runs again" : "failed, will retry") : el("td", "", "running"),
    el("td", "num", formatCount(hook.attempts)),
    el("td", "num", formatLatency(hook.seconds)),
  )));
}

// drawStore adapts the section of the hooks to package store. That runs on hooks, but its user has written none.
function drawStore(status) {
  const store = status?.hooks.store;
  $("store-counts").textContent = store
    ? `${plural(store.changes, "change")}, ${plural(store.catch_ups, "catch-up")} and ` +
      `${formatCount(store.copies)} ${store.copies === 1 ? "copy" : "copies"} since its start`
    : "unknown";
  if (!status) return; // The labels outlast the node.
  $("store-label").hidden = $("store-counts").hidden = !store;
  $("hooks-title").textContent = store ? "Store" : "Hooks";
  $("hook-label").textContent = store ? "its role changes" : "on this node";
}
