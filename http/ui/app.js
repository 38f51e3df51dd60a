// The ClusterKit dashboard. It renders the /events stream, and also requests /timeline and /partitions/key.
// status.js adds the load, problems.js the problems, work.js the routes, jobs and hooks, tables.js the tables, keys.js
// their data, and failovers.js the failovers.
// It loads nothing from other origins.

import {
  $, about, apiFetch, el, formatBytes, formatCount, formatLatency, formatRate, formatTime, isRefusal, plural, sum,
  tokens,
} from "./common.js";
import {awaitedQuorum, failovers, formatStage, refreshFailovers} from "./failovers.js";
import {describeBalancing, latest, load, pollStatus, showStatus} from "./status.js";
import {countMachines, hasKeys, stats} from "./tables.js";

const compareNatural = new Intl.Collator(undefined, {numeric: true}).compare;
const partitionIndex = id => Number(id.slice(id.lastIndexOf("-") + 1));

// Node colours: distinct from each other, and dark enough for white text. Each node also has a letter,
// for colour-blind users. Red is reserved for faults.
const palette = [
  "#2f6fde", "#b35900", "#0f7f7a", "#7a4fd0", "#3a7d22",
  "#b8357c", "#4a6785", "#8a5a2b", "#737000", "#9a3fae",
];
const maxCells = 4096;

const state = {
  cluster: null,
  version: 0,
  nodes: new Map(), // by node ID, from /events
  partitions: new Map(), // by partition ID, from /events
  leader: null, // null before the first leader event, "" while there is no leader
  term: 0,
  me: "", // the ID of the node that serves this page
  slot: new Map(), // by node ID: the index of its colour and letter
  refusing: null, // the partitions that refuse writes, from /events; null if there is none
};
let selectedID = ""; // the ID of the selected partition
const dirty = new Set(); // the IDs of the partitions that changed since the last frame
let redrawAll = true;
let drawing = false; // a frame is scheduled

// isKnown reports whether the events describe the cluster as it is now. Events are committed changes, so none tells of
// a lost quorum. The node's status does, and until that arrives, a Raft leader vouches for them.
const isKnown = () => !isDisconnected && state.cluster !== null && (latest.hasQuorum ?? Boolean(state.leader));

function slotOf(id) {
  if (!state.slot.has(id)) state.slot.set(id, state.slot.size);
  return state.slot.get(id);
}

// colour returns a node's colour. After the palette is used up, hues advance by the golden angle.
function colour(id) {
  const slot = slotOf(id);
  return palette[slot] || `oklch(0.5 0.12 ${(slot * 137.5 + 20) % 360})`;
}

// letter returns a node's label, counted like spreadsheet columns: A to Z, then AA, AB and so on.
function letter(id) {
  let label = "";
  for (let i = slotOf(id); i >= 0; i = Math.floor(i / 26) - 1) {
    label = String.fromCharCode(65 + i % 26) + label;
  }
  return label;
}

// setNodeColour gives element the colour of a node, or no colour if id is empty. It returns element.
function setNodeColour(element, id) {
  if (id) element.style.setProperty("--c", colour(id));
  else element.style.removeProperty("--c");
  return element;
}

// ---- event handling --------------------------------------------------------

function onTopology(e) {
  const isNewCluster = !state.cluster || state.cluster.id !== e.cluster.id;
  if (e.snapshot) {
    const ids = new Set(e.nodes.map(n => n.id));
    for (const id of [...state.nodes.keys()]) {
      if (!ids.has(id)) state.nodes.delete(id);
    }
    if (isNewCluster) {
      state.partitions.clear();
      redrawAll = true;
    }
  }
  for (const id of e.removed_nodes || []) state.nodes.delete(id);
  for (const n of [...e.nodes].sort((a, b) => compareNatural(a.id, b.id))) {
    if (state.nodes.get(n.id)?.status !== n.status) redrawAll = true;
    state.nodes.set(n.id, n);
    slotOf(n.id);
  }
  for (const p of e.partitions) {
    if (!state.partitions.has(p.id)) redrawAll = true;
    state.partitions.set(p.id, p);
    dirty.add(p.id);
  }
  state.cluster = e.cluster;
  state.refusing = e.refusing_writes ?? null;
  state.version = e.version;
  refreshTimeline();
  draw();
}

function onLeader(e) {
  state.leader = e.leader_id;
  state.term = e.term;
  refreshTimeline();
  redrawWithStats();
}

let refreshTimer = 0;
// refreshTimeline fetches the timeline, which events do not contain.
// Calls within 300 ms share one fetch.
function refreshTimeline() {
  refreshTimer ||= setTimeout(async () => {
    try {
      const response = await apiFetch("timeline", {signal: AbortSignal.timeout(heartbeatTimeoutMs)});
      if (response.ok) {
        const timeline = await response.json();
        state.me = timeline.node;
        drawTimeline(timeline);
        draw();
      }
    } catch { /* checkConnection reports an unreachable node */ }
    refreshTimer = 0;
  }, 300);
}

