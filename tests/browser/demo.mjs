// Runs `deploy/demo/run --approve-in-browser` and follows its printed instructions. The stage `demo_ui` runs this script.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";

import { button, finish, link, newPage, see, step } from "./support.mjs";

// No lab test holds standard input open for this script.
process.stdin.removeAllListeners("end").pause();

const demo = spawn("deploy/demo/run", ["--approve-in-browser"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => demo.kill());
const exited = once(demo, "exit");
const lines = createInterface(demo.stdout)[Symbol.asyncIterator]();

/** Waits for the next matching line of the demo, and returns the pattern's first group. */
async function printed(pattern) {
  for (;;) {
    const { value, done } = await lines.next();
    assert.ok(!done, `the demo ended without printing ${pattern}`);
    console.log(value);
    const found = value.match(pattern);
    if (found) return found[1];
  }
}

const page = await newPage();

await step("the printed link and token approve the rebuild", async () => {
  const run = await printed(/Web UI +(\S+\/ui\/runs\/\S+)/);
  await page.goto(run);
  await link(page, "Log in").click();
  await page.getByLabel("Token").fill(await printed(/Log in with +(\S+)/));
  await button(page, "Log in").click();
  await page.waitForURL(run);
  const approval = page.locator("#approval");
  await approval.getByLabel("Reason").first().fill("trying the demo");
  await approval.getByLabel("to confirm").fill("demo");
  await button(approval, "Approve").click();
  await printed(/m3 holds 500 of 500 keys/);
  await see(page, "Succeeded: etcd-rebuild-hosts");
});

await step("the UI stays up until the demo is interrupted", async () => {
  const address = await printed(/Web UI +(\S+\/ui)$/);
  const folder = await printed(/^ +files +(\S+)/);
  await printed(/Press Ctrl-C/);
  await page.goto(address);
  await link(page, "demo").waitFor();
  demo.kill("SIGINT");
  assert.deepEqual(await exited, [0, null]);
  assert.ok(!existsSync(folder), `${folder} was not removed`);
});

await finish();
