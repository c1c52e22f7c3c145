// The playbook editor. The server checks the draft, and this script shows the results as text.

import { LOGOUT, drafts, loginUrl, post } from "./api.js";
import { enableHighlighting } from "./highlight.js";
import { enableIndentation } from "./indent.js";

/**
 * @typedef {{id: string, severity: string, message: string, help: ?string, file: string, line: number,
 *   selection: ?[number, number]}} Diagnostic
 * @typedef {{title: string, hook: boolean, irreversible: boolean, steps: string[]}} Phase
 * @typedef {{name: string, params: string[], phases: Phase[]}} Playbook
 * @typedef {{name: string, result: string, failures: string[], timeline: string[]}} Scenario
 * @typedef {{incident: string, subject: string, recorded: string, draft: string}} ChangedDecision
 */

const CHECK_DELAY_MS = 300;
const DIFF_LINES_MAX = 2000;

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const source = /** @type {HTMLTextAreaElement} */ (byId("source"));
const fileName = source.dataset.name ?? "";
const user = document.querySelector(".user")?.firstChild?.textContent;
const template = new URLSearchParams(location.search).get("template") ?? "playbook";
const draftKey = JSON.stringify([user, source.dataset.file ?? template]);
const draftNotice = Object.assign(element("p", "notice warn"), { role: "status" });
/** The server's text when the draft was started. */
let base = source.defaultValue;
let isStored = true;
let patch = "";
let timer = 0;
let queue = Promise.resolve();

/** @param {string} tag @param {string} className @param {...(Node | string)} children */
function element(tag, className, ...children) {
  const node = Object.assign(document.createElement(tag), { className });
  node.append(...children);
  return node;
}

/** @param {string} label @param {() => void} onclick */
const action = (label, onclick) => Object.assign(element("button", "link", label), { onclick });

/** @param {string[]} lines @param {...(Node | string)} summary */
function disclosure(lines, ...summary) {
  return element("details", "", element("summary", "", ...summary), element("pre", "", lines.join("\n")));
}

/**
 * Sends the draft after earlier requests, because the server has one worker. Results for outdated text are dropped.
 * @param {string} route @param {HTMLElement} status @param {(result: any) => string} show returns the status text
 */
function submit(route, status, show) {
  const text = source.value;
  queue = queue.then(async () => {
    if (text !== source.value) return;
    try {
      const result = await post(`/api/v1/rules/${route}`, { file: source.dataset.file, text });
      if (text === source.value) status.textContent = show(result);
    } catch (error) {
      if (text !== source.value) return;
      const refusal = error instanceof Error && error.cause ? error : undefined;
      const retry = action("Try again", () => {
        status.textContent = "Trying again…";
        submit(route, status, show);
      });
      const login = Object.assign(element("a", "", "Log in again"), { href: loginUrl });
      if (refusal?.cause === 401) status.replaceChildren("Your session has ended. ", login, " to continue. ", retry);
      else status.replaceChildren(refusal?.message ?? "quorate did not respond.", " ", retry);
    }
  });
  return queue;
}

/** @param {Diagnostic} diagnostic */
function problem({ id, severity, message, help, file, line, selection }) {
  const place = !selection ? `${file}:${line}` : action(`Line ${line}`, () => {
    source.focus();
    source.setSelectionRange(...selection);
    source.scrollTop = line * parseFloat(getComputedStyle(source).lineHeight) - source.clientHeight / 2;
  });
  const text = [element("p", "", message), element("p", "muted", help ?? "")];
  return element("li", `severity-${severity}`, place, ` ${severity} ${id}`, ...text);
}

/** @param {Playbook} playbook */
function outline({ name, params, phases }) {
  const noReturn = phases.find((phase) => phase.irreversible);
  const items = phases.map((phase) =>
    disclosure(
      phase.steps,
      phase.title,
      phase.hook ? element("span", "badge info", "Hook") : "",
      phase === noReturn ? element("span", "badge warn", "Point of no return") : "",
    ),
  );
  const parameters = element("p", "muted", `Parameters: ${params.join(", ") || "none"}`);
  return element("div", "", element("h3", "", name), parameters, ...items);
}

/** @param {string} diff */
function showDiff(diff) {
  patch = diff;
  byId("patch").toggleAttribute("disabled", !diff);
  const lines = diff ? diff.split("\n").slice(2) : ["No changes."];
  if (lines.length > DIFF_LINES_MAX) lines.splice(DIFF_LINES_MAX, Infinity, "Download the patch to see the rest.");
  byId("diff").replaceChildren(...lines.map((line) => element({ "+": "ins", "-": "del" }[line[0]] ?? "span", "", line)));
}

/**
 * @param {{valid: boolean, problems: number, diagnostics: Diagnostic[], playbooks: Playbook[], diff: string,
 *   replaces: {kind: string, name: string}[]}} result
 */