function drawTimeline({since, changes}) {
  $("since").textContent = since ? `since ${formatTime(since)}` : "";
  $("log").replaceChildren(...changes.map(c => {
    const time = el("time", "", formatTime(c.at));
    const what = el("div", "", el("b", "", c.what), c.why ? `: ${c.why}` : "");
    time.dateTime = c.at;
    time.title = `version ${c.version}`;
    if (c.paths) what.append(el("small", "", c.paths));
    return el("li", c.severity || "", time, what);
  }));
}

// A cluster may require its token for reads.
$("lock").addEventListener("submit", e => {
  e.preventDefault();
  tokens.set("token", $("token").value.trim());
  $("token").value = "";
  $("lock").hidden = true;
  checkConnection();
});

// readEvents parses server-sent events until the stream ends. EventSource cannot send an Authorization
// header.
async function readEvents(body, onEvent) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let buffer = "";
  let searchFrom = 0; // the buffer has no event separator before this offset
  for (;;) {
    const {value, done} = await reader.read();
    if (done) return;
    lastDataAt = Date.now();
    buffer += value;
    let end = buffer.indexOf("\n\n", searchFrom);
    while (end >= 0) {
      onEvent(parseEvent(buffer.slice(0, end)));
      buffer = buffer.slice(end + 2);
      end = buffer.indexOf("\n\n");
    }
    searchFrom = Math.max(0, buffer.length - 1);
    checkConnection();
  }
}

// parseEvent parses the lines of one server-sent event.
function parseEvent(text) {
  const event = {name: "", data: "", id: ""};
  for (const line of text.split("\n")) {
    const value = line.slice(line.indexOf(": ") + 2);
    if (line.startsWith("event: ")) event.name = value;
    if (line.startsWith("data: ")) event.data += value;
    if (line.startsWith("id: ")) event.id = value;
  }
  return event;
}

// ---- connection state ---------------------------------------------------

// The node sends a heartbeat every 5 s. Without one, the data is stale: the network failed, the node
// is down, or this machine was suspended.
const heartbeatTimeoutMs = 7000;
let lastEventID = ""; // the ID of the last event, from which a new stream resumes
let stream = null; // the AbortController of the current stream
let connectStartedAt = 0; // when the current stream was requested
let attempts = 0; // connection attempts since the stream last worked
let lastDataAt = 0; // when data last arrived
let lastLiveAt = 0; // when the displayed data was last known to be current
let staleReason = ""; // why the data is stale, or ""
let isDisconnected = false; // the node does not respond, or refuses the token

// checkConnection reconnects if necessary and updates the connection indicator. It runs every second
// and after every event. A browser allows only six connections per host, so a hidden tab closes its
// stream once it has data, and resumes when it becomes visible.
function checkConnection() {
  const now = Date.now();
  const paused = document.hidden && state.cluster;
  if (paused && !stream) return;
  const timedOut = stream && now - Math.max(lastDataAt, connectStartedAt) > heartbeatTimeoutMs;
  if (timedOut) {
    stream.abort();
    stream = null;
  }
  if (!stream && $("lock").hidden) connect(timedOut);
  if (stream && lastDataAt >= connectStartedAt && now - lastDataAt < heartbeatTimeoutMs) {
    attempts = 0;
    staleReason = state.leader === "" ? "this node has no Raft leader, so no change can be committed" : "";
    if (latest.hasQuorum === false) staleReason = "this node has no quorum";
    if (!staleReason && state.leader) lastLiveAt = lastDataAt;
    setDisconnected(false);
  } else if (!$("lock").hidden) {
    setDisconnected(true);
    staleReason = tokens.get("token") ? "the token is invalid" : "the cluster requires a token";
  } else if (attempts > 1 || now - connectStartedAt > 1500) {
    setDisconnected(true);
    staleReason = "this node is not responding";
    staleReason += lastDataAt ? ", so ask another one" : ", or the dashboard is open in more than six windows";
  }
  // A tab that has just become visible keeps its indicator until the node has had time to respond.
  if (staleReason || lastLiveAt >= connectStartedAt || !lastLiveAt) {
    drawIndicator();
  }
  document.body.classList.toggle("stale", isDisconnected);
  drawAlert();
  if (paused && stream) {
    stream.abort();
    stream = null;
  }
}
document.addEventListener("visibilitychange", checkConnection);
addEventListener("online", checkConnection);
setInterval(checkConnection, 1000);
setInterval(refreshTimeline, 10000);
setInterval(() => refreshFailovers(draw), 10000);

