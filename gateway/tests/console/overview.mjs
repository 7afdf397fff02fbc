// Follows a spike to its cause, in Chromium. gateway/tests/it/overview.rs starts the node and causes the spike.

import assert from "node:assert/strict";

import { browser, check, open, outside, page } from "./browser.mjs";

const { ADMIN_URL, ADMIN_TOKEN, LEAD_TOKEN, TZ } = process.env;

const text = (selector = "main") => page.locator(selector).innerText();
const link = (name, within = page) => within.getByRole("link", { name, exact: true }).first();
const bar = (chart, series) => link(series, page.getByRole("group", { name: chart, exact: true }));

async function click(target) {
  await Promise.all([page.waitForEvent("load"), target.click()]);
}

// A refresh between pressing and releasing the mouse would lose a click.
await page.addInitScript(() => Object.defineProperty(document, "hidden", { value: true }));

// Even the first page is in the browser's time zone.
await page.setExtraHTTPHeaders({ authorization: `Bearer ${ADMIN_TOKEN}` });
await page.goto(`${ADMIN_URL}/?range=hour`, { waitUntil: "commit" });
await page.locator("#range", { hasText: TZ }).waitFor();
await page.waitForLoadState();
assert.match(await text(), /60 of 63 requests were refused.*rate limit \(40\), guardrail blocked \(19\).*Limits to watch.*3 of 3/s);
await check("spike-overview");

// The first click lists the requests of a bar, and the second one opens a request.
await click(bar("Refusals by cause", "Rate limit"));
assert.match(await text("tbody"), /demo: Requests per day/);
assert.doesNotMatch(await text("tbody"), /guardrail|succeeded/);
assert.match(await page.locator("tbody time").first().getAttribute("datetime"), /\+09:30$/);
await check("spike-refusals");
const period = await text("#range");
await click(page.getByRole("button", { name: "Find" }));
assert.equal(await text("#range"), period, "the form keeps the period of the bar");
await click(page.locator("tbody a").first());
assert.match(await text(), /Refused by.*Requests per day/s);

// The list shows who served after a failover, and why.
await open("/");
await click(bar("Requests", "served"));
assert.match(await text("tbody"), /openai\/gpt-4o-mini\s+failover after anthropic: out of credit/);
await check("spike-failover");
await click(page.locator("tr", { hasText: "failover" }).getByRole("link").first());
assert.match(await text(), /anthropic\/claude.*out of credit/s);
await check("spike-request");

// Bars of other pages keep the group and the filters.
await open("/usage");
await click(link("24 hours"));
assert.match(await text(), /search\s+Rate limit\s+40/);
await check("spike-usage");
await click(bar("Cost by team", "search"));
assert.equal(await page.getByLabel("Team", { exact: true }).inputValue(), "search");
await open("/config/virtual-keys/one?name=other");
await check("spike-key");
await click(bar("Refusals by cause", "Guardrail blocked"));
assert.equal(await page.getByLabel("Key", { exact: true }).inputValue(), "other");
assert.match(await text("tbody"), /orders/);
await open("/limits/watchlist");
await check("spike-watchlist");
await open("/audit?range=hour");
assert.match(await text("tbody"), /create role lead/);
await check("spike-audit");

// A lead sees only the refusals of the team.
await page.setExtraHTTPHeaders({ authorization: `Bearer ${LEAD_TOKEN}` });
await open("/?range=hour");
assert.match(await text(), /19 of 19 requests were refused/);
assert.doesNotMatch(await text(), /demo|rate limit|anthropic/i);
await check("spike-lead-overview");
await click(link("Show the refused requests"));
assert.doesNotMatch(await text("tbody"), /demo|unauthenticated/);

assert.deepEqual(outside, []);
await browser.close();
