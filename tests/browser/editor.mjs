// The playbook editor: templates, highlighting, keys, diagnostics, phases, scenarios, the diff, drafts and downloads.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { DESKTOP, api, button, finish, inspect, link, logIn, newPage, see, serverFile, step } from "./support.mjs";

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

const NOTICE = "This is your draft.";
const OUTDATED = "The server's file has changed";
const fileUrl = `/ui/playbooks?file=${encodeURIComponent(`<built-in>/playbooks/${FILE}`)}`;
const hookUrl = "/ui/playbooks?file=&template=hook";
const draft = `# my secret\n${original}`;
const stored = (tab) => tab.evaluate("JSON.stringify([sessionStorage, localStorage])");

async function startDraft(tab = page) {
  await tab.goto(fileUrl);
  await tab.getByLabel("YAML").fill(draft);
  await see(tab.locator("#diff ins"), "# my secret");
}

/** The field, its coloured copy, the diff and the download all hold the draft, or all hold the original. */
async function assertShows(text) {
  await see(page, "No problems.");
  assert.equal(await source.inputValue(), text);
  await source.press("Control+Home");
  await see(page.locator("#highlight"), text.split("\n")[0]);
  for (const id of ["#highlight", "#diff"]) assert.equal((await page.locator(id).textContent()).includes("my secret"), text === draft);
  assert.equal(await page.getByText(NOTICE).isVisible(), text === draft);
  assert.deepEqual(await download("Download file"), [FILE, text]);
}

await step("a draft survives Back", async () => {
  await startDraft();
  await link(page, "Runs").click();
  await page.waitForURL("/ui/runs");
  await page.goBack();
  await assertShows(draft);
});

await step("a draft survives a reload, and can be discarded", async () => {
  await startDraft();
  await page.reload();
  await assertShows(draft);
  assert.ok(await page.getByText(OUTDATED).isHidden());
  await button(page, "Discard draft").click();
  await assertShows(original);
  await page.reload();
  await assertShows(original);
});

await step("files and templates have separate drafts", async () => {
  const urls = [fileUrl, fileUrl.replace(FILE, "node-replace.yaml"), hookUrl, hookUrl.replace("hook", "override")];
  for (const url of urls) {
    await page.goto(url);
    await source.fill(`# ${url}`);
  }
  for (const url of urls) {
    await page.goto(url);
    assert.equal(await source.inputValue(), `# ${url}`);
    await button(page, "Discard draft").click();
  }
});

await step("a draft of an older file warns until it is discarded", async () => {
  const older = async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, body: (await response.text()).replace("</textarea>", "# older\n$&") });
  };
  await page.route(/playbooks\?file=/, older, { times: 1 });
  await startDraft();
  for (let reloads = 0; reloads < 2; reloads++) {
    await page.reload();
    await see(page, OUTDATED);
  }
  await assertShows(draft);
  await inspect(page, "editor-draft");
  await button(page, "Discard draft").click();
  await source.fill(draft);
  await page.reload();
  await assertShows(draft);
  assert.ok(await page.getByText(OUTDATED).isHidden());
});

await step("a check can be retried after a network error", async () => {
  await page.goto(fileUrl);
  await see(page, "No problems.");
  await page.route("**/rules/check", (route) => route.abort(), { times: 1 });
  await source.fill(`${draft}# offline\n`);
  await see(page, "quorate did not respond.");
  await button(page, "Try again").click();
  await see(page.locator("#diff ins"), "# offline");
});

await step("an expired session leads to login and back to the draft", async () => {
  await page.goto(fileUrl);
  await see(page, "No problems.");
  await page.context().clearCookies();
  await source.fill(draft);
  await see(page, "Your session has ended.");
  await inspect(page, "editor-expired");
  await link(page, "Log in again").click();
  await page.getByLabel("Token").fill(readFileSync(serverFile("operator.token"), "utf8"));
  await button(page, "Log in").click();
  await assertShows(draft);
});

await step("another user does not get the draft", async () => {
  await startDraft();
  for (const [role, text] of [["approver", original], ["operator", draft]]) {
    await page.context().clearCookies();
    await logIn(page, role, fileUrl);
    await assertShows(text);
  }
});

await step("a draft stays in its tab, and logout deletes it in every tab", async () => {
  await startDraft();
  const [editing, elsewhere, away] = await Promise.all([1, 2, 3].map(() => page.context().newPage()));
  await editing.goto(fileUrl);
  assert.doesNotMatch(await stored(editing), /my secret/);
  for (const tab of [editing, elsewhere, away]) await startDraft(tab);
  await elsewhere.goto("/ui/playbooks");
  await away.goto("about:blank");
  assert.match(await stored(elsewhere), /my secret/);
  await button(page, "Log out").click();
  await page.waitForURL("/ui/login");
  await editing.locator("#highlight").getByText("my secret").waitFor({ state: "detached" });
  await logIn(page, "operator", fileUrl);
  await assertShows(original);
  await away.goBack();
  for (const tab of [editing, away]) assert.equal(await tab.getByLabel("YAML").inputValue(), original);
  for (const tab of [page, editing, elsewhere, away]) assert.doesNotMatch(await stored(tab), /my secret/);
  for (const tab of [editing, elsewhere, away]) await tab.close();
});

await step("leaving asks only if the draft cannot be stored", async () => {
  const asks = () => page.evaluate("!dispatchEvent(new Event('beforeunload', { cancelable: true }))");
  await startDraft();
  assert.equal(await asks(), false);
  await page.evaluate("for (let size = 1 << 23; size; size >>= 1) try { sessionStorage[size] = 'x'.repeat(size); } catch {}");
  await source.fill(`${draft}# ${"x".repeat(100)}\n`);
  assert.equal(await asks(), true);
  assert.doesNotMatch(await stored(page), /my secret/, "an older draft must not be restored");
  await source.fill(original);
  assert.equal(await asks(), false);
});

await step("viewers cannot use the editor", async () => {
  await see(await logIn(await newPage(), "viewer", "/ui/playbooks"), "You need the operator role");
});

await finish();
