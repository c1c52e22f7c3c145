// Keeps the #live element current. Change events trigger a refresh, and polling covers probes and lost streams.

import { parseHtml } from "./api.js";
import { patch } from "./patch.js";
import { prepareTimes } from "./times.js";
import { setTitle } from "./title.js";

const TICK_MS = 1000;
const POLL_MS = 5000;
const TIMEOUT_MS = 10000;

const live = document.getElementById("live");
/** @type {EventSource | undefined} */
let stream;
let changed = false;
let pending = 0;
let sequence = 0;
let requestedAt = Date.now();
let updatedAt = Date.now();
let problem = "";

/** Fetches the page again and applies the differences. */
export async function refresh() {
  if (!live) return;
  const own = ++sequence;
  pending += 1;
  changed = false;
  requestedAt = Date.now();
  try {
    const response = await fetch(location.href, { redirect: "manual", signal: AbortSignal.timeout(TIMEOUT_MS) });
    const page = parseHtml(await response.text());
    if (own !== sequence) return;
    const next = page.getElementById("live");
    if (response.type === "opaqueredirect" || response.status === 401) {
      report("Your session has ended.");
    } else if (next) {
      prepareTimes(page);
      patch(live, next);
      setTitle(page.title);
      updatedAt = Date.now();
      report("");
    } else {
      report(`Update failed: ${page.querySelector(".message")?.textContent ?? `HTTP ${response.status}.`}`);
    }
  } catch {
    report("Connection lost. Retrying.");
  } finally {
    pending -= 1;
  }
}

/** @param {string} message Why the page is out of date. Empty if it is current. */
function report(message) {
  if (message === problem) return;
  problem = message;
  const reload = Object.assign(document.createElement("a"), { href: "", textContent: "Reload" });
  const time = new Date(updatedAt).toISOString().slice(11, 19);
  const content = message ? [`${message} This page shows data from ${time} UTC. `, reload] : [];
  document.getElementById("stale")?.replaceChildren(...content);
}

/** Browsers allow six connections to a server, so only the tab that holds this lock keeps a stream open. */
function openStream() {
  const listen = () =>
    new Promise((resolve) => {
      stream = new EventSource(`/ui/events?cluster=${encodeURIComponent(live?.dataset.cluster ?? "")}`);
      stream.onmessage = () => {
        changed = true;
      };
      const listeners = new AbortController();
      const close = () => {
        listeners.abort();
        stream?.close();
        stream = undefined;
        resolve(undefined);
      };
      stream.onerror = close;
      document.addEventListener("visibilitychange", close, { signal: listeners.signal });
    });
  if (stream || document.hidden) return;
  // Locks need HTTPS or loopback. Without them, the page polls.
  navigator.locks?.request("quorate-events", { ifAvailable: true }, (lock) => lock && listen());
}

function tick() {
  if (document.hidden) return;
  const isDue = changed || live?.querySelector("[data-active]") || Date.now() - requestedAt >= POLL_MS;
  if (isDue && pending === 0) refresh().then(openStream);
  const status = document.getElementById("connection");
  if (!status) return;
  const age = Date.now() - updatedAt;
  const isCurrent = !problem && age < 2 * POLL_MS;
  status.className = isCurrent ? "ok" : "bad";
  status.textContent = isCurrent ? "Live" : `${Math.round(age / 1000)}s old`;
}

if (live) {
  openStream();
  tick();
  setInterval(tick, TICK_MS);
}
