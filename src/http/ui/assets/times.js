// Shows local time beside UTC, and counts down to deadlines.

const TICK_MS = 1000;

/** @param {number} number */
const pad = (number) => String(number).padStart(2, "0");

/**
 * The time in the browser's zone, with the date if it differs from the date in UTC.
 * @param {Date} at
 */
function localTime(at) {
  const date = at.getDate() === at.getUTCDate() ? "" : `${at.getFullYear()}-${pad(at.getMonth() + 1)}-${pad(at.getDate())} `;
  return `${date}${pad(at.getHours())}:${pad(at.getMinutes())}:${pad(at.getSeconds())} local`;
}

/**
 * Formats a duration as the server does: 14m32s.
 * @param {number} seconds
 */
function duration(seconds) {
  const counts = { d: seconds / 86400, h: (seconds / 3600) % 24, m: (seconds / 60) % 60, s: seconds % 60 };
  return Object.entries(counts).map(([unit, count]) => (count >= 1 ? `${Math.floor(count)}${unit}` : "")).join("");
}

/** @param {Document} page */
function updateCountdowns(page) {
  for (const timer of page.querySelectorAll("[data-deadline]")) {
    const seconds = Math.ceil((Number(timer.getAttribute("data-deadline")) - Date.now()) / 1000);
    timer.textContent = seconds > 0 ? `Expires in ${duration(seconds)}` : "Expired";
  }
}

/**
 * Adds the local times and starts the countdowns. Call it once for a page, as soon as the page arrives.
 * @param {Document} page
 */
export function prepareTimes(page) {
  for (const time of page.querySelectorAll("time")) {
    const at = new Date(time.dateTime);
    if (!at.getTimezoneOffset()) continue;
    // A relative time, such as "5m ago", has the exact time in its tooltip.
    if (time.title) time.title += ` (${localTime(at)})`;
    else time.after(" ", Object.assign(page.createElement("span"), { className: "local-time", textContent: `(${localTime(at)})` }));
  }
  // The server sends the remaining time instead of the deadline, because the browser's clock may be wrong.
  for (const timer of page.querySelectorAll("[data-remaining-ms]")) {
    timer.setAttribute("data-deadline", String(Date.now() + Number(timer.getAttribute("data-remaining-ms"))));
  }
  updateCountdowns(page);
}

prepareTimes(document);
setInterval(() => updateCountdowns(document), TICK_MS);
