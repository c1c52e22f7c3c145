// Checks the read-only pages: content, escaping, accessibility, live updates and use without JavaScript.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";

import { MARKUP, api, button, finish, inspect, lab, link, logIn, newPage, see, serverFile, step, url } from "./support.mjs";

const page = await logIn(await newPage(), "approver");
const fire = (...alerts) => api("/api/v2/alerts", alerts.map((labels) => ({ labels })));
const firstColumn = () => page.locator("td:first-child").allInnerTexts();

await step("the root leads to the fleet, and errors are pages with security headers", async () => {
  for (const [path, status, text] of [
    ["/", 200, "3 of 3 members"],
    ["/ui/losses", 200, "No data loss recorded"],
    ["/ui/alerts", 200, "No alerts are firing"],
    ["/ui?state=fine", 400, "is not a valid value"],
    [`/ui?q=${"x".repeat(2000)}`, 400, "Shorten the search"],
    ["/ui/nothing", 404, "no such page"],
    ["/ui/runs/run_1", 404, "no run run_1"],
    [`/ui/clusters/${encodeURIComponent(MARKUP)}`, 404, MARKUP],
  ]) {
    const response = await page.goto(path);
    assert.equal(response.status(), status, path);
    assert.match(response.headers()["content-security-policy"], /default-src 'none'.*frame-ancestors 'none'/);
    assert.equal(response.headers()["cache-control"], "no-store");
    await see(page, text);
  }
  await inspect(page, "error");
});

await step("alerts say why they led to nothing, and their labels stay text", async () => {
  await page.goto("/ui/alerts");
  await fire({ alertname: "DiskFull", cluster: "lab", note: MARKUP }, { alertname: "etcdNoLeader", cluster: "other" });
  await see(page.getByRole("row", { name: "DiskFull" }), "matches no response");
  await see(page.getByRole("row", { name: "etcdNoLeader" }), "matches no cluster");
  await see(page, `note=${MARKUP}`);
  assert.equal(await page.locator("main img").count(), 0);
  await inspect(page, "alerts");
  await link(page, "Runbook").click();
  assert.equal(await page.locator("h2:target").innerText(), "etcdNoLeader");
  await inspect(page, "runbooks");
});

await step("doctor runs its checks on request", async () => {
  await page.goto("/ui/doctor");
  await inspect(page, "doctor");
  await link(page, "lab").click();
  await page.waitForURL("/ui/doctor?cluster=lab");
  await button(page, "Run checks now").click();
  await see(page, "Checks finished.");
  await see(page.getByRole("table"), "Passed");
  await inspect(page, "doctor-cluster");
});

await step("an update keeps focus, typed text and open sections", async () => {
  await page.goto("/ui/clusters/lab");
  await page.locator("#probes-m1 summary").click();
  await button(page, "Pause repairs").click();
  await page.getByRole("dialog").getByLabel("Reason").fill("half typed");
  await lab("kill m3");
  await see(page, "has quorum but is degraded");
  assert.equal(await page.locator(":focus").inputValue(), "half typed");
  await page.keyboard.press("Escape");
  assert.ok(await page.locator("#probes-m1 dl").isVisible());
});

await step("an incident shows its grace period", async () => {
  await fire({ alertname: "etcdMembersDown", cluster: "lab" });
  await link(page, "etcd-member-down").click();
  await see(page, /The failure has held for .* over \d+ probe/);
  await inspect(page, "incident-grace");
});

await step("ten tabs all load and update", async () => {
  const tabs = [];
  while (tabs.length < 10) {
    tabs.push(await page.context().newPage());
    await tabs.at(-1).goto("/ui/clusters/lab");
  }
  await api("clusters/lab/pause", { reason: MARKUP });
  for (const tab of tabs) await see(tab, `Repairs paused by oncall-approver: ${MARKUP}`);
  for (const tab of tabs) await tab.close();
});

await step("a page reports a lost connection, and its session survives a restart", async () => {
  await page.goto("/ui/clusters/lab");
  await lab("kill quorate");
  await see(page, "Connection lost.");
  await lab("start quorate");
  await page.getByText("Connection lost.").waitFor({ state: "detached" });
  await see(page, "has quorum but is degraded");
});

await step("the event stream reports a change", async () => {
  await page.evaluate("window.events = 0; new EventSource('/ui/events?cluster=lab').onmessage = () => events++; 0");
  await page.waitForFunction(() => globalThis.events > 0);
  const before = await page.evaluate("events");
  await fire({ alertname: "Another", cluster: "lab" });
  await page.waitForFunction((count) => globalThis.events > count, before);
});

await step("a cluster without etcd has no members or quorum", async () => {
  const kubeconfig = serverFile("kubeconfig");
  // quorate's own port stands in for an API server that gives no usable answer.
  const config = {
    clusters: [{ name: "own", cluster: { server: url } }],
    users: [{ name: "own", user: {} }],
    contexts: [{ name: "own", context: { cluster: "own", user: "own" } }],
    "current-context": "own",
  };
  writeFileSync(kubeconfig, JSON.stringify(config), { mode: 0o600 });
  const names = Array.from({ length: 51 }, (_, index) => `edge-${index + 10}`);
  const clusters = names.map((name) => ({ name, match: `{cluster="${name}"}`, kubernetes: { kubeconfig } }));
  await lab(`add-clusters ${JSON.stringify(clusters)}`);
  await api("/-/reload", {});
  await page.goto("/ui/clusters/edge-10");
  await page.getByRole("heading", { name: "Kubernetes" }).waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /etcd|quorum|member/i);
  await inspect(page, "cluster-kubernetes");
});

await step("the fleet is sorted worst first, paged and searchable", async () => {
  await page.goto("/ui?after=50");
  await link(page, "51 Critical").waitFor();
  assert.deepEqual(await firstColumn(), ["edge-60", "lab"]);
  // Among critical clusters, the one with an open incident comes first.
  await lab("kill m2");
  await page.goto("/ui");
  await see(page, "Quorum lost");
  assert.equal((await firstColumn())[0], "lab");
  await link(page, "Next page").click();
  await see(page, "51–52 of 52");
  for (const [query, expected] of [["q=team=storage", ["lab"]], ["q=EDGE-42", ["edge-42"]], ["state=healthy", []]]) {
    await page.goto(`/ui?${query}`);
    assert.deepEqual(await firstColumn(), expected);
  }
  await inspect(page, "fleet-empty");
});

await step("pages can be read without JavaScript", async () => {
  const plain = await newPage({ javaScriptEnabled: false, storageState: { cookies: await page.context().cookies() } });
  await plain.goto("/ui");
  await plain.getByLabel("Search").fill("lab");
  await plain.keyboard.press("Enter");
  await see(plain, "1–1 of 1");
  await link(plain, "lab").click();
  await see(plain, "has lost quorum");
});

await finish();
