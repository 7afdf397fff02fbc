// Uses the console as a person does, in Chromium. gateway/tests/it/isolated/cluster_tier/system_tier/console.rs starts the nodes
// and this script, and kills and starts a node when a line on standard output asks for it.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { browser, check, click, create, field, fill, follow, go, menu, open, outside, page, press, reloadUntil, section, status, text } from "./browser.mjs";

const { ADMIN_TOKEN, MOCK_URL, SPENT } = process.env;
const answers = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** Lets the test act on a node. */
async function ask(what) {
  console.log(what);
  assert.equal((await answers.next()).value, "done");
}

// Signing in, also after a wrong token.
await open("/usage?group_by=team&every=1d");
await check("sign-in");
await fill({ "Admin token": "wrong" });
await press("Sign in");
assert.match(await text(), /not valid/);
await open("/usage?group_by=team&every=1d");
await fill({ "Admin token": ADMIN_TOKEN });
await press("Sign in");
assert.ok((await text()).includes(`${SPENT} for`), `${await text()} without ${SPENT}`);
await go("Cluster");
await check("cluster");

// Among 200 sites, the one that rejects its bundle comes first, and leads to the remedy.
await follow("All 200 sites");
await reloadUntil(/194 of 200 connected/);
assert.match(await page.locator("tbody tr").first().innerText(), /^shop-150.*rejected.*<b>best<\/b>/s);
await check("sites");
await fill({ State: "offline", "Name contains": "Shop-1" });
await press("Search");
assert.deepEqual(await page.locator("tbody a").allInnerTexts(), ["shop-159", "shop-119"]);
await follow("Rejected");
await follow("shop-150");
await check("site");
await follow("What to do");
assert.equal(await page.locator(":target").innerText(), "bundle_rejected");

// A new site gets another token.
await create("Site", { Name: "ship", Teams: "all" });
await press("Save");
await follow("Continue");
await press("Rotate");
assert.match(await page.locator("#secret pre").innerText(), /^tyr-site-/);

// A provider is added and tested, and gets a model.
await create("Provider", { Name: "local", Protocol: "OpenAI", "Base URL": MOCK_URL, "API key": "sk-of-the-provider" });
await press("Save");
assert.match(await page.getByRole("alert").innerText(), /private/);
await field("In a private network").check();
await press("Save");
assert.doesNotMatch(await page.content(), /sk-of-the-provider/);
// Only JSON has the field that lets a request direct the mock.
await follow("Edit");
await press("JSON");
await fill({ Definition: JSON.stringify({ ...JSON.parse(await field("Definition").inputValue()), forward_headers: ["x-mock"] }) });
await press("Save");
await press("Test connection");
assert.match(await text(), /passed/);
await create("Model", { Name: "llama", Provider: "local", "Maximum output": "1000", Input: "2", Output: "4" });
await press("Save");
assert.match(await text(), /\$2\.00/);

// A team and a key get budgets. The name of the key is no harmless text.
await create("Team", { Name: "support" });
await press("Add a budget");
await fill({ Dollars: "60" });
await press("Save");
const name = `<b>'"&amp; \\ = ${"x".repeat(80)}`;
await create("Virtual key", { Name: name, Team: "support", Provider: "local" });
await press("Add a budget");
await fill({ Dollars: "1", Per: "year" }, section("Budgets"));
await check("editor");
await press("YAML");
await press("Copy as YAML");
// Without HTTPS there is no clipboard, so the button selects the text.
assert.match(await page.evaluate(() => getSelection().toString()), /^virtual_keys:.*team: support/s);
await press("JSON");
assert.equal(JSON.parse(await field("Definition").inputValue()).name, name);
await press("Save");
const first = await page.locator("#secret pre").innerText();
assert.match(execSync(await page.locator("#example pre").innerText(), { stdio: "pipe" }).toString(), /"choices"/);

// Its budget runs out. The overview says so, and leads to the remedy.
assert.equal(await status(first, { "x-mock": "input=1000000" }), 200);
assert.equal(await status(first), 429);
await go("Overview");
await check("overview");
await follow("Open the budget");
await fill({ "New amount": "5" });
await press("Raise");
assert.match(await text(), /\$2\.00 of \$5\.00.*An override applies until 2/s);
await check("limit");
assert.equal(await status(first), 200);

// The top spender, and its export.
await go("Usage");
await reloadUntil(/\$2\.00 for/);
assert.match(await page.locator("tbody tr").first().innerText(), /^support.*\$2\.00/);
await page.locator("[data-tooltip*=support]").last().hover();
assert.match(await page.locator(".tooltip").innerText(), /\$2\.00/);
await check("usage");
const [download] = await Promise.all([page.waitForEvent("download"), follow("Download as CSV")]);
assert.match(readFileSync(await download.path(), "utf8"), /,support,/);
await follow("Last month");
assert.match(await text(), /From \d+-\d+-01 until \d+-\d+-01/);

