// Follows a notification's link, logs in, approves a rebuild, watches it finish and acknowledges the loss.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

import {
  PHONE, api, assertEnterSendsNothing, button, command, finish, inspect, lab, link, logIn, newPage, see, serverFile, step,
} from "./support.mjs";

const notifiedLink = new Promise((resolve) => {
  const chat = createServer(async (request, response) => {
    const { text } = await json(request);
    response.end();
    if (text.includes("Approval needed")) resolve(text.match(/http:\S+\/ui\/runs\/[\w-]+/)[0]);
  });
  chat.listen(new URL(readFileSync(serverFile("chat.url"), "utf8")).port, "127.0.0.1");
});

const page = await newPage({ viewport: PHONE });
const approval = page.locator("#approval");

await step("the notification leads through login to the approval", async () => {
  await lab("destroy two members");
  await logIn(page, "approver", await notifiedLink);
  for (const text of ["has lost quorum", "m1, at revision 101", "Data loss", "Duration", "If m2 or m3 can be brought back"]) {
    await see(approval, text);
  }
  await inspect(page, "approval");
  const box = await button(approval, "Approve").boundingBox();
  assert.ok(box.y + box.height <= PHONE.height, `the request needs ${box.y + box.height} px`);
});

await step("the commands are listed by phase", async () => {
  await approval.getByText("Commands after approval").click();
  for (const text of ["Fence the other members", "snapshot restore", "Point of no return", "If needed"]) await see(approval, text);
  assert.doesNotMatch(await approval.innerText(), /has\(|steps\.|etcd\.members/);
  await inspect(page, "approval-commands");
});

await step("the fleet and the cluster lead to the same request", async () => {
  await link(page, "Fleet").click();
  await see(page, "Approval needed in lab");
  await inspect(page, "fleet-outage");
  await link(page, "lab").click();
  await page.getByRole("img", { name: "1 of 3 voters up" }).waitFor();
  await inspect(page, "cluster-outage");
  await link(page, "Review: Approval needed in lab").click();
  await page.waitForURL(await notifiedLink);
});

await step("approving needs the cluster's name, and works by keyboard alone", async () => {
  const { keyboard } = page;
  for (let presses = 0; (await page.locator("[name=reason]:focus").count()) === 0; presses++) {
    assert.ok(presses < 30, "Tab does not reach the form");
    await keyboard.press("Tab");
  }
  await keyboard.type("both disks are gone");
  await keyboard.press("Tab");
  await keyboard.type("la");
  await keyboard.press("Tab");
  await keyboard.press("Space");
  assert.equal(await page.locator(":focus").evaluate((input) => input.validationMessage), "Type lab to confirm.");
  // Deny needs no confirmation, and sends no digest.
  await page.route("**/deny", (route) => route.abort());
  const [denial] = await Promise.all([page.waitForRequest("**/deny"), button(approval, "Deny").press("Space")]);
  assert.deepEqual(denial.postDataJSON(), { reason: "both disks are gone" });
  await see(approval, "quorate did not respond");
  await approval.getByLabel("to confirm").fill("lab");
  await assertEnterSendsNothing(page);
  assert.equal((await api("runs")).items[0].state, "awaiting_approval");
  await keyboard.press("Tab");
  await keyboard.press("Space");
  await approval.waitFor({ state: "detached" });
});

await step("the page follows the run without a reload", async () => {
  await lab("wait until the run is held");
  await see(page, "Point of no return (passed)");
  await see(page.locator("#phases"), "Running");
  await inspect(page, "run");
  await lab("release the run");
  await see(page, "Succeeded: etcd-rebuild-hosts");
  await see(page, "oncall-approver: both disks are gone");
});

await step("the loss is acknowledged", async () => {
  await link(page, "Review the loss").click();
  await see(page, "Revision 101 from m1");
  await inspect(page, "loss");
  await command(page, "Acknowledge", "no writes are missing");
  await see(page, "Acknowledged by oncall-approver");
  await link(page, "Losses").click();
  await see(page.getByRole("table"), /^Acknowledged$/);
  await inspect(page, "losses");
});

await step("the timeline and the audit log name the user", async () => {
  await page.goto(await notifiedLink);
  await link(page, "Incident").click();
  await see(page.locator("#duration"), /^Approval: \d/);
  await see(page, /oncall-approver approved .* Reason: both disks are gone/);
  await see(page, "oncall-approver acknowledged the data loss");
  await see(page, "Outage began");
  await inspect(page, "incident");
  const [download] = await Promise.all([page.waitForEvent("download"), link(page, "Download report").click()]);
  assert.match(download.suggestedFilename(), /^inc_[0-9a-f]{8}\.md$/);
  assert.match(readFileSync(await download.path(), "utf8"), /oncall-approver approved .* Reason: both disks are gone/);
  await link(page, "Audit").click();
  await see(page.getByRole("row", { name: "both disks are gone" }), "oncall-approver");
  await inspect(page, "audit");
});

await finish();
