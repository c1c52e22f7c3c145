// Checks the lists of incidents and runs, and a cluster's health chart and last backup.

import assert from "node:assert/strict";

import { MARKUP, api, button, finish, inspect, lab, link, logIn, newPage, see, step } from "./support.mjs";

const page = await logIn(await newPage(), "viewer");
const rows = page.locator("tbody tr");
const query = () => Object.fromEntries(new URL(page.url()).searchParams);

await step("a cluster shows its last backup, which links to the filtered runs", async () => {
  await page.goto("/ui/clusters/lab");
  await see(page.locator("#last-backup"), "None recorded");
  await api("runs", { playbook: "etcd-backup", cluster: "lab", reason: "before an upgrade" });
  await see(page.locator("#last-backup"), /ago, .*B/);
  await link(page.locator("#last-backup"), "etcd-backup").click();
  await page.waitForURL("/ui/runs?cluster=lab&playbook=etcd-backup");
  await see(rows, "Succeeded");
  assert.equal(await page.getByLabel("Playbook").inputValue(), "etcd-backup");
  await inspect(page, "runs");
});

await step("a filter goes into the address", async () => {
  await page.getByLabel("State").selectOption({ label: "Rolled back" });
  await button(page, "Filter").click();
  await see(page, "No runs match");
  assert.deepEqual(query(), { q: "cluster=lab", playbook: "etcd-backup", state: "undone", since: "" });
});

await step("a filter's value stays text", async () => {
  await page.goto(`/ui/incidents?response=${encodeURIComponent(MARKUP)}`);
  assert.equal(await page.getByLabel("Response").inputValue(), MARKUP);
  assert.equal(await page.locator("main img").count(), 0);
  await inspect(page, "incidents-empty");
});

await step("the health chart marks a failure without an alert", async () => {
  await page.goto("/ui/clusters/lab");
  const chart = page.locator("#health");
  await lab("kill m3");
  await chart.locator("rect.warn").first().waitFor();
  await link(chart, "24 hours").click();
  await see(chart, "24h ago");
  await chart.locator("summary").click();
  await see(chart.getByRole("row", { name: "Degraded" }), "so far");
  await inspect(page, "cluster-health");
});

await step("incidents appear live, and paging keeps the filters", async () => {
  await page.goto("/ui/incidents?response=queue-full");
  const labels = (index) => ({ alertname: "QueueFull", cluster: "lab", queue: `q${index}` });
  await api("/api/v2/alerts", Array.from({ length: 51 }, (_, index) => ({ labels: labels(index) })));
  await link(page, "Next page").waitFor();
  assert.equal(await rows.count(), 50);
  await inspect(page, "incidents");
  await link(page, "Next page").click();
  await link(page, "First page").waitFor();
  await rows.first().waitFor();
  assert.equal(await rows.count(), 1);
  assert.equal(query().response, "queue-full");
  await link(page, "First page").click();
  await page.waitForURL("/ui/incidents?response=queue-full");
});

await finish();
