// Sends each command from its page, and checks roles, stale evidence, foreign origins and revoked tokens.

import assert from "node:assert/strict";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";

import { api, assertEnterSendsNothing, button, command, finish, inspect, lab, link, logIn, newPage, see, serverFile, step, url } from "./support.mjs";

const CLUSTER = "/ui/clusters/lab";
const viewer = await logIn(await newPage(), "viewer", CLUSTER);
const operator = await logIn(await newPage(), "operator", CLUSTER);
const approver = await logIn(await newPage(), "approver", CLUSTER);
const fixed = serverFile("fixed");
const lastRun = async () => (await api("runs")).items[0];

/** Starts a run and opens its approval request as the approver. */
async function startRun() {
  await api("runs", { playbook: "failing-script", cluster: "lab", params: { fixed }, reason: "test" });
  await approver.goto(`/ui/runs/${(await lastRun()).id}`);
  await button(approver, "Approve").waitFor();
  return approver.url();
}

/** Answers the open approval request with "Approve" or "Deny". */
async function answer(page, name, reason) {
  await page.locator("#approve").getByLabel("Reason").fill(reason);
  await button(page, name).click();
}

const approve = () => answer(approver, "Approve", "go ahead");

await step("an operator pauses and unpauses, and a viewer only watches", async () => {
  await see(viewer, "You need the operator role to pause repairs.");
  await command(operator, "Pause repairs", "upgrade", (dialog) => dialog.getByLabel("Duration").fill("soon"));
  const dialog = operator.getByRole("dialog");
  await see(dialog.getByRole("alert"), "for:");
  await inspect(operator, "dialog");
  await dialog.getByLabel("Duration").fill("2h");
  await button(dialog, "Pause repairs").click();
  await see(viewer, /Repairs paused by oncall-operator until .*: upgrade/);
  await command(operator, "Unpause repairs", "done");
  await button(operator, "Pause repairs").waitFor();
  assert.equal((await viewer.goto("/ui/audit")).status(), 403);
});

await step("a page of another origin cannot send a command", async () => {
  const form = `<form method=post enctype=text/plain action=${url}/api/v1/clusters/lab/pause>
    <input name='{"reason":"' value='"}'><button>Send</button></form>`;
  const other = createServer((_, response) => response.setHeader("Content-Type", "text/html").end(form));
  await once(other.listen(0, "127.0.0.1"), "listening");
  await approver.goto(`http://127.0.0.1:${other.address().port}/`);
  const [response] = await Promise.all([approver.waitForResponse("**/pause"), button(approver, "Send").click()]);
  assert.equal(response.status(), 403);
  assert.equal((await api("clusters/lab")).paused, null);
});

await step("Enter never approves, and Deny takes the same reason", async () => {
  await startRun();
  await approver.locator("#approve").getByLabel("Reason").fill("no, wrong host");
  await assertEnterSendsNothing(approver);
  await inspect(approver, "approval-reason");
  await button(approver, "Deny").click();
  await see(approver, /Reason: no, wrong host.* The run has ended/);
  assert.equal((await lastRun()).approval, null);
});

await step("only an approver can approve", async () => {
  const run = await startRun();
  for (const [page, denyButtons] of [[viewer, 0], [operator, 1]]) {
    await page.goto(run);
    await see(page, "You need the approver role to approve.");
    assert.equal(await button(page, "Approve").count(), 0);
    assert.equal(await button(page, "Deny").count(), denyButtons);
  }
  await viewer.close();
});

await step("an approval of other evidence is refused, and its form is disabled", async () => {
  // Load the page as if it had been opened for an earlier request, and hold back its updates.
  const { digest } = (await lastRun()).ask;
  await approver.route(approver.url(), async (route) => {
    if (!route.request().isNavigationRequest()) return route.abort();
    const response = await route.fetch();
    return route.fulfill({ response, body: (await response.text()).replaceAll(digest, "0".repeat(64)) });
  });
  await approver.reload();
  const [refusal] = await Promise.all([approver.waitForResponse("**/approve"), approve()]);
  assert.equal(refusal.status(), 410);
  await approver.unrouteAll();
  await see(approver, "The evidence has changed");
  assert.ok(await button(approver, "Approve").isDisabled());
  assert.equal((await lastRun()).state, "awaiting_approval");
});

