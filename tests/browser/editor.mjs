// Edits a built-in playbook: diagnostics, phases, scenarios, the diff and the downloads.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { api, button, finish, inspect, link, logIn, newPage, see, step } from "./support.mjs";

const FILE = "etcd-free-space.yaml";
const MARKUP = "</textarea><img src=x>";
const page = await logIn(await newPage(), "operator", "/ui/playbooks");
const source = page.getByLabel("YAML");
const loaded = async () => (await api("rules")).files[`<built-in>/playbooks/${FILE}`];
const original = await loaded();
const failing = original.replace("\n  steps:\n", `$&    - {name: never, expect: {that: 'false', message: '${MARKUP}'}}\n`);

async function download(name) {
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, name).click()]);
  return [file.suggestedFilename(), readFileSync(await file.path(), "utf8")];
}

await step("a new file starts valid", async () => {
  await inspect(page, "playbooks");
  await link(page, "New file").click();
  await see(page, "No problems.");
  await see(page, "Step healthy");
});

await step("a loaded playbook passes its scenarios", async () => {
  await link(page, "Playbooks").click();
  await link(page, FILE).click();
  await see(page, "No changes.");
  assert.equal(await source.inputValue(), original);
  await see(page.locator("#outline"), "Request approval");
  await button(page, "Run scenarios").click();
  await see(page, /^[1-9]\d* passed, 0 failed/);
  await button(page, "Backtest").click();
  await see(page, "no incidents yet");
});

await step("a problem selects its text, also after wide characters", async () => {
  await source.fill(original.replace("\n  timeout:", "\n  # é😀\n  timeuot:"));
  await page.getByRole("button", { name: /^Line/ }).first().press("Enter");
  assert.equal(await source.evaluate((area) => area.value.slice(area.selectionStart, area.selectionEnd)), "timeuot");
  await inspect(page, "editor-problem");
});

await step("an oversized draft is refused", async () => {
  await source.evaluate((area) => {
    area.value = `# ${"x".repeat(1100)}\n`.repeat(1000);
  });
  await source.dispatchEvent("input");
  await see(page, "Split it into several files");
});

await step("a harmful edit fails a scenario, and markup stays text", async () => {
  await source.fill(failing);
  await see(page.locator("#diff ins"), MARKUP);
  await button(page, "Run scenarios").click();
  await see(page, /passed, [1-9]\d* failed/);
  await page.locator("#results summary").first().click();
  await see(page.locator("#results"), MARKUP);
  assert.equal(await page.locator("main img").count(), 0);
  await inspect(page, "editor");
});

await step("the result is a download, and the server keeps its file", async () => {
  assert.deepEqual(await download("Download file"), [FILE, failing]);
  const [name, patch] = await download("Download patch");
  assert.equal(name, `${FILE}.patch`);
  assert.match(patch, /^--- .*\n\+\+\+ .*\n@@[^]*\n\+ {4}- \{name: never/);
  assert.equal(await loaded(), original);
});

await step("viewers cannot use the editor", async () => {
  await see(await logIn(await newPage(), "viewer", "/ui/playbooks"), "needs the role operator");
});

await finish();
