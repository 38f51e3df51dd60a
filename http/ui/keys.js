// The key browser. It only reads, and only when the user asks. The node decides what a token may see.

import {$, apiFetch, el, formatBytes, isRefusal, plural, tokens} from "./common.js";

const pageKeys = 50;
const requestTimeoutMs = 35000;
const previewChars = 200;
const maxValueChars = 100_000;
const maxDumpBytes = 4096;

let listing = null; // {table, prefix, cursor, count} of the keys on the page
let request = null; // the AbortController of the request in flight

// setTableNames sets the tables that the user can choose from, in the key browser and in the key lookup.
export function setTableNames(names) {
  const tableOptions = () => names.map(name => new Option(name, name));
  setOptions($("keys-table"), tableOptions());
  setOptions($("key-table"), names.length ? [...tableOptions(), new Option("(no table)", "")] : []);
}

// setOptions replaces the options of a select element, and keeps the current choice if possible.
function setOptions(select, options) {
  const chosen = select.selectedOptions[0]?.value;
  select.replaceChildren(...options);
  select.selectedIndex = Math.max(0, options.findIndex(option => option.value === chosen));
}

// browse lists the first keys of a table.
export function browse(table) {
  $("keys-table").value = table;
  $("keys-prefix").value = "";
  $("keys-section").scrollIntoView({block: "nearest"});
  startListing();
}

function clear() {
  request?.abort();
  $("keys").replaceChildren();
  $("entry").replaceChildren();
  $("keys-panes").hidden = true;
}

function startListing() {
  clear();
  listing = {table: $("keys-table").value, prefix: $("keys-prefix").value, cursor: "", count: 0};
  loadPage();
}

function setStatus(text, severity = "dim") {
  $("keys-status").textContent = text;
  $("keys-status").className = severity;
}

async function loadPage() {
  request?.abort();
  const controller = new AbortController();
  request = controller;
  const token = tokens.get("dataToken") || tokens.get("token");
  const query = new URLSearchParams({prefix: listing.prefix, limit: pageKeys, cursor: listing.cursor});
  const signal = AbortSignal.any([controller.signal, AbortSignal.timeout(requestTimeoutMs)]);
  setStatus("Loading…");
  try {
    const response = await apiFetch(`tables/${encodeURIComponent(listing.table)}/keys?${query}`, {token, signal});
    const body = JSON.parse(await response.text(), keepExactNumbers);
    $("keys-lock").hidden = !isRefusal(response);
    $("keys-forget").hidden = !tokens.get("dataToken");
    if (response.ok) showPage(body, response.headers.get("Value-Type"));
    else if (isRefusal(response) && !token) setStatus("Reading keys requires a token.", "warn");
    else setStatus(body.error.message, "bad");
    if (isRefusal(response)) $("keys-token").focus();
  } catch {
    if (!controller.signal.aborted) setStatus("This node is not responding.", "bad");
  }
}

// keepExactNumbers is a reviver for JSON.parse. It keeps the digits of numbers that JavaScript would round.
function keepExactNumbers(_, value, context) {
  return typeof value === "number" && context?.source && JSON.rawJSON ? JSON.rawJSON(context.source) : value;
}

function showPage(page, valueType) {
  const isFirstPage = listing.count === 0;
  listing.cursor = page.cursor || "";
  listing.count += page.entries.length;
  $("keys").append(...page.entries.map(entry => keyItem(entry, valueType)));
  $("keys-panes").hidden = listing.count === 0;
  $("keys-more").hidden = !listing.cursor;
  if (listing.count === 0) setStatus(listing.prefix ? "No key has this prefix." : "The table is empty.");
  else setStatus((listing.cursor ? "The first " : "") + plural(listing.count, "key"));
  if (isFirstPage) $("keys").querySelector("button")?.click();
}