// Why a request has failed, and why another one was refused.
await status(first, { "x-request-id": "ticket-7", "x-mock": "status=400 code=context_length_exceeded" });
await go("Requests");
await fill({ "Request id": "ticket-7" });
await press("Find");
await reloadUntil(/context_length_exceeded.*Node\s+n1.*Timeline.*local\/llama/s);
await check("request");
await go("Requests");
await fill({ Outcome: "Refused", Team: "support" });
await press("Find");
await reloadUntil(/Newest first/);
await check("requests");
await click(page.locator("tbody a").first());
assert.match(await text(), /Refused by.*Budget per year/s);

// A prompt is tried as that key.
await follow(name);
await check("key");
await follow("Try it");
await fill({ Model: "llama", Message: "Hello" });
await press("Send");
await page.locator("#request", { hasText: /succeeded.*Cost\$0\.0.*local\/llama/s }).waitFor();
assert.match(await page.locator("#response pre").innerText(), /\w/);
assert.match(await page.locator("#explanation").innerText(), /Budget per year/);
await check("playground");

// The key is edited, rotated and revoked.
await follow(name);
await follow("Edit");
await press("Add a rate limit");
await fill({ Requests: "600" });
await press("Save");
assert.match(await text(), /Requests per minute/);
assert.equal(await status(first), 200);
await fill({ "The old value": "not at all" });
await press("Rotate");
const second = await page.locator("#secret pre").innerText();
await page.reload();
assert.deepEqual([await status(first), await status(second)], [401, 200], "a reload does not rotate again");
await open("/config/virtual-keys?search=XXX");
await follow(name);
await press("Revoke");
assert.match(await text(), /State\s+revoked/);
assert.equal(await status(second), 401);

// A key gets a guardrail from its access profile.
await create("Guardrail", { Name: "greetings", Type: "Built in", Detects: "secret, email" });
await press("Add a pattern");
await fill({ Label: "greeting", "Regular expression": "\\bhi\\b" });
await check("guardrail");
await press("Save");
await create("Access profile", { Name: "staff" });
await press("Add a provider");
await fill({ Provider: "local" });
await press("Save");
await create("Virtual key", { Name: "ann", "Access profile": "staff" });
await press("Save");
const profiled = await page.locator("#secret pre").innerText();
assert.equal(await status(profiled), 200);
await go("Access profiles");
await follow("staff");
await follow("Edit");
await fill({ Guardrails: "greetings" });
await press("Save");
assert.equal(await status(profiled), 400);

// A node dies and returns, while the focus is in the live part.
await go("Cluster");
const node = (state) => page.locator(`li.node[data-state="${state}"]`, { hasText: "n3" });
await node("up").waitFor();
await page.locator("[data-live] [tabindex]").first().focus();
await ask("kill");
await node("down").waitFor();
assert.match(await page.locator("#age").innerText(), /Updated \d+ s ago/);
await go("Overview");
await follow("What to do", page.locator("li", { hasText: "Node down (n3)" }));
assert.equal(await page.locator(":target").innerText(), "node_down");
await go("Cluster");
await ask("start");
await node("up").waitFor({ timeout: 60_000 });
await press("Test every connection");
assert.match(await text(), /Diagnosis.*passed/s);

for (const link of ["Limits", "Providers", "Audit log"]) {
  await go(link);
  await check(link.toLowerCase().replace(" ", "-"));
}
assert.match(await text(), /revoke/);
await go("Explain");
await fill({ "Virtual key": "demo", Model: "gpt-4o-mini" });
await press("Explain");
assert.match(await text(), /would go to/);
await check("explain");

// A lead gets a role, and manages only that team.
await create("Role", { Name: "lead", Teams: "support" });
await field("Resource").first().selectOption("*");
await field("Operations").first().fill("*");
await press("Save");
await create("Admin token", { Name: "ann", Role: "lead" });
await press("Save");
const token = await page.locator("#secret pre").innerText();
await press("Sign out");
await open("/");
await fill({ "Admin token": token });
await press("Sign in");
for (const link of await menu.getByRole("link").allInnerTexts()) {
  await go(link);
  assert.equal(await page.getByRole("heading", { level: 1 }).innerText(), link);
  assert.doesNotMatch(await page.content(), /demo|role="alert"/, link);
}
await create("Virtual key", { Name: "of the lead" });
await press("Add a provider");
await fill({ Provider: "local" });
await press("Save");
assert.equal(await status(await page.locator("#secret pre").innerText()), 200);

// By keyboard alone.
await open("/");
await page.keyboard.press("Tab");
assert.equal(await page.evaluate(() => document.activeElement.textContent), "Skip to content");

assert.deepEqual(outside, [], "no error, and nothing from elsewhere");
await browser.close();
process.exit(0);
