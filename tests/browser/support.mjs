// Helpers for the browser scripts. tests/lab/web/browser.rs starts a script and sets its environment.
//
// Set QUORATE_SCREENSHOTS to a folder to keep screenshots. Set QUORATE_ASSETS to src/http/ui/assets (as an absolute
// path) to try changed CSS and JavaScript without a rebuild.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join } from "node:path";

const { BROWSER_MODULES, CHROMIUM, QUORATE_ASSETS, QUORATE_DIR, QUORATE_SCREENSHOTS, QUORATE_URL } = process.env;
const require = createRequire(`${BROWSER_MODULES}/`);
const { chromium } = require("playwright-core");

const WAIT_MS = 60_000;
const SCRIPT_MS = 600_000;
export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 360, height: 800 };
/** Text that would run a script if a page failed to escape it. */
export const MARKUP = `"><img src=x onerror=alert(1)>`;
export const url = QUORATE_URL;

/** A path in the server's folder. */
export const serverFile = (name) => join(QUORATE_DIR, name);
const tokenOf = (role) => readFileSync(serverFile(`${role}.token`), "utf8");

const browser = await chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"],
});
const problems = [];
process.stdin.on("end", () => process.exit(1)).resume();
setTimeout(() => assert.fail("the script timed out"), SCRIPT_MS);

/** Has the Rust test perform a step, and waits until it has. */
export async function lab(step) {
  console.log(`lab: ${step}`);
  await once(process.stdin, "data");
}

/** Calls the API as the approver, outside the browser. With a body, it posts. */
export async function api(path, body) {
  const response = await fetch(new URL(path, `${url}/api/v1/`), {
    method: body ? "POST" : "GET",
    headers: { Authorization: `Bearer ${tokenOf("approver")}`, "Content-Type": "application/json", Connection: "close" },
    body: JSON.stringify(body),
  });
  const text = await response.text();
  assert.ok(response.ok, `${path}: ${text}`);
  return response.headers.get("content-type")?.includes("json") ? JSON.parse(text) : text;
}

/** A page in a new browser profile. Script errors, CSP violations and alert boxes fail the script. */
export async function newPage(options = {}) {
  const context = await browser.newContext({ baseURL: url, viewport: DESKTOP, ...options });
  context.setDefaultTimeout(WAIT_MS);
  context.on("weberror", (error) => problems.push(String(error.error())));
  context.on("dialog", (dialog) => assert.fail(`a script opened a dialog: ${dialog.message()}`));
  context.on("console", (message) => {
    if (/Content.Security.Policy|Trusted/i.test(message.text())) problems.push(message.text());
  });
  if (QUORATE_ASSETS) {
    await context.route("**/ui/assets/*", (route) => route.fulfill({ path: join(QUORATE_ASSETS, basename(route.request().url())) }));
  }
  return context.newPage();
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: true });
export const link = (scope, name) => scope.getByRole("link", { name, exact: true }).first();

/** Waits until the text is visible. */
export const see = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();

/** Opens `target`, which redirects to the login form, and logs in. */
export async function logIn(page, role, target = "/ui") {
  await page.goto(target);
  await page.getByLabel("Token").fill(tokenOf(role));
  await button(page, "Log in").click();
  await page.waitForURL(target);
  return page;
}

/** Opens a command's dialog, fills it in and submits it. */
export async function command(page, name, reason, fill = async () => {}) {
  await button(page, name).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Reason").fill(reason);
  await fill(dialog);
  await button(dialog, name).click();
}

/** Presses Enter in the focused field. A command would make its first request before the key is released. */
export async function assertEnterSendsNothing(page) {
  await page.evaluate("window.sent = []; { const real = fetch; fetch = (to, how) => (sent.push(String(to)), real(to, how)); } 0");
  await page.keyboard.press("Enter");
  const sent = await page.evaluate("sent");
  assert.deepEqual(sent.filter((path) => path.startsWith("/api/")), [], "Enter sent a command");
}

/** Checks accessibility and overflow at both widths and in both colour schemes. */
export async function inspect(page, name) {
  const original = page.viewportSize();
  await page.evaluate(require("axe-core").source);
  for (const [viewport, colorScheme, isChecked] of [
    [DESKTOP, "light", true],
    [DESKTOP, "dark", false],
    [PHONE, "dark", true],
    [PHONE, "light", false],
  ]) {
    const variant = `${name}-${viewport.width}-${colorScheme}`;
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    if (QUORATE_SCREENSHOTS) await page.screenshot({ path: join(QUORATE_SCREENSHOTS, `${variant}.png`), fullPage: true });
    if (!isChecked) continue;
    const violations = await page.evaluate("axe.run({ preload: false, resultTypes: ['violations'] }).then((all) => all.violations)");
    problems.push(...violations.map(({ id, nodes }) => `${variant}: ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`));
    const width = await page.evaluate("document.documentElement.scrollWidth");
    if (width > viewport.width) problems.push(`${variant} is ${width} px wide`);
  }
  await page.setViewportSize(original);
}

/** Runs one named part of a script. On failure, it prints the open pages. */
export async function step(name, body) {
  console.log(name);
  try {
    await body();
  } catch (error) {
    console.log(error, problems);
    for (const page of browser.contexts().flatMap((context) => context.pages())) {
      console.log(`--- ${page.url()}\n${await page.locator("body").innerText()}`);
    }
    throw error;
  }
}

/** Every script must end with this. */
export async function finish() {
  await browser.close();
  assert.deepEqual(problems, []);
  process.exit(0);
}
