// Does what the person on call does during an outage and afterwards, in Chromium. gateway/tests/it/on_call.rs causes the outage.

import assert from "node:assert/strict";

import { browser, check, field, fill, follow, open, outside, page, press, reloadUntil, status, text } from "./browser.mjs";

const { ADMIN_URL, ADMIN_TOKEN, DATA_URL, KEY, TZ } = process.env;
const row = (hasText) => page.locator("tr", { hasText }).first();
const asUser = (user) => status(KEY, { "x-user": user }, "gpt-4o-mini");

async function outage() {
  await reloadUntil(/Provider anthropic fails.*Latest error: status 529 overloaded_error\. Since \d{4}-/);
  await open("/?range=hour");
  assert.match(await row("claude-haiku-4-5").innerText(), /100 %/, "the failures count at the provider that has failed");
  assert.match(await row("gpt-4o-mini").innerText(), /\s0 %/);
  await check("outage-overview");

  await follow("100 %");
  assert.match(await text(), /failover after anthropic/);
  await fill({ Cause: "server_error", Order: "slowest" });
  await press("Find");
  assert.match(await text(), /Slowest first\n.*failover after anthropic/s);
  await page.locator("tbody a").first().click();
  await page.getByRole("region", { name: "Timeline" }).waitFor();
  assert.match(await text(), /anthropic\/claude.*529 overloaded_error.*Backoff before a retry.*openai\/gpt-4o-mini/s);
  await check("outage-request");
}

async function refusals() {
  assert.deepEqual([await asUser("ann"), await asUser("ann")], [200, 200]);
  const body = JSON.stringify({ model: "gpt-4o-mini", messages: [{ role: "user", content: "hi" }] });
  const headers = { authorization: `Bearer ${KEY}`, "content-type": "application/json", "x-user": "ann" };
  const send = () => fetch(`${DATA_URL}/v1/chat/completions`, { method: "POST", body, headers });
  const ids = (await Promise.all(Array.from({ length: 80 }, send))).map((response) => response.headers.get("x-request-id"));
  await open("/requests?outcome=refused");
  await reloadUntil(/ann/);
  const kept = await (await page.request.get(`${ADMIN_URL}/api/requests?outcome=refused&limit=100`)).text();
  await open(`/requests?id=${ids.findLast((id) => !kept.includes(id))}`);
  assert.match(await text(), /only a sample of the refusals is kept/);
  await follow("Show the refusals of that second");
  await reloadUntil(/User ann/);
  await follow("Requests per day");
  assert.match(await text(), /ann: Requests per day.*2 of 2/s);
  await open("/limits?search=ann");
  assert.match(await row("ann").innerText(), /2 of 2/);
}

async function raise() {
  await open("/limits?search=other");
  await follow("Raise until…");
  const until = `Until \\(${TZ}`;
  for (const [amount, end, problem] of [
    ["0", "2099-01-01T09:00", /no raise, because the limit is 900/],
    ["1e3", "2099-01-01T09:00", /digits only/],
    ["1000", "2001-01-01T09:00", /in the future/],
  ]) {
    await fill({ "New amount": amount, [until]: end });
    await press("Raise");
    assert.match(await page.getByRole("alert").innerText(), problem);
    assert.deepEqual([await field("New amount").inputValue(), await field(until).inputValue()], [amount, end]);
  }
  await check("refused-raise");
  await fill({ [until]: "2099-01-01T09:00" });
  await press("Raise");
  assert.match(await text(), /of 1,000\s+Configured: 900.*applies until 2099-01-01 09:00/s);
  const id = encodeURIComponent(new URL(page.url()).searchParams.get("id"));
  assert.match(await (await page.request.get(`${ADMIN_URL}/api/limit-overrides/${id}`)).text(), /2099-01-01T00:00/);
}

async function phone() {
  await page.setViewportSize({ width: 390, height: 800 });
  await open("/limits");
  for (const part of await page.locator(".gauge, a:text('Raise until…')").all()) {
    const { x, width } = await part.boundingBox();
    assert.ok(x + width <= 390, `${await part.innerText()} is off the screen`);
  }
  await page.setViewportSize({ width: 1200, height: 800 });
}

async function focus() {
  await open("/?range=hour");
  const link = row("ann").getByRole("link", { name: "Raise until…" });
  await link.focus();
  // Equally full limits are listed by name, so this one comes first.
  assert.deepEqual([await asUser("aaron"), await asUser("aaron")], [200, 200]);
  await row("aaron").waitFor();
  assert.ok(await link.evaluate((it) => it === document.activeElement));
}

async function mistakes() {
  for (const path of ["/usage", "/requests", "/audit"]) {
    await open(`${path}?timezone=Berlin&from=2026-01-02T03:04`);
    assert.match(await page.getByRole("alert").innerText(), /zone/);
    assert.deepEqual([await field("Time zone").inputValue(), await field("From").inputValue()], ["Berlin", "2026-01-02T03:04"]);
  }
  await open("/usage?team=serach");
  assert.match(await text(), /No team is named 'serach'/);
  assert.doesNotMatch(await text(), /\$0\.00/);
}

async function afterwards() {
  await page.getByText("Recently resolved").click();
  assert.match(await text(), /Resolved within a day.*529 overloaded_error/s);
  await check("resolved");
  for (const step of [refusals, raise, phone, focus, mistakes]) await step();
}

await page.context().setExtraHTTPHeaders({ authorization: `Bearer ${ADMIN_TOKEN}` });
await page.context().addCookies([{ name: "tyr_timezone", value: TZ, url: ADMIN_URL }]);
await open("/?range=hour");
await { outage, afterwards }[process.argv[2]]();
assert.deepEqual(outside, []);
await browser.close();
