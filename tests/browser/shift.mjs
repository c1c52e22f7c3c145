// Starts a playbook from its form, and checks the countdown, local time, the tab's title and an alert's links.

import assert from "node:assert/strict";

import { MARKUP, api, assertEnterSendsNothing, button, finish, inspect, link, logIn, newPage, see, step } from "./support.mjs";

const CLUSTER = "/ui/clusters/lab";
// This zone has no daylight saving time.
const OFFSET_MS = 5.5 * 3_600_000;
const operator = await logIn(await newPage({ timezoneId: "Asia/Kolkata" }), "operator", CLUSTER);
const viewer = await logIn(await newPage({ timezoneId: "UTC" }), "viewer", CLUSTER);
const awaitTitle = (page, start) => page.waitForFunction((text) => document.title.startsWith(text), start);

async function preview(page) {
  await Promise.all([page.waitForEvent("load"), button(page, "Preview").click()]);
}

await step("a viewer can preview, but not start", async () => {
  await viewer.goto(`${CLUSTER}/run?playbook=etcd-compact&param.keep=many`);
  await preview(viewer);
  await see(viewer.getByRole("alert"), "must be of type int");
  await viewer.getByLabel("keep").fill("5");
  await preview(viewer);
  await see(viewer, "You need the operator role to start a playbook.");
  assert.equal(await button(viewer, "Start").count(), 0);
});

await step("an edited parameter needs a new preview", async () => {
  await api("clusters/lab/pause", { reason: "upgrade" });
  await link(operator, "Run a playbook").click();
  await link(operator, "failing-script").waitFor();
  await inspect(operator, "run-form-list");
  await link(operator, "failing-script").click();
  await operator.getByLabel("fixed").fill("/first");
  await preview(operator);
  await see(operator, "failing-script starts only with an override.");
  await operator.getByLabel("fixed").fill(MARKUP);
  await see(operator, "The parameters have changed.");
  assert.ok(await button(operator, "Start").isDisabled());
  await preview(operator);
  assert.equal(await operator.locator("main img").count(), 0);
});

await step("a guard refuses the run until it is overridden", async () => {
  await operator.getByLabel("Reason").fill("from the form");
  await assertEnterSendsNothing(operator);
  await button(operator, "Start").click();
  const override = operator.getByLabel("Run although repairs are paused");
  assert.ok(await override.evaluate((box) => box.matches(":focus:invalid")));
  assert.deepEqual((await api("runs")).items, []);
  await override.check();
  await inspect(operator, "run-form-preview");
  await button(operator, "Start").click();
  await operator.waitForURL("**/ui/runs/run_*");
  await see(operator, "oncall-operator (manual run, overriding paused): from the form");
  assert.equal((await api(`runs/${operator.url().split("/").at(-1)}`)).params.fixed, MARKUP);
});

await step("the request counts down, and every tab's title counts it", async () => {
  const timer = operator.locator("#approval").getByRole("timer");
  const first = await timer.innerText();
  assert.match(first, /^Expires in (\d+[dhms])+$/);
  await timer.filter({ hasNotText: new RegExp(`^${first}$`) }).waitFor();
  await awaitTitle(operator, "(1) Approval needed in lab");
  await awaitTitle(viewer, "(1) Run etcd-compact in lab");
});

await step("local time stands beside UTC, also after an update", async () => {
  await viewer.goto(operator.url());
  assert.equal(await viewer.locator(".local-time").count(), 0);
  await inspect(operator, "approval-local-time");
  await operator.locator("#approve").getByLabel("Reason").fill("only a test");
  await button(operator, "Deny").click();
  await see(operator.locator("#details"), "Finished");
  const times = await operator.locator("#details dd:has(time)").all();
  assert.equal(times.length, 2);
  for (const entry of times) {
    const local = new Date(Date.parse(await entry.locator("time").getAttribute("datetime")) + OFFSET_MS);
    assert.match(await entry.innerText(), new RegExp(`^[^(]+ UTC\\s\\([\\d -]*${local.toISOString().slice(11, 19)} local\\)$`));
  }
  await awaitTitle(operator, "failing-script in lab");
});

await step("an alert shows its text, and only web links", async () => {
  const annotations = { summary: MARKUP, description: "The mail queue holds 42 messages.", runbook_url: "https://wiki.test/queue" };
  const alert = (queue, generatorURL) => ({
    status: "firing",
    startsAt: new Date().toISOString(),
    labels: { alertname: "QueueFull", cluster: "lab", queue },
    annotations,
    generatorURL,
  });
  const alerts = [alert("mail", "https://prometheus.test/graph"), alert("jobs", "javascript:void(0)")];
  await api("webhook", { version: "4", externalURL: "https://alertmanager.test", alerts });
  await operator.goto("/ui/alerts");
  const row = operator.getByRole("row", { name: "queue=mail" });
  await see(row, MARKUP);
  await see(row, annotations.description);
  assert.equal(await link(row, "Runbook").getAttribute("href"), annotations.runbook_url);
  assert.equal(await link(row, "Graph").getAttribute("href"), "https://prometheus.test/graph");
  assert.equal(
    decodeURIComponent(await link(row, "Silence").getAttribute("href")),
    'https://alertmanager.test/#/silences/new?filter={alertname="QueueFull", cluster="lab", queue="mail"}',
  );
  assert.equal(await operator.getByRole("link", { name: "Graph" }).count(), 1);
  assert.equal(await operator.locator("main img").count(), 0);
  await inspect(operator, "alert-links");
});

await finish();
