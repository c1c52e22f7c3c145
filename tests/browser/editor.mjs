// The playbook editor: templates, highlighting, keys, diagnostics, phases, scenarios, the diff and the downloads.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { DESKTOP, api, button, finish, inspect, link, logIn, newPage, see, step } from "./support.mjs";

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

await step("each template starts valid", async () => {
  await inspect(page, "playbooks");
  for (const kind of ["Override", "Hook", "Response", "Playbook"]) {
    await link(page, "Playbooks").click();
    await link(page, `New ${kind.toLowerCase()}`).click();
    await see(page, "No problems.");
    assert.ok((await source.inputValue()).includes(`kind: ${kind}\n`));
    assert.ok(await page.locator("#replacement").isHidden());
  }
  await see(page, "Step healthy");
});

await step("the editor uses the width of a large screen", async () => {
  await page.setViewportSize({ width: 1920, height: 1080 });
  assert.ok((await source.boundingBox()).width > 1200);
  await page.setViewportSize(DESKTOP);
});

await step("YAML is highlighted, also after scrolling", async () => {
  const coloured = (kind) => page.locator(`#highlight .yaml-${kind}`).filter({ hasText: /./ }).allTextContents();
  await source.fill(`- a: "x # \${y}" # z\n  b: >-\n    c: d\n  e: {f: 5m, g: http://h#i}\n${"\n".repeat(200)}last: 1`);
  await source.press("Control+Home");
  await see(page.locator("#highlight"), "# z");
  assert.deepEqual(await coloured("key"), ["a", "b", "e", "f", "g"]);
  assert.deepEqual(await coloured("string"), ['"x # ', '"', "    c: d"]);
  assert.deepEqual(await coloured("literal"), ["${y}", "5m"]);
  assert.deepEqual(await coloured("comment"), ["# z"]);
  await source.press("Control+End");
  await see(page.locator("#highlight"), "last");
});

await step("keys indent, and undo reverts them", async () => {
  const typed = "steps:\n  - name: a\n    wait:\n      timeout: 1m";
  const press = async (key, expected) => {
    await page.keyboard.press(key);
    assert.equal(await source.inputValue(), expected, key);
  };
  await source.fill("");
  await page.keyboard.type("steps:\n- name: a\nwait:\ntimeout: 1m");
  await press("Control+a", typed);
  await press("Tab", typed.replace(/^/gm, "  "));
  await press("Shift+Tab", typed);
  await press("Control+z", typed.replace(/^/gm, "  "));
  await press("Control+z", typed);
  await press("Control+End", typed);
  await press("Shift+Tab", typed.replace("  timeout", "timeout"));
  await press("Control+z", typed);
  await press("Control+Home", typed);
  await press("Tab", `  ${typed}`);
  await press("Control+z", typed);
});

await step("Escape lets Tab leave the field", async () => {
  const before = await source.inputValue();
  for (const key of ["Tab", "Shift+Tab"]) {
    await source.press("Escape");
    await page.keyboard.press(key);
    assert.notEqual(await page.evaluate("document.activeElement.id"), "source");
  }
  assert.equal(await source.inputValue(), before);
  await download("Download file"); // Otherwise the browser asks before it leaves the page.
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

await step("a copy warns until it is renamed", async () => {
  await see(page, "would replace the built-in playbook etcd-free-space.");
  await source.fill(original.replace("name: etcd-free-space", "name: my-free-space"));
  await page.locator("#replacement").waitFor({ state: "hidden" });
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
