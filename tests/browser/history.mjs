// Checks the history page before and after a real rebuild: its figures, charts, filters and warnings.

import assert from "node:assert/strict";

import { api, button, finish, inspect, lab, link, logIn, newPage, see, step } from "./support.mjs";

const page = await logIn(await newPage({ timezoneId: "Asia/Kolkata" }), "viewer");

await step("an empty period has no charts", async () => {
  await link(page, "History").click();
  await see(page, "No incident opened in this period.");
  assert.equal(await page.locator("main svg").count(), 0);
  await inspect(page, "history-empty");
});

await step("a rebuild appears in the figures and the charts", async () => {
  await lab("rebuild");
  await page.reload();
  await see(page.locator("#headline"), "100% (1 of 1)");
  const { incidents } = await api("report");
  await see(page.locator(".legend"), `Repaired: ${incidents.repaired}`);
  const chart = page.getByRole("img", { name: "Median per day" });
  const [frame, column] = await Promise.all([chart.boundingBox(), chart.locator("rect").boundingBox()]);
  assert.ok(column.height > frame.height * 0.9 && column.width < frame.width / 10, JSON.stringify(column));
  const ends = page.locator("#time-to-repair .ends");
  await see(ends, " local)");
  assert.equal(await ends.locator("> *").count(), 2, "a local time is not a tick of its own");
  await page.getByText("Show as a table").press("Enter");
  await see(page.locator("#incidents-over-time table"), "Repaired: 1");
  await inspect(page, "history");
});

await step("the filters work without JavaScript", async () => {
  const plain = await newPage({ javaScriptEnabled: false, storageState: { cookies: await page.context().cookies() } });
  await plain.goto("/ui/history");
  await plain.getByLabel("Period", { exact: true }).selectOption("24h");
  await plain.getByLabel("Cluster", { exact: true }).fill("lab");
  await button(plain, "Show").click();
  await see(plain, "History of lab");
  await see(plain, "Incidents per hour");
});

await step("a period beyond retention has a warning, and an unreadable one an error", async () => {
  await page.goto("/ui/history?since=365d");
  await see(page, "Retention cuts this period short");
  await inspect(page, "history-retention");
  assert.equal((await page.goto("/ui/history?since=soon")).status(), 400);
  await see(page, "is neither a duration");
});

await finish();
