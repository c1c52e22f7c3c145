// Decides several requests with one button, snoozes an incident, and retries it.

import assert from "node:assert/strict";

import { MARKUP, api, button, command, finish, inspect, logIn, newPage, see, step } from "./support.mjs";

const page = await logIn(await newPage(), "approver", "/ui/clusters/lab");
const dialog = page.getByRole("dialog");
const fire = (queues) => api("/api/v2/alerts", queues.map((queue) => ({ labels: { alertname: "ConsumerStuck", cluster: "lab", queue } })));
const waiting = async () => (await api("runs?state=awaiting_approval")).items;

await step("a decision covers the selected requests of those shown", async () => {
  await fire(["mail", "push", MARKUP]);
  await see(page, "3 requests for restart-consumer");
  await button(page, "Decide on restart-consumer").click();
  await inspect(page, "group-decision");
  await fire(["late"]);
  await page.getByText("4 requests for restart-consumer").waitFor();
  assert.equal(await dialog.getByRole("checkbox").count(), 3);
  await dialog.getByRole("checkbox").first().uncheck();
  await dialog.getByLabel("Reason").fill("together");
  await button(dialog, "Approve selected").click();
  await see(page, "2 requests for restart-consumer");
  assert.equal((await api("audit")).items.filter((entry) => entry.reason === "together").length, 2);
});

await step("a denial snoozes, and a retry asks again", async () => {
  const [{ incident }] = await waiting();
  await button(page, "Decide on restart-consumer").click();
  await dialog.getByLabel("Reason").fill("not now");
  await dialog.getByLabel("snooze for").fill("4h");
  await button(dialog, "Deny selected").click();
  await button(page, "Decide on restart-consumer").waitFor({ state: "detached" });
  await page.goto(`/ui/incidents/${incident}`);
  await see(page, "has snoozed the incident");
  assert.deepEqual(await waiting(), []);
  await command(page, "Retry", "now");
  await see(page, "Approval needed");
  assert.equal((await waiting())[0].incident, incident);
});

await step("the second of two people is told who decided first", async () => {
  const [{ id, incident }] = await waiting();
  const other = await logIn(await newPage(), "operator", `/ui/runs/${id}`);
  await page.goto(`/ui/runs/${id}`);
  await see(page, "Awaiting approval");
  await inspect(page, "awaiting-approval");
  await button(other, "Snooze").click();
  const stale = other.getByRole("dialog");
  await stale.getByLabel("Reason").fill("a moment");
  await stale.getByLabel("Duration").fill("10m");
  await command(page, "Snooze", "two days", (form) => form.getByLabel("Duration").fill("48h"));
  await see(page, "Denied");
  await button(stale, "Snooze").click();
  await see(stale.getByRole("alert"), "oncall-approver");
  assert.doesNotMatch(await stale.innerText(), /--|bearer/i);
  assert.doesNotMatch(await page.getByRole("main").innerText(), /\d{4}-\d\d-\d\dT\d\d:/);
  await inspect(page, "denied-run");
  await page.goto(`/ui/incidents/${incident}`);
  await see(page, /^snoozed/i);
  await inspect(page, "snoozed-incident");
  const until = Date.parse((await api(`incidents/${incident}`)).snoozed_until);
  assert.ok(until - Date.now() > 47 * 3_600_000, "the first snooze stands");
});

await finish();