function showCheck({ valid, problems, diagnostics, playbooks, diff, replaces }) {
  const replaced = new Intl.ListFormat("en").format(replaces.map(({ kind, name }) => `${kind.toLowerCase()} ${name}`));
  // Screen readers announce every write to the notice.
  if (byId("replaced").textContent !== replaced) byId("replaced").textContent = replaced;
  byId("replacement").hidden = !replaced;
  byId("invalid").hidden = valid;
  byId("problems").replaceChildren(...diagnostics.map(problem));
  const empty = element("p", "muted", valid ? "This file defines no playbook." : "Fix the errors to see the phases.");
  byId("outline").replaceChildren(...(playbooks.length ? playbooks.map(outline) : [empty]));
  showDiff(diff);
  const shown = problems > diagnostics.length ? ` The first ${diagnostics.length} are shown.` : "";
  return `${problems || "No"} ${problems === 1 ? "problem" : "problems"}.${shown}`;
}

/** @param {Scenario[]} scenarios */
function showScenarios(scenarios) {
  const [failed, late, passed] = ["failed", "timed_out", "passed"].map((result) =>
    scenarios.filter((scenario) => scenario.result === result),
  );
  const rows = [...failed, ...late, ...passed].map(({ name, result, failures, timeline }) => {
    const badge = element("span", result === "passed" ? "badge ok" : "badge bad", result.replace("_", " "));
    const events = element("ul", "muted", ...timeline.map((line) => element("li", "", line)));
    const unmet = failures.length ? element("pre", "", failures.join("\n\n")) : "";
    return element("details", "", element("summary", "", name, badge), unmet, events);
  });
  byId("results").replaceChildren(...rows);
  if (!scenarios.length) return "No scenario covers this file. You can append one after a --- line.";
  const rest = late.length ? ` ${late.length} did not finish in time: use quorate test.` : "";
  return `${passed.length} passed, ${failed.length} failed.${rest}`;
}

/** @param {{incidents: number, changed: ChangedDecision[]}} result */
function showBacktest({ incidents, changed }) {
  const rows = changed.map(({ incident, subject, recorded, draft }) => {
    const link = Object.assign(element("a", "", subject), { href: `/ui/incidents/${incident}` });
    return element("div", "", link, element("pre", "", `Recorded: ${recorded}\nWith this draft: ${draft}`));
  });
  byId("results").replaceChildren(...rows);
  if (!incidents) return "The journal has no incidents yet.";
  return `${changed.length} of ${incidents} incidents would have been decided differently.`;
}

/** @param {string} route @param {(result: any) => string} show */
function testHandler(route, show) {
  let running = false;
  return async () => {
    if (running) return;
    running = true;
    byId("results").replaceChildren();
    byId("outcome").textContent = "Running…";
    await submit(route, byId("outcome"), show);
    running = false;
  };
}

/** @param {string} name @param {string} text */
function download(name, text) {
  const href = URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

/** Replaces the text. Highlighting, storage and the check follow, as they do for typing. @param {string} text */
function setText(text) {
  source.value = text;
  source.dispatchEvent(new Event("input"));
}

/** Shows this tab's draft if there is one, and otherwise the server's text. */
function restore() {
  let text = source.defaultValue;
  try {
    ({ base, text } = JSON.parse(drafts().getItem(draftKey) ?? "null") ?? { base, text });
  } catch {
    // The browser blocks storage, so there is no draft.
  }
  const outdated = base === source.defaultValue ? "" : "The server's file has changed since the draft began. Review the changes before you download. ";
  const discard = action("Discard draft", () => setText(source.defaultValue));
  draftNotice.replaceChildren("This is your draft. It is kept until you log out or close this tab. ", outdated, discard);
  draftNotice.hidden = false;
  setText(text);
}

function store() {
  isStored = source.value === source.defaultValue;
  if (isStored) [base, draftNotice.hidden] = [source.defaultValue, true];
  try {
    drafts().removeItem(draftKey);
    if (!isStored) drafts().setItem(draftKey, JSON.stringify({ base, text: source.value }));
    isStored = true;
  } catch {
    // Storage is full or blocked, so the browser asks before it leaves the page.
  }
}

function edited() {
  store();
  byId("lines").textContent = source.value.split("\n").map((_, index) => index + 1).join("\n");
  byId("summary").textContent = "Checking…";
  byId("outcome").replaceChildren();
  byId("results").replaceChildren();
  byId("patch").toggleAttribute("disabled", true);
  clearTimeout(timer);
  timer = window.setTimeout(() => submit("check", byId("summary"), showCheck), CHECK_DELAY_MS);
}

// The browser's own restoring of form fields sends no input event.
source.autocomplete = "off";
document.querySelector(".editor")?.before(draftNotice);
enableHighlighting(source);
enableIndentation(source);
source.addEventListener("input", edited);
source.addEventListener("scroll", () => byId("lines").scrollTo(0, source.scrollTop));
byId("scenarios").addEventListener("click", testHandler("test", showScenarios));
byId("backtest").addEventListener("click", testHandler("backtest", showBacktest));
byId("download").addEventListener("click", () => download(fileName, source.value));
byId("patch").addEventListener("click", () => download(`${fileName}.patch`, patch));
window.addEventListener("beforeunload", (event) => isStored || event.preventDefault());
window.addEventListener("pageshow", ({ persisted }) => persisted && restore());
window.addEventListener("storage", ({ key }) => key === LOGOUT && restore());
restore();
