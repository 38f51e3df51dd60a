// Helpers that the dashboard's modules share.

export const $ = id => document.getElementById(id);

// el creates an element with a class and children. A string child becomes text, never markup.
export function el(tag, className, ...children) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  element.append(...children);
  return element;
}

export const sum = numbers => numbers.reduce((a, b) => a + b, 0);
export const formatCount = n => Math.round(n).toLocaleString("en-US");
export const formatTime = at => new Date(at).toLocaleTimeString([], {hour12: false});
export const plural = (n, word) => `${formatCount(n)} ${word}${n === 1 ? "" : "s"}`;

// formatRate formats a rate per second. Only a low rate has a decimal.
export const formatRate = rate => rate > 0 && rate < 10 ? rate.toFixed(1) : formatCount(rate);

export function formatBytes(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (bytes >= 1024 && unit < units.length - 1) {
    bytes /= 1024;
    unit++;
  }
  return `${bytes.toFixed(unit > 0 && bytes < 100 ? 1 : 0)} ${units[unit]}`;
}

// about marks a formatted figure as an estimate.
export const about = figure => `about ${figure}`;

// formatLatency formats a duration in seconds. Zero means that there was no sample.
export function formatLatency(seconds) {
  if (!seconds) return "–";
  if (seconds >= 1) return `${seconds.toFixed(1)} s`;
  return `${(seconds * 1000).toFixed(seconds < 0.01 ? 2 : 0)} ms`;
}

// tokens holds the credentials of this tab. "token" is for a cluster that protects its topology. "dataToken" is
// for the tables, so that a wrong one cannot interrupt the event stream.
export const tokens = {
  get: name => sessionStorage.getItem(name) || "",
  set: (name, token) => sessionStorage.setItem(name, token),
};

// apiFetch sends a GET request to the node that serves this page. The dashboard sends no other method.
export function apiFetch(path, {headers = {}, signal = null, token = tokens.get("token")} = {}) {
  return fetch(path, {headers: token ? {...headers, Authorization: "Bearer " + token} : headers, signal});
}

export const isRefusal = response => response.status === 401 || response.status === 403;