await step("an operator denies", async () => {
  await answer(operator, "Deny", "not now");
  await see(approver, /oncall-operator denied .* The run has ended/);
  assert.equal(await button(approver, "Approve").count(), 0);
});

await step("a parked run shows its script's output as text, and is resumed", async () => {
  await startRun();
  await approve();
  await see(approver, "Parked: failing-script");
  await see(approver, "<img src=x onerror=alert(1)>");
  assert.equal(await approver.locator("main img").count(), 0);
  await see(approver.locator("#next-steps"), "select Resume on this page");
  await see(approver.locator("#outcome"), "Runs your own program on a host");
  await inspect(approver, "run-parked");
  writeFileSync(fixed, "");
  await command(approver, "Resume", "fixed");
  await see(approver, "failed and was rolled back");
  await see(approver.locator("#rollback"), "Done");
});

await step("a parked run is abandoned", async () => {
  rmSync(fixed);
  await startRun();
  await approve();
  await command(approver, "Abandon", "cannot be fixed");
  await see(approver, /could not be fully rolled back.*abandoned by oncall-approver/);
});

await step("an open pause dialog learns of a run, and the run is stopped by itself", async () => {
  await operator.goto(CLUSTER);
  await button(operator, "Pause repairs").click();
  const dialog = operator.getByRole("dialog");
  await dialog.getByLabel("Reason").fill("half typed");
  await api("runs", { playbook: "long-wait", cluster: "lab", reason: "test" });
  const { id } = await lastRun();
  await approver.goto(`/ui/runs/run_${id.slice(-8)}`);
  await approve();
  await see(dialog, /The pause cancels long-wait \(run_\w+\) before/);
  assert.equal(await dialog.getByLabel("Reason").inputValue(), "half typed");
  await inspect(operator, "pause-dialog");
  await operator.goto(approver.url());
  await inspect(operator, "run-stoppable");
  await command(operator, "Stop run", "wrong cluster");
  await see(approver, /oncall-operator stopped long-wait.*Reason: wrong cluster.*The run has ended/);
  assert.equal((await api("clusters/lab")).paused, null);
});

await step("the approval for a custom alert shows the alert and the query, and nothing about etcd", async () => {
  await api("/api/v2/alerts", [{ labels: { alertname: "QueueFull", cluster: "lab", queue: "mail" } }]);
  await operator.goto("/ui");
  await link(operator, "Review: Approval needed in lab").click();
  const facts = operator.locator("#approval > h2");
  await see(facts, "QueueFull");
  await see(facts, /depth.*42/);
  assert.doesNotMatch(await operator.locator("main").innerText(), /etcd|quorum|survivor|data loss/i);
  await inspect(operator, "approval-custom");
  // This response lets operators approve.
  assert.ok(await button(operator, "Approve").isEnabled());
  await answer(operator, "Deny", "it drains by itself");
  await see(operator, "The run has ended");
});

await step("an approver attests a member and revokes the attestation", async () => {
  await lab("kill m3");
  await approver.goto(CLUSTER);
  await approver.getByText("If it cannot be started").click();
  await command(approver, "Attest m3 lost", "disk failed", (dialog) => dialog.getByLabel("Attest even if").check());
  await operator.goto(CLUSTER);
  await see(operator, "Attested lost by oncall-approver");
  assert.equal(await operator.getByRole("button", { name: /attest/i }).count(), 0);
  await command(approver, "Revoke attestation of m3", "disk recovered");
  await see(approver, "If it cannot be started");
  assert.equal((await api("clusters/lab")).attested, undefined);
});

await step("revoking a token ends its session", async () => {
  writeFileSync(serverFile("operator.token"), "a-replacement-for-the-revoked-token");
  await api("/-/reload", {});
  await see(operator, "Your session has ended.");
  await command(operator, "Pause repairs", "too late");
  await link(operator, "Log in again").click();
  await operator.getByLabel("Token").waitFor();
  assert.equal((await api("clusters/lab")).paused, null);
});

await finish();