function setDisconnected(value) {
  if (isDisconnected === value) return;
  isDisconnected = value;
  if (isDisconnected) showStatus(null);
  redrawWithStats();
}

// drawIndicator shows whether the displayed data is current.
function drawIndicator() {
  const indicator = $("link");
  if (staleReason) {
    indicator.className = "pill lost";
    indicator.textContent = lastLiveAt ? `not live since ${formatTime(lastLiveAt)}` : "not live";
  } else if (lastLiveAt) {
    indicator.className = "pill live";
    indicator.textContent = "live";
  } else {
    indicator.className = "pill wait";
    indicator.textContent = "connecting…";
  }
}

// closeDeadConnections makes the browser close its idle connections that no longer work. If a stream has died
// silently, so have they, and a new stream would wait for heartbeatTimeoutMs on each. A request that is aborted closes
// its connection, so this sends one for each of the six. Their URLs differ, because a browser may queue equal ones.
function closeDeadConnections() {
  const signal = AbortSignal.timeout(500);
  return Promise.allSettled(Array.from({length: 6}, (_, i) => apiFetch(`health?connection=${i}`, {signal})));
}

async function connect(afterTimeout) {
  const controller = new AbortController();
  stream = controller;
  connectStartedAt = Date.now();
  attempts++;
  if (afterTimeout) await closeDeadConnections();
  try {
    const headers = lastEventID ? {"Last-Event-ID": lastEventID} : {};
    const response = await apiFetch("events", {headers, signal: controller.signal});
    if (isRefusal(response)) {
      $("lock").hidden = false;
      $("token").focus();
    } else if (response.ok) {
      refreshFailovers(draw);
      await readEvents(response.body, e => {
        if (e.id) lastEventID = e.id;
        if (e.name === "topology") onTopology(JSON.parse(e.data));
        if (e.name === "leader") onLeader(JSON.parse(e.data));
        if (e.name === "failover") refreshFailovers(draw);
      });
    }
  } catch { /* the node is unreachable, or the tab was hidden */ }
  if (stream === controller) stream = null;
}

// ---- drawing -------------------------------------------------------------

function draw() {
  if (drawing) return;
  drawing = true;
  const drawFrame = () => {
    drawing = false;
    drawNow();
  };
  // Browsers do not run animation frames in hidden tabs, so use a timer there.
  if (document.hidden) setTimeout(drawFrame, 250);
  else requestAnimationFrame(drawFrame);
}

function drawNow() {
  document.body.classList.toggle("unconfirmed", !isKnown());
  document.body.classList.toggle("no-topology", !state.cluster);
  if (!state.cluster) {
    drawUnknownTiles();
    return;
  }
  const noReplicas = () => ({primaries: 0, inSync: 0, lagging: 0, copying: 0, offline: 0});
  const replicas = new Map([...state.nodes.keys()].map(id => [id, noReplicas()]));
  const states = {};
  for (const p of state.partitions.values()) {
    states[p.state] = (states[p.state] || 0) + 1;
    for (const r of p.replicas) {
      const counts = replicas.get(r.node);
      if (!counts) continue;
      if (!isActive(r.node)) { // Such a replica is a learner in the topology, but it copies nothing.
        counts.offline++;
        continue;
      }
      if (r.state === "in_sync") counts.inSync++;
      if (r.state === "lagging") counts.lagging++;
      if (r.state === "learner") counts.copying++;
      if (r.node === p.primary_node) counts.primaries++;
    }
  }
  $("name").textContent = state.cluster.name;
  document.title = `${state.cluster.name} · ClusterKit`;
  $("version").textContent = state.version;
  $("served").textContent = (state.me ? `seen by ${state.me} · ` : "") + `id ${state.cluster.id.slice(0, 10)}`;
  if (redrawAll) updateHeat();
  if (isKnown()) drawTiles(replicas, states);
  else drawUnknownTiles();
  drawNodes(replicas);
  drawGrid();
}

function tile({title, value, unit = "", note, severity = ""}) {
  const valueLine = el("div", "value " + severity, value, " ", el("small", "", unit));
  return el("li", "", el("div", "what", title), valueLine, el("div", "note", note));
}

const activeNodes = () => [...state.nodes.values()].filter(n => n.status === "active");
const isActive = id => state.nodes.get(id)?.status === "active";
const hasTables = () => stats.tables.length > 0;
const hasFigures = () => hasTables() && stats.isKnown;
// An idle cluster without tables shows its placement instead of a load of zero.
const hasLoad = () => load.summary !== null && (hasTables() || load.summary.requests_per_second > 0);
const activeWeight = () => sum(activeNodes().map(n => n.weight));

const unknownTile = (title, total) => tile({
  title, value: "?", unit: total ? `of ${total}` : "", note: "unknown", severity: "dim",
});

