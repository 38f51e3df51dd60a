// The banners of the problems. The node has decided which belong together; see topology.Incident.

import {$, el, plural} from "./common.js";

const maxListed = 5; // banners, and also the causes and the consequences in each
const bannerClasses = {critical: "alert", degraded: "alert mild", warning: "alert advice"};
export const severityColours = {critical: "bad", degraded: "warn", warning: "dim"};

// drawProblems shows the most severe problems. It keeps unchanged text, which a screen reader would repeat.
export function drawProblems(problems) {
  const incidents = new Map();
  for (const p of problems) {
    const key = p.incident?.id ?? p;
    incidents.set(key, [...incidents.get(key) ?? [], p]);
  }
  const banners = drawFirst([...incidents.values()], banner, "alert advice");
  const text = banners.map(element => element.textContent).join("");
  if ($("problems").textContent !== text) $("problems").replaceChildren(...banners);
}

// drawFirst draws the first elements of a list, and a line with the given class that counts the others.
function drawFirst(list, drawOne, className) {
  const elements = list.slice(0, maxListed).map(drawOne);
  const more = list.slice(maxListed).flat().length;
  if (more) elements.push(el("p", className, `${plural(more, "more problem")}: see clusterkit status`));
  return elements;
}

const isConsequence = p => p.incident?.consequence;

// banner has the colour of the first problem, which is the most severe one even if it is a consequence.
function banner(problems) {
  return el("div", bannerClasses[problems[0].severity],
    ...drawFirst(problems.filter(p => !isConsequence(p)), line, "dim"),
    ...drawFirst(problems.filter(isConsequence), line, "dim"));
}

function line(p) {
  const advice = p.incident?.repeats_advice ? "" : el("span", "dim", `: ${p.advice}`);
  return el("p", `problem ${p.severity} ${isConsequence(p) ? "consequence" : "cause"}`,
    el("span", `severity ${severityColours[p.severity]}`, p.severity),
    el("span", "text", el("b", "", p.message), describeError(p), advice));
}

export const describeError = p => p.error ? ` (last error: ${p.error})` : "";