function keyItem(entry, valueType) {
  const key = entry.key_base64 ? escapeBytes(decodeBase64(entry.key_base64)) : showInvisible(entry.key);
  const preview = formatValue(entry, valueType, false).slice(0, previewChars);
  const button = el("button", "", el("b", "", key), el("span", "dim", showInvisible(preview)));
  button.type = "button";
  button.addEventListener("click", () => {
    $("keys").querySelector("[aria-current]")?.removeAttribute("aria-current");
    button.ariaCurrent = "true";
    showEntry(key, entry, valueType);
  });
  return el("li", "", button);
}

function showEntry(key, entry, valueType) {
  const text = formatValue(entry, valueType, true);
  const lines = text.slice(0, maxValueChars).split("\n").map(showInvisible);
  const facts = [`revision ${entry.revision}`, entry.ttl ? `expires in ${Math.ceil(parseFloat(entry.ttl))} s` : "no TTL"];
  if (text.length > maxValueChars) facts.push("shortened: clusterkit table get prints the whole value");
  $("entry").replaceChildren(el("h3", "", key), el("p", "dim", facts.join(" · ")), el("pre", "", lines.join("\n")));
}

// formatValue returns the text of a value, in full detail or for one line.
function formatValue(entry, valueType, detailed) {
  if (entry.text) return entry.text;
  if (entry.error) return `(unreadable: ${entry.error.message})`;
  if (entry.value_base64) return escapeBytes(decodeBase64(entry.value_base64));
  if (valueType === "string") return entry.value;
  if (valueType !== "bytes") return JSON.stringify(entry.value, null, detailed ? 2 : 0);
  const bytes = decodeBase64(entry.value || "");
  const text = new TextDecoder().decode(bytes);
  if (!/[\x00-\x08\x0e-\x1f\ufffd]/.test(text)) return text;
  return detailed ? hexDump(bytes) : `${formatBytes(bytes.length)} of binary data`;
}

const decodeBase64 = text => Uint8Array.from(atob(text), c => c.charCodeAt(0));
const hex = (n, digits) => n.toString(16).padStart(digits, "0");
const isPrintableASCII = byte => byte >= 0x20 && byte < 0x7f;

// escapeBytes returns a string that is not UTF-8 as ASCII with escape sequences.
const escapeBytes = bytes =>
  Array.from(bytes, byte => isPrintableASCII(byte) ? String.fromCharCode(byte) : `\\x${hex(byte, 2)}`).join("");

// showInvisible escapes control and formatting characters, which could hide or reorder text.
const showInvisible = text =>
  text.replace(/[\p{Cc}\p{Cf}]/gu, c => ({"\n": "\\n", "\t": "\\t"})[c] || `\\u${hex(c.codePointAt(0), 4)}`);

function hexDump(bytes) {
  const lines = [];
  for (let offset = 0; offset < Math.min(bytes.length, maxDumpBytes); offset += 16) {
    const row = [...bytes.subarray(offset, offset + 16)];
    const text = row.map(byte => isPrintableASCII(byte) ? String.fromCharCode(byte) : ".").join("");
    lines.push(`${hex(offset, 4)}  ${row.map(byte => hex(byte, 2)).join(" ").padEnd(47)}  ${text}`);
  }
  if (bytes.length > maxDumpBytes) lines.push(`… and ${formatBytes(bytes.length - maxDumpBytes)} more`);
  return lines.join("\n");
}

$("keys-form").addEventListener("submit", e => {
  e.preventDefault();
  startListing();
});
$("keys-table").addEventListener("change", startListing);
$("keys-more").addEventListener("click", loadPage);
$("keys-lock").addEventListener("submit", e => {
  e.preventDefault();
  tokens.set("dataToken", $("keys-token").value.trim());
  $("keys-token").value = "";
  startListing();
});
$("keys-forget").addEventListener("click", () => {
  tokens.set("dataToken", "");
  clear();
  $("keys-forget").hidden = true;
  setStatus("The token is removed from this tab.");
});
$("keys-forget").hidden = !tokens.get("dataToken");
$("keys-plaintext").hidden = isSecureContext;