// drawUnknownTiles has one figure at most: for how long this node has lacked a quorum.
function drawUnknownTiles() {
  $("tiles").replaceChildren(
    unknownTile("Nodes active", state.nodes.size),
    unknownTile("Partitions served", state.partitions.size),
    unknownTile(hasTables() ? "Data" : "Primaries per node"),
    unknownTile("Raft leader"),
    awaitedQuorum() && !isDisconnected ? failoverTile() : unknownTile("Last failover"),
  );
}

function drawTiles(replicas, states) {
  const loadTiles = hasTables() ? [dataTile()] : [primariesTile(replicas)];
  // The load includes the requests of tables, so they get a tile of their own only without it, or to show errors.
  if (hasFigures() && (!hasLoad() || tablesTotal("errors_per_second"))) loadTiles.unshift(requestsTile());
  if (hasLoad()) loadTiles.unshift(loadTile());
  $("tiles").replaceChildren(nodesTile(), partitionsTile(states), ...loadTiles, leaderTile(), failoverTile());
}

function loadTile() {
  const {requests_per_second: rate, imbalance, limit} = load.summary;
  const element = tile({
    title: "Load, last minute",
    value: formatRate(rate),
    unit: "requests/s",
    note: rate ? `busiest node: ${imbalance.toFixed(2)}× its share` : "idle",
    severity: limit ? "warn" : "",
  });
  element.title = "the requests that primaries serve for routes, tables, caches and state machines, and reported costs";
  return element;
}

const tablesTotal = field => sum(stats.tables.map(table => table[field]));

function requestsTile() {
  const errors = tablesTotal("errors_per_second");
  return tile({
    title: "Table requests",
    value: formatRate(tablesTotal("requests_per_second")),
    unit: "per second",
    note: `${formatRate(tablesTotal("writes_per_second"))} writes, ${errors ? formatRate(errors) : "no"} errors`,
    severity: errors ? "warn" : "",
  });
}

function dataTile() {
  if (!stats.isKnown) return unknownTile("Data");
  return tile({
    title: "Data, estimated",
    value: formatBytes(tablesTotal("bytes")),
    note: [
      hasKeys() && `about ${plural(tablesTotal("keys"), "key")}`,
      countMachines() && plural(countMachines(), "state machine"),
    ].filter(Boolean).join(", and "),
  });
}

function nodesTile() {
  const active = activeNodes();
  const zones = [...new Set(active.map(n => n.zone).filter(Boolean))].sort(compareNatural);
  return tile({
    title: "Nodes active",
    value: active.length,
    unit: `of ${state.nodes.size}`,
    note: zones.slice(0, 6).join(", ") || "no zones",
    severity: active.length < state.nodes.size ? "warn" : "",
  });
}

// partitionsTile counts the partitions that accept writes. Missing replicas are only a note while a partition has
// enough of them.
function partitionsTile(states) {
  const title = "Partitions served";
  const total = state.partitions.size;
  const tooFew = state.refusing?.too_few_in_sync || 0;
  const served = total - tooFew - (state.refusing?.offline || 0) - (states.unplaced || 0);
  const counts = {...states, tooFew, degraded: tooFew ? 0 : states.degraded};
  const labels = {
    offline: "offline", tooFew: "refusing writes", unplaced: "not placed yet", degraded: "with fewer replicas",
    moving: "moving",
  };
  const notes = Object.entries(labels).filter(([s]) => counts[s]).map(([s, label]) => `${counts[s]} ${label}`);
  let severity = "good";
  if (state.refusing) severity = "bad";
  else if (served < total) severity = "warn";
  return tile({
    title,
    value: served,
    unit: `of ${total}`,
    note: notes.join(", ") || `${plural(state.cluster.replication_factor, "replica")} each`,
    severity,
  });
}

function leaderTile() {
  const title = "Raft leader";
  if (!state.leader) return tile({title, value: "none", note: "election, or no quorum", severity: "bad"});
  return tile({title, value: state.leader, note: `term ${state.term}`});
}

function primariesTile(replicas) {
  const title = "Primaries per node";
  const active = activeNodes();
  if (!active.length) return tile({title, value: "–", note: ""});
  const counts = active.map(n => replicas.get(n.id).primaries);
  const fewest = Math.min(...counts);
  const most = Math.max(...counts);
  const total = sum(counts);
  const totalWeight = activeWeight();
  // A node's fair share of the primaries is proportional to its weight.
  const ratioToShare = n => replicas.get(n.id).primaries * totalWeight / (total * n.weight);
  const imbalance = total ? Math.max(...active.map(ratioToShare)) : 0;
  return tile({
    title,
    value: fewest === most ? most : `${fewest}–${most}`,
    note: imbalance ? `fullest node has ${imbalance.toFixed(2)}× its share` : "",
  });
}

