// Keeps the number of open approval requests in the tab's title, also while the tab is hidden.

const TICK_MS = 1000;
const VISIBLE_POLL_MS = 5000;
const HIDDEN_POLL_MS = 30000;
const TIMEOUT_MS = 10000;

let pageTitle = document.title;
let prefix = "";
let requestedAt = 0;
// Only a page for a known user has the connection status.
let hasSession = document.getElementById("connection") !== null;

/** @param {string} title The page's own title, without the number. */
export function setTitle(title) {
  pageTitle = title;
  document.title = prefix + title;
}

async function fetchPrefix() {
  const response = await fetch("/ui/pending", { redirect: "manual", signal: AbortSignal.timeout(TIMEOUT_MS) });
  // Stop when the session ends. A login proxy may start a new login for every request.
  if (response.type === "opaqueredirect" || response.status === 401) hasSession = false;
  if (!response.ok) return "(?) ";
  const { approvals, complete } = await response.json();
  if (approvals === 0) return complete ? "" : "(?) ";
  return `(${approvals}${complete ? "" : "+"}) `;
}

async function tick() {
  if (!hasSession || Date.now() - requestedAt < (document.hidden ? HIDDEN_POLL_MS : VISIBLE_POLL_MS)) return;
  requestedAt = Date.now();
  prefix = await fetchPrefix().catch(() => "(?) ");
  setTitle(pageTitle);
}

tick();
setInterval(tick, TICK_MS);
