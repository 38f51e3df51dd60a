// The list of tables. Their report also has the sizes of the partitions and the disks of the nodes.

import {$, about, el, formatBytes, formatCount, formatLatency, formatRate} from "./common.js";
import {browse, setTableNames} from "./keys.js";

const historyLength = 30; // the number of rates in a table's chart

// stats is the latest report. Its maps are empty in a cluster without tables.
export const stats = {
  isKnown: false,
  tables: [],
  partitions: new Map(), // by partition ID
  nodes: new Map(), // by node ID
};

const rows = new Map(); // by table name. Rows are reused, so that a refresh does not take the focus away.

// showReport updates stats and the list of tables. Without a report, only the names remain.
// noTables is the explanation of a node that lacks the tables of its cluster.
export function showReport(report, noTables) {
  $("no-tables-section").hidden = !noTables;
  $("no-tables").textContent = noTables ?? "";
  stats.isKnown = Boolean(report);
  if (!report) {
    $("tables-note").textContent = "figures unknown";
    stats.partitions.clear();
    stats.nodes.clear();
    rows.forEach(drawUnknownRow);
    drawCopies([]);
    return;
  }
  stats.tables = report.tables;
  stats.partitions = new Map(report.partitions.map(p => [p.id, p]));
  stats.nodes = new Map(report.nodes.map(n => [n.id, n]));
  drawTables(report.window_seconds);
  drawCopies(report.copies || []);
}

function isMachine(table) {
  return table.kind === "state_machine";
}

export const countMachines = () => stats.tables.filter(isMachine).length;

// hasKeys says whether a count of keys means anything. Only the program knows the keys of a state machine.
export const hasKeys = () => !stats.tables.every(isMachine);

function drawTables(windowSeconds) {
  const names = stats.tables.map(t => t.name);
  document.body.classList.toggle("has-tables", names.length > 0);
  document.body.classList.toggle("has-backlog", stats.tables.some(table => table.reconcile));
  const caveat = stats.tables.some(table => table.size_outdated) ? " · still counting, so sizes may be far off" : "";
  $("tables-note").textContent = `last ${Math.round(windowSeconds)} s${caveat}`;
  const hasRow = table => rows.has(table.name) && rows.get(table.name).kind === table.kind;
  if (names.length !== rows.size || !stats.tables.every(hasRow)) {
    const kept = stats.tables.map(table => [table.name, hasRow(table) ? rows.get(table.name) : newRow(table)]);
    rows.clear();
    for (const [name, row] of kept) rows.set(name, row);
    $("tables").replaceChildren(...[...rows.values()].map(row => row.element));
    setTableNames(stats.tables.filter(table => !isMachine(table)).map(table => table.name));
  }
  for (const table of stats.tables) drawRow(rows.get(table.name), table);
}

function drawCopies(copies) {
  $("copies-section").hidden = copies.length === 0;
  $("copies").replaceChildren(...copies.map(copy => el("tr", "",
    el("td", "", copy.machine ? `${copy.partition}, state machine ${copy.machine}` : copy.partition),
    el("td", "", copy.node),
    el("td", "num", about(formatBytes(copy.bytes_left))),
    el("td", "num", `${formatBytes(Math.round(copy.bytes_per_second))}/s`),
    copy.falling_behind ? el("td", "num bad", "falling behind") : el("td", "num", formatTimeLeft(copy.seconds_left)),
  )));
}

function formatTimeLeft(seconds) {
  if (seconds < 0) return "no estimate yet";
  return about(formatDuration(Math.max(1, seconds)));
}

function formatDuration(seconds) {
  const [length, unit] = [[3600, "h"], [60, "min"]].find(([n]) => seconds >= 2 * n) || [1, "s"];
  return `${Math.round(seconds / length)} ${unit}`;
}

// newRow returns an empty row. A state machine has no keys to browse, so its name is no button.
function newRow(table) {
  const name = isMachine(table) ? el("span", "", table.name) : browseButton(table.name);
  const traits = el("span", "dim traits");
  return {element: el("tr", "", el("td", "", name, " ", traits)), kind: table.kind, traits, history: []};
}

function browseButton(name) {
  const button = el("button", "name", name);
  button.type = "button";
  button.title = "Browse the keys";
  button.addEventListener("click", () => browse(name));
  return button;
}

function drawRow(row, table) {
  row.history = [...row.history, table.requests_per_second].slice(-historyLength);
  row.traits.textContent = [
    isMachine(table) && `state machine · log ${about(formatBytes(table.log_bytes || 0))}`,
    table.codec || "unknown codec",
    table.ttl_seconds > 0 && `TTL ${formatTTL(table.ttl_seconds)}`,
    table.primary_only && "primary only",
    table.wall_clock_ttl && "wall clock",
    table.declared_by?.length === 0 && "no node declares it",
  ].filter(Boolean).join(" · ");
  while (row.element.children.length > 1) row.element.lastChild.remove();
  row.element.append(
    el("td", "num", isMachine(table) ? "–" : about(formatCount(table.keys))),
    el("td", "num", about(formatBytes(table.bytes))),
    el("td", "num", formatRate(table.reads_per_second)),
    el("td", "num", formatRate(table.writes_per_second)),
    el("td", table.errors_per_second > 0 ? "num bad" : "num dim", formatRate(table.errors_per_second)),
    el("td", "num", formatLatency(table.p99_seconds)),
    ...backlogCells(table.reconcile),
    el("td", "", chart(row.history)),
  );
}

// backlogCells returns the size and the age of a backlog. A table without a Reconcile function has none.
function backlogCells(backlog) {
  const cell = (text, style = "") => el("td", `num with-backlog ${style}`, text);
  if (!backlog?.queued_keys) return [cell(backlog ? "0" : "–", "dim"), cell("–", "dim")];
  return [cell(about(formatCount(backlog.queued_keys))), cell(formatDuration(backlog.oldest_wait_seconds))];
}

function drawUnknownRow(row) {
  row.history = [];
  row.traits.textContent = "";
  for (const cell of row.element.querySelectorAll(".num")) {
    cell.textContent = "?";
    cell.classList.remove("bad");
    cell.classList.add("dim");
  }
  row.element.lastChild.replaceChildren();
}

function formatTTL(seconds) {
  const [length, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([n]) => seconds % n === 0) || [1, "s"];
  return `${seconds / length} ${unit}`;
}

// chart returns a bar chart of recent request rates, with the latest on the right.
function chart(rates) {
  const highest = Math.max(...rates);
  const element = el("div", "chart", ...rates.map(rate => {
    const bar = el("i");
    bar.style.height = `${highest ? 100 * rate / highest : 0}%`;
    return bar;
  }));
  element.role = "img";
  element.ariaLabel = `${formatRate(Math.min(...rates))} to ${formatRate(highest)} requests per second`;
  element.title = element.ariaLabel;
  return element;
}