function failoverTile() {
  const title = "Last failover";
  const [last] = failovers.list;
  if (!failovers.since) return tile({title, value: "–", note: ""});
  // A restart of all nodes at once empties the list, so the node cannot rule out an earlier failover.
  if (!last) return tile({title, value: "none", note: `since ${formatTime(failovers.since)}`});
  const note = `${formatTime(last.at)}, ${last.node ? `${last.node}: ` : ""}${last.cause.replace("_", " ")}`;
  if (last.refusing_count || last === awaitedQuorum()) {
    return tile({title, value: formatStage(last, last.ongoing_seconds), unit: "so far", note, severity: "bad"});
  }
  return tile({title, value: formatStage(last, last.served_seconds), note});
}

// drawAlert says why the page is stale, unless the node reports that itself as a problem.
function drawAlert() {
  const prefix = isDisconnected ? "The state of the cluster is unknown: " : "";
  let text = staleReason && prefix + staleReason;
  if (latest.isMissing) text ||= "The problems of the cluster are unknown: GET /status has failed, so ask another node";
  $("alert").hidden = !text || latest.hasQuorum === false;
  if ($("alert").textContent !== text) $("alert").textContent = text;
}

// problemOf returns the most severe problem of an active node, if it has one.
const problemOf = node => node.status === "active" && latest.problems.find(p => p.subject.node === node.id);

function drawNodes(replicas) {
  // In a large cluster, list the nodes that need attention first.
  const rank = node => state.nodes.size > 10 && node.status === "active" && !problemOf(node) ? 1 : 0;
  const asKnown = node => isKnown() ? node : {...node, status: "unknown"};
  const nodes = [...state.nodes.values()].map(asKnown).sort((a, b) => rank(a) - rank(b) || compareNatural(a.id, b.id));
  $("balancing").textContent = hasLoad() ? describeBalancing(load.summary) : "";
  const barOf = hasLoad() ? loadBars() : replicaBars(replicas);
  const rowOf = node => nodeRow(node, replicas.get(node.id), node.status === "active" ? barOf(node) : "");
  $("nodes").replaceChildren(...nodes.map(rowOf));
}

// loadBars returns a function that draws the load of a node, with a marker at its share. A bar shows the ratio of the
// two, so that nodes with different weights use one scale.
function loadBars() {
  const scale = Math.max(1, load.summary.imbalance) * 1.04;
  return node => {
    if (!load.nodes.has(node.id)) return "";
    const {requests_per_second: rate, share_ratio: ratio} = load.nodes.get(node.id);
    const segment = el("span");
    segment.style.width = `${100 * ratio / scale}%`;
    const marker = el("span", "even");
    marker.style.left = `${100 / scale}%`;
    const bar = setNodeColour(el("div", "bar", segment, marker), node.id);
    bar.title = `${ratio.toFixed(2)}× its share`;
    return el("div", "rate", bar, el("span", "num", formatRate(rate)));
  };
}

// replicaBars returns a function that draws the replica counts of a node. All its bars use one scale.
function replicaBars(replicas) {
  const replicaCounts = [...replicas.values()].map(counts => counts.inSync + counts.lagging + counts.copying);
  const totalReplicas = sum(replicaCounts);
  const totalWeight = activeWeight();
  const fairShare = node => totalReplicas * node.weight / (totalWeight || 1);
  // The scale leaves a 4% margin after the longest bar.
  const scale = Math.max(1, ...replicaCounts, ...activeNodes().map(fairShare)) * 1.04;
  return node => replicaBar(node, replicas.get(node.id), totalWeight ? fairShare(node) : null, scale);
}

// replicaBar returns a bar of a node's replica counts, with a marker at share unless share is null. scale is the
// number of replicas that fills the bar.
function replicaBar(node, {primaries, inSync, lagging, copying}, share, scale) {
  const percent = count => `${100 * count / scale}%`;
  const bar = setNodeColour(el("div", "bar"), node.id);
  bar.role = "img";
  bar.ariaLabel = `${primaries} primaries, ${inSync - primaries} other in-sync replicas, ` +
    `${lagging} lagging, ${copying} copying`;
  bar.title = bar.ariaLabel;
  const segments = {pri: primaries, rep: inSync - primaries, lag: lagging, cop: copying};
  for (const [className, count] of Object.entries(segments)) {
    const segment = el("span", className);
    segment.style.width = percent(count);
    bar.append(segment);
  }
  if (share !== null) {
    const marker = el("span", "even");
    marker.style.left = percent(share);
    bar.append(marker);
  }
  return bar;
}

function nodeRow(node, counts, bar) {
  const details = latest.nodes.get(node.id);
  const badge = setNodeColour(el("span", "badge", letter(node.id)), node.id);
  const name = el("td", "", badge, el("b", "", node.id));
  if (node.id === state.me) name.append(el("span", "me", "this node"));

  const problem = problemOf(node);
  const labels = new Set([problem ? problem.kind.replaceAll("_", " ") : node.status, ...details?.marks || []]);
  let status = [...labels].join(", ");
  if (node.status === "down" && node.down_reason) status = `down (${node.down_reason})`;
  if (!isKnown()) status = "unknown";
  const statusCell = el("td", "", el("span", "state " + (problem ? "troubled" : node.status), status));
  if (problem) statusCell.title = problem.message;

  const isLeader = isKnown() && node.id === state.leader;
  const suffrage = {voter: "voter", nonvoter: "non-voter"}[details?.suffrage] || "–";

  // Link to other nodes only if the browser reached this one at its advertised address. Behind a proxy
  // or a container port mapping, those addresses may be unreachable.
  const direct = state.nodes.get(state.me)?.ip === location.host;
  const address = el(direct ? "a" : "span", "", node.ip);
  if (direct) address.href = `${location.protocol}//${node.ip}${location.pathname}`;
  const zone = node.zone ? ` · ${node.zone}` : "";
  const weight = node.weight > 1 ? ` · weight ${node.weight}` : "";

  return el("tr", node.status,
    name,
    statusCell,
    isLeader ? el("td", "", "★ leader") : el("td", "dim", suffrage),
    el("td", "dim", address, " ", el("span", "note", zone, weight)),
    versionsCell(details),
    el("td", "num", isKnown() ? String(counts.primaries) : "?"),
    isKnown() ? replicasCell(counts) : el("td", "num", "?"),
    diskCell(stats.nodes.get(node.id)),
    freeSpaceCell(stats.nodes.get(node.id)),
    el("td", "share", bar),
  );
}

// versionsCell has the application's build above the release of ClusterKit. The builds stand out while they differ.
function versionsCell(details) {
  if (!details) return el("td", "dim", "–");
  const {build, release, min_cluster_version: min, max_cluster_version: max} = details;
  const range = min === max ? `${min}` : `${min}–${max}`;
  const cell = el("td", "", el("span", "dim", `${release || "–"} (${range})`));
  cell.title = `supports cluster version ${range}`;
  const isMixed = [...latest.nodes.values()].some(other => other.build !== build);
  if (build) cell.prepend(el("div", isMixed ? "build" : "build dim", build));
  return cell;
}

function replicasCell({inSync, lagging, copying, offline}) {
  if (offline) return el("td", "num", `${offline} offline`);
  const cell = el("td", "num", String(inSync) + (copying ? ` +${copying}` : "") +
    (lagging ? `, ${lagging} lagging` : ""));
  cell.title = `${inSync} in sync, ${lagging} lagging, ${copying} copying`;
  return cell;
}

function diskCell(reported) {
  if (!stats.isKnown) return el("td", "num with-tables", "?");
  const cell = el("td", "num with-tables", reported ? formatBytes(reported.disk_bytes) : "–");
  if (!reported) return cell;
  cell.title = [
    "without the log, which holds the latest writes",
    `fsync p99 ${formatLatency(reported.fsync_p99_seconds)}`,
    `replication lag ${formatLatency(reported.replication_lag_seconds)}`,
  ].join("\n");
  return cell;
}

function freeSpaceCell(reported) {
  if (!stats.isKnown) return el("td", "num with-tables", "?");
  if (!reported || reported.disk_free_bytes < 0) return el("td", "num with-tables", "–");
  const cell = el("td", "num with-tables" + (reported.full ? " bad" : ""), formatBytes(reported.disk_free_bytes));
  if (reported.full) cell.title = "too little for more data, because the node needs room to compact its files";
  return cell;
}

// ---- partition grid --------------------------------------------------------

// measures are the figures that can colour the grid, by the value of their radio button.
const measures = {
  requests: {
    isKnown: hasLoad,
    of: id => load.summary?.partition_rates[partitionIndex(id)] || 0,
    format: rate => `${formatRate(rate)}/s`,
  },
  size: {isKnown: hasFigures, of: id => stats.partitions.get(id)?.bytes || 0, format: formatBytes},
};
const heatLevels = 7; // app.css has a colour for each
let heat = null; // {of, format, top} while the grid is a heat map

// updateHeat chooses the scale of the heat map. The scale is a square root, so that one hot partition does not
// hide the differences between the others. An even load has the middle colour.
function updateHeat() {
  const chosen = measures[$("colouring").elements.colour.value];
  const measure = isKnown() && chosen?.isKnown() && chosen;
  $("colouring").hidden = !hasLoad() && !hasFigures();
  document.body.classList.toggle("has-load", hasLoad());
  document.body.classList.toggle("has-heat", Boolean(measure));
  heat = null;
  if (!measure) return;
  const values = [...state.partitions.keys()].map(measure.of);
  const highest = values.reduce((a, b) => Math.max(a, b), 0);
  heat = {...measure, top: Math.max(highest, 4 * sum(values) / values.length || 0)};
  $("heat-top").textContent = heat.format(heat.top);
}

function redrawWithStats() {
  redrawAll = true;
  draw();
}
$("colouring").addEventListener("change", redrawWithStats);

// describeLoad returns the figures of a partition for people, or "" if there are none.
function describeLoad(p) {
  const size = stats.partitions.get(p.id);
  return [
    hasLoad() && `${formatRate(measures.requests.of(p.id))} requests/s`,
    size && hasKeys() && about(plural(size.keys, "key")),
    size && about(formatBytes(size.bytes)),
  ].filter(Boolean).join(", ");
}

const cells = new Map(); // by partition ID: its button in the grid

function drawGrid() {
  const grid = $("grid");
  const ids = [...state.partitions.keys()];
  if (redrawAll && (cells.size === 0 || ids.some(id => !cells.has(id)))) {
    cells.clear();
    const shown = ids.sort((a, b) => partitionIndex(a) - partitionIndex(b)).slice(0, maxCells);
    for (const id of shown) {
      const cell = el("button", "p");
      cell.type = "button";
      cell.tabIndex = -1;
      cell.dataset.id = id;
      cells.set(id, cell);
    }
    grid.className = shown.length > 256 ? "tiny" : "";
    grid.replaceChildren(...cells.values());
    if (grid.firstChild) grid.firstChild.tabIndex = 0;
    $("more").hidden = ids.length <= maxCells;
    $("more").textContent =
      `Showing the first ${maxCells} of ${ids.length} partitions. GET /partitions lists all of them.`;
    for (const [id, cell] of cells) drawCell(cell, state.partitions.get(id), false);
  } else {
    for (const id of redrawAll ? ids : dirty) {
      if (cells.has(id)) drawCell(cells.get(id), state.partitions.get(id), dirty.has(id));
    }
  }
  redrawAll = false;
  dirty.clear();
  if (selectedID) showDetail(state.partitions.get(selectedID));
}

const otherReplicas = p => p.replicas.filter(r => r.node !== p.primary_node);
const pinNote = p => p.replicas.filter(r => r.node === p.primary_node && r.pin).map(describePin).join("");
const describePin = r => r.pin ? ` (pinned ${r.pin})` : "";
const replicaLabels = {in_sync: "in sync", learner: "copying"};

function describeReplica(r) {
  const label = isActive(r.node) ? replicaLabels[r.state] || r.state : "offline";
  const notes = [
    r.damaged && "(damaged)", r.machine_stopped && "(machine stopped)", r.falling_behind && "(falling behind)",
  ];
  return [r.node, label, ...notes].filter(Boolean).join(" ") + describePin(r);
}

function replicaMarker(replica) {
  if (!isActive(replica.node)) return el("i", "gone", "✕");
  return setNodeColour(el("i", replica.state), replica.node);
}

const describeUnknown = p => `The state of ${p.id} is unknown. At version ${state.version}, its primary was ` +
  `${p.primary_node || "no node"}, and its replicas were on ${p.replicas.map(r => r.node).join(", ") || "no node"}.`;

function drawUnknownCell(cell, p) {
  cell.className = "p unknown";
  cell.title = cell.ariaLabel = describeUnknown(p);
  delete cell.dataset.heat;
  cell.replaceChildren(el("span", "no", String(partitionIndex(p.id)), el("b", "", "?")), el("span", "reps"));
}

// drawCell draws partition p in its cell. If flash is set, it animates a change of primary.
function drawCell(cell, p, flash) {
  cell.ariaPressed = String(p.id === selectedID);
  if (!isKnown()) {
    drawUnknownCell(cell, p);
    return;
  }
  setNodeColour(cell, p.primary_node);
  const previousPrimary = cell.dataset.primary;
  cell.dataset.primary = p.primary_node;
  cell.className = "p " + p.state + (cell.classList.contains("fresh") ? " fresh" : "");
  const others = otherReplicas(p);
  const primaryLabel = p.primary_node ? "primary " + p.primary_node + pinNote(p) : "no primary";
  const replicaList = others.map(describeReplica).join(", ");
  const replicasLabel = others.length ? "replicas " + replicaList : "no other replica";
  cell.ariaLabel = `${p.id}, ${p.state}, ${primaryLabel}, ${replicasLabel}. ${describeLoad(p)}`;
  cell.title = [
    `${p.id} · ${p.state} · epoch ${p.epoch}`,
    `primary ${p.primary_node || "none"}${pinNote(p)}`,
    ...others.map(describeReplica),
    describeLoad(p),
  ].join("\n").trim();
  const primaryLetter = el("b", "", p.primary_node ? letter(p.primary_node) : "!");
  const label = el("span", "no", String(partitionIndex(p.id)), primaryLetter);
  if (heat && p.primary_node) {
    const value = heat.of(p.id);
    cell.dataset.heat = value ? Math.max(1, Math.round(Math.sqrt(value / heat.top) * (heatLevels - 1))) : 0;
    cell.replaceChildren(label, el("span", "figure", heat.format(value)));
  } else {
    delete cell.dataset.heat;
    cell.replaceChildren(label, el("span", "reps", ...others.map(replicaMarker)));
  }
  if (flash && previousPrimary !== undefined && previousPrimary !== p.primary_node) {
    cell.classList.add("fresh");
    cell.addEventListener("animationend", () => cell.classList.remove("fresh"), {once: true});
  }
}

// ---- selection and key lookup --------------------------------------------

let lookupSeq = 0; // incremented by each lookup and click, so that outdated responses are ignored
let detailPrefix = "";
function selectPartition(id, focus, prefix = "") {
  const old = cells.get(selectedID);
  const cell = cells.get(id);
  if (old) {
    old.ariaPressed = "false";
    old.tabIndex = -1;
  }
  selectedID = id;
  detailPrefix = prefix;
  if (cell) {
    $("grid").firstChild.tabIndex = -1;
    cell.ariaPressed = "true";
    cell.tabIndex = 0;
    if (focus) cell.focus();
    else cell.scrollIntoView({block: "nearest"});
  }
}

// describeLookup returns the text that precedes the partition in a response of /partitions/key.
function describeLookup(lookup) {
  const key = `Key ${JSON.stringify(lookup.key)}`;
  const tag = `hash tag ${JSON.stringify(lookup.hash_tag)}`;
  if (lookup.table_partition) return `${key} outside tables (a table uses its ${tag}, and stores it in ${lookup.table_partition}): `;
  if (lookup.hash_tag) return `${key} in table ${lookup.table}, with the ${tag}: `;
  return lookup.table ? `${key} in table ${lookup.table}: ` : `${key}: `;
}

function showDetail(p) {
  if (!p) return;
  if (!isKnown()) {
    $("detail").textContent = detailPrefix + describeUnknown(p);
    return;
  }
  const bold = text => el("b", "", text);
  const parts = [detailPrefix, bold(p.id), ` is ${p.state}, epoch `, bold(String(p.epoch))];
  parts.push(", primary ", bold(p.primary_node || "none"), pinNote(p));
  const others = otherReplicas(p);
  if (others.length) parts.push("; ", others.map(describeReplica).join(", "));
  if (p.move) {
    const {from, to, reason, stage} = p.move;
    parts.push(`; moving ${from || "–"} → ${to || "–"} (reason: ${reason}, stage: ${stage})`);
  }
  parts.push(`; changed at version ${p.version}. `, bold(describeLoad(p)));
  $("detail").replaceChildren(...parts);
}

$("grid").addEventListener("click", e => {
  const cell = e.target.closest(".p");
  if (!cell) return;
  lookupSeq++;
  selectPartition(cell.dataset.id, true);
  showDetail(state.partitions.get(selectedID));
});
$("grid").addEventListener("keydown", e => {
  const list = [...cells.values()];
  const i = list.indexOf(document.activeElement);
  if (i < 0) return;
  const columns = getComputedStyle($("grid")).gridTemplateColumns.split(" ").length;
  const targetByKey = {
    ArrowRight: i + 1,
    ArrowLeft: i - 1,
    ArrowDown: i + columns,
    ArrowUp: i - columns,
    Home: 0,
    End: list.length - 1,
  };
  const to = targetByKey[e.key];
  if (to === undefined || !list[to]) return;
  e.preventDefault();
  list[i].tabIndex = -1;
  list[to].tabIndex = 0;
  list[to].focus();
});
$("find").addEventListener("submit", async e => {
  e.preventDefault();
  const query = new URLSearchParams({key: $("key").value});
  if ($("key-table").value) query.set("table", $("key-table").value);
  const seq = ++lookupSeq; // a later lookup or click supersedes this one
  try {
    const response = await apiFetch("partitions/key?" + query);
    const body = await response.json();
    if (lookupSeq !== seq) return;
    if (!response.ok) {
      selectPartition("", false);
      $("detail").textContent = body.error.message;
      return;
    }
    selectPartition(body.partition.id, false, describeLookup(body));
    showDetail(body.partition);
  } catch {
    $("detail").textContent = "This node is not responding.";
  }
});

checkConnection();
pollStatus(() => {
  if (awaitedQuorum()) refreshFailovers(draw); // Its duration grows without events.
  if (stream) checkConnection();
  redrawWithStats();
});
