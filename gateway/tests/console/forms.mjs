// Fills in the console's forms in Chromium. gateway/tests/it/guided_forms.rs starts the node.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout } from "node:timers/promises";

import { browser, check, create, field, fill, follow, go, open, outside, page, press, reloadUntil, status, text } from "./browser.mjs";

const { ADMIN_URL, ADMIN_TOKEN, MOCK_URL } = process.env;
const box = (name) => page.getByRole("checkbox", { name, exact: true });
const firstColumn = () => page.locator("tbody td:first-child").allInnerTexts();
const secret = () => page.locator("#secret pre").innerText();
const errorAt = async (label) => page.locator(`[id="${await field(label).getAttribute("aria-describedby")}"]`).innerText();

async function api(path, body) {
  const headers = { authorization: `Bearer ${ADMIN_TOKEN}` };
  const response = await fetch(`${ADMIN_URL}/api/${path}`, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
  assert.ok(response.ok, path);
  return response.json();
}

async function signIn(token) {
  await open("/");
  await fill({ "Admin token": token });
  await press("Sign in");
}

async function explain(key, model) {
  await go("Explain");
  await fill({ "Virtual key": key, Model: model });
  await press("Explain");
  return text();
}

await signIn(ADMIN_TOKEN);

// A profile and an address are all that a model server needs.
await create("Provider", { Vendor: "vllm", "Base URL": MOCK_URL });
await press("Save and test");
assert.match(await text(), /passed/);
await box("claude-haiku-4-5").check();
await press("Serve the ticked models");
assert.match(await text(), /serves 1 model/);

// A vendor's models have their prices, and clearing the ticks serves none.
await create("Provider", { Vendor: "openai", "Base URL": MOCK_URL, "API key": "sk-of-the-vendor" });
await press("Save and test");
assert.match(await errorAt("Base URL"), /In a private network/);
await check("provider-form");
await field("In a private network").check();
await press("Save and test");
assert.doesNotMatch(await page.content(), /sk-of-the-vendor/);
await box("gpt-4o").check();
await press("Serve the ticked models");
await press("Test connection");
await box("gpt-4o").uncheck();
await press("Serve the ticked models");
assert.match(await text(), /serves no model/);
await check("provider");

// Any other model needs a price. Save warns of that, and the list asks for it.
await create("Provider", { Name: "rack", "Base URL": MOCK_URL, Models: "llama", "API key": "sk-of-the-rack" });
await field("In a private network").check();
await press("Save");
assert.match(await text(), /Warning. Models: The price list has no models/);
await check("warning");
await press("Test connection");
await press("Serve the ticked models");
assert.match(await page.locator("tr .error").innerText(), /Enter both prices/);
await check("provider-models");
await fill({ "Price of input for llama": "$2", "Price of output for llama": "4" });
await press("Serve the ticked models");
assert.match(await text(), /serves 1 model/);

// A team's new key starts with the team, and with a provider that the team allows.
await api("teams", { name: "garage", providers: [{ name: "rack" }] });
await open("/config/teams/one?name=garage");
await follow("Keys");
await follow("New virtual key");
assert.deepEqual([await field("Team").inputValue(), await field("Provider").inputValue()], ["garage", "rack"]);

// A key is put together from lists. Its errors stand at their fields, and the ticks survive them.
await api("customers", { name: "Acme" });
await api("access-profiles", { name: "staff" });
for (const name of ["mail, cards", "secrets"]) await api("guardrails", { name, type: "builtin", detect: ["email"] });
await create("Virtual key", { Expires: "2091-01-01T00:00" });
await field("Customer").selectOption("Acme");
await field("Access profile").selectOption("staff");
await press("Add a provider");
await fill({ Provider: "vllm" });
await box("claude-haiku-4-5").waitFor();
await fill({ Provider: "rack" });
await box("llama").check();
assert.equal(await box("claude-haiku-4-5").count(), 0);
await box("mail, cards").check();
await press("Add a budget");
await fill({ Dollars: "1,5" });
await press("Save");
assert.equal(await errorAt("Name"), "This field is required.");
await fill({ Name: "shop" });
await press("Save");
assert.match(await errorAt("Dollars"), /^Enter an amount of dollars/);
assert.ok(await box("mail, cards").isChecked());
await check("key-form");
await fill({ Dollars: "$1,000" });
await press("Save");
assert.equal(await status(await secret()), 200);
const shop = await api("virtual-keys/shop");
assert.deepEqual([shop.providers[0].models, shop.guardrails, shop.budgets[0].limit_usd], [["llama"], ["mail, cards"], "1000"]);

// No tick means no model, in a new row too.
await create("Virtual key", { Name: "idle", Expires: "2090-01-01T00:00" });
await press("Add a provider");
await fill({ Provider: "rack" });
await box("llama").check();
await box("llama").uncheck();
await press("Save");
assert.deepEqual((await api("virtual-keys/idle")).providers[0].models, []);

// The choices of an alias keep the order of the ticks.
await create("Model", { Name: "best" });
await box("vllm/claude-haiku-4-5").check();
await box("rack/llama").check();
await press("Save");
assert.deepEqual((await api("models/best")).choices, ["vllm/claude-haiku-4-5", "rack/llama"]);

// Keys in each order.
const batch = await api("virtual-keys", { name: "batch", providers: [{ name: "vllm" }] });
assert.equal(await status(batch.value, {}, "claude-haiku-4-5"), 200);
await go("Virtual keys");
await reloadUntil(/batch.*\d:\d\d.*idle/s);
for (const [order, names] of [
  ["earliest expiry", ["idle", "shop", "batch"]],
  ["most recent use", ["batch", "shop", "idle"]],
  ["highest spend", ["shop", "batch", "idle"]],
]) {
  await fill({ "Sort by": order });
  await press("Search");
  assert.deepEqual(await firstColumn(), names, order);
}
await check("keys");

await go("Audit log");
await fill({ Action: "replace", Kind: "provider", "Name contains": "OPEN" });
await press("Find");
await fill({ Before: "2020-01-01T00:00" });
await press("Find");
assert.match(await text(), /Nothing matches/);
await follow("24 hours");
assert.deepEqual(await page.locator("tbody strong").allInnerTexts(), ["openai", "openai"]);
await check("audit-filters");

// A deletion shows the warnings that it causes elsewhere.
await api("providers", { name: "spare", kind: "openai", base_url: MOCK_URL, allow_private_addresses: true, models: ["house"], keys: [{ name: "main", value: "sk-of-the-spare" }] });
await api("models", { name: "house", provider: "spare", price: { input: 1, output: 1 } });
await open("/config/models/one?name=spare/house");
await press("Delete");
assert.match(await text(), /It is deleted.*Warning.*spare/s);
await check("deletion-warning");

await open("/config/customers/one?name=Acme");
assert.match(await text(), /Last 30 days.*Requests\s+1\s/s);
await check("customer");

// A second provider of a model leaves the first one its keys, and can be a fallback.
await create("Provider", { Name: "backup", "Base URL": MOCK_URL, "API key": "sk-of-the-backup" });
await field("In a private network").check();
await press("Save and test");
await box("claude-haiku-4-5").check();
await fill({ "Price of input for claude-haiku-4-5": "1", "Price of output for claude-haiku-4-5": "5" });
await press("Serve the ticked models");
assert.equal(await status(batch.value, {}, "claude-haiku-4-5"), 200);
await create("Virtual key", { Name: "steady" });
for (const [row, provider] of ["backup", "vllm"].entries()) {
  await press("Add a provider");
  await field("Provider").nth(row).selectOption(provider);
  await box("claude-haiku-4-5").nth(row).check();
}
await field("Weight").first().fill("0");
await press("Save");
const steady = await secret();
assert.equal((await api("virtual-keys/steady")).providers[0].weight, 0);
assert.match(await explain("steady", "claude-haiku-4-5"), /would go to vllm\/claude.*in order.*vllm\/claude.*backup\/claude/s);

// Explain does not call a model the only choice if the key may not use the others.
for (const model of ["claude-haiku-4-5", "best"]) {
  assert.match(await explain("batch", model), /would go to vllm.*the other choices/s);
  assert.doesNotMatch(await text(), /only choice/);
}

// A pause sends requests to the fallback until it is deleted.
await open("/config/providers/one?name=vllm");
await follow("Pause");
await press("Save");
assert.equal(await errorAt("Reason"), "This field is required.");
await fill({ Reason: "garbled output" });
await check("pause-form");
await press("Save");
const pausedHours = (Date.parse((await api("provider-pauses/vllm")).until) - Date.now()) / 3_600_000;
assert.equal(Math.round(pausedHours), 2);
assert.deepEqual([await status(batch.value, {}, "claude-haiku-4-5"), await status(steady, {}, "claude-haiku-4-5")], [503, 200]);
await open("/config/providers/one?name=vllm");
assert.match(await text(), /State\s+paused/);
await follow("Show the pause");
assert.match(await text(), /garbled output/);
await press("Delete");
assert.equal(await status(batch.value, {}, "claude-haiku-4-5"), 200);

// This server has a list of models below /v1, and a web page everywhere else.
let credential;
const server = createServer((request, response) => {
  credential = request.headers.authorization;
  const isApi = request.url.startsWith("/v1/");
  response.setHeader("content-type", isApi ? "application/json" : "text/html");
  response.end(isApi ? JSON.stringify({ data: [{ id: "llama" }] }) : "<!doctype html><title>Welcome</title>");
});
await once(server.listen(0, "127.0.0.1"), "listening");
for (const [name, path, result] of [
  ["portal", "/home", /failed.*no list of models/s],
  ["shelf", "/v1", /passed/],
]) {
  await create("Provider", { Name: name, "Base URL": `http://127.0.0.1:${server.address().port}${path}`, "API key": "sk-the-first" });
  await field("In a private network").check();
  await press("Save and test");
  assert.match(await text(), result);
}

// A credential stays while its field is empty, also under a new label. A pasted one replaces it.
await follow("Edit the provider");
assert.equal(await field("API key").inputValue(), "");
await fill({ Label: "renamed" });
await press("Save and test");
assert.match(await text(), /renamed\s+passed/);
assert.equal(credential, "Bearer sk-the-first");
await follow("Edit the provider");
await field("API key").press("End");
await page.keyboard.insertText("sk-the-second");
await press("Save and test");
assert.equal(credential, "Bearer sk-the-second");
await follow("Edit the provider");
await fill({ "API key": "***sk-the-third" });
await press("Save and test");
assert.match(await errorAt("API key"), /give the new one alone/);
server.close();

// The live refresh keeps the model that is about to be tested.
await api("models", { name: "text-embedding-3-small", provider: "rack", price: { input: 1, output: 0 } });
await page.clock.install();
await open("/config/providers/one?name=rack");
const formerList = await field("Model").elementHandle();
const [chosen] = await formerList.selectOption({ index: 1 });
await page.clock.fastForward(10_000);
await page.waitForFunction((it) => !it.isConnected, formerList);
assert.equal(await field("Model").inputValue(), chosen);

// A second click on Save, while the first is under way, does not lose the value.
await create("Virtual key", { Name: "hasty" });
await press("Add a provider");
await fill({ Provider: "rack" });
await box("llama").check();
let saves = 0;
await page.route("**/config/virtual-keys", async (route) => {
  saves++;
  const response = await route.fetch();
  await setTimeout(500);
  await route.fulfill({ response });
});
// Playwright's own second click would wait for the next page.
await page.getByRole("button", { name: "Save", exact: true }).evaluate((button) => {
  button.click();
  globalThis.setTimeout(() => button.click(), 200);
});
const hasty = await secret();
await page.unrouteAll();
assert.deepEqual([saves, await status(hasty)], [1, 200]);

// After a rotation, both pages say how long the old value works.
await follow("Continue");
await fill({ "The old value": "for an hour" });
await press("Rotate");
const graceNotice = /former value still works until \d{4}-\d\d-\d\d \d\d:\d\d/;
assert.match(await text(), graceNotice);
await follow("Continue");
assert.match(await text(), graceNotice);
await check("rotated-key");
assert.equal(await status(hasty), 200);

// An expired key gets a warning when it is issued or rotated.
await create("Virtual key", { Team: "garage" });
await press("Add a provider");
await fill({ Provider: "rack" });
await box("llama").check();
await fill({ Name: "late", Expires: "2020-01-01T00:00" });
await press("Save");
assert.match(await text(), /The key expired at 2020-01-01/);
await follow("Continue");
await press("Rotate");
assert.match(await text(), /The key expired at 2020-01-01/);
assert.doesNotMatch(await text(), /still works/, "the former value has expired too");

// A concurrent limit needs no period, and the first request of a key suits its model.
await create("Virtual key", { Name: "indexer" });
await press("Add a provider");
await fill({ Provider: "rack" });
await box("text-embedding-3-small").check();
await press("Add a rate limit");
await fill({ Concurrent: "3" });
await press("Save");
assert.match(execSync(await page.locator("#example pre").innerText(), { stdio: "pipe" }).toString(), /"embedding"/);
assert.equal((await api("virtual-keys/indexer")).rate_limits[0].concurrent, 3);

// The audit log finds what an apply has changed.
const fleet = Array.from({ length: 101 }, (_, number) => ({ name: `fleet-${number}`, providers: [{ name: "rack" }] }));
const zebra = { name: "zebra", team: "depot", providers: [{ name: "rack" }], rate_limits: [{ requests: 1, every: "1d" }] };
const keys = [...fleet, zebra].map((body) => ({ kind: "virtual-keys", body }));
await api("applies", { desired: { source: "git", entities: [{ kind: "teams", body: { name: "depot" } }, ...keys] } });
for (const [kind, name, rows] of [
  ["team", "depot", 1],
  ["virtual key", "zebra", 1],
  ["any", "zebra", 1],
  ["customer", "depot", 0],
  ["team", "zebra", 0],
]) {
  await go("Audit log");
  await fill({ Kind: kind, "Name contains": name });
  await press("Find");
  assert.equal(await page.locator("tbody tr", { hasText: "apply" }).count(), rows, `${kind} ${name}`);
}

// Keys after the first 100 are suggested too. The playground explains the request that it has sent.
for (const name of ["Explain", "Playground"]) {
  await go(name);
  await fill({ "Virtual key": "zeb" });
  await page.locator("#keys option", { hasText: "zebra" }).waitFor({ state: "attached" });
}
await fill({ "Virtual key": "zebra", Model: "llama", Message: "Hello" });
await press("Send");
await page.locator("#request", { hasText: "succeeded" }).waitFor();
assert.match(await page.locator("#explanation").innerText(), /Requests per day.*fits/s);
assert.doesNotMatch(await page.locator("#explanation").innerText(), /does not fit/);

// A new role for a team sees its keys.
await create("Role", { Name: "reader" });
await box("garage").check();
await press("Save");
const reader = await api("admin-tokens", { name: "bob", role: "reader" });
await press("Sign out");
await signIn(reader.value);
await go("Virtual keys");
assert.deepEqual(await firstColumn(), ["late"]);
await press("Sign out");
await signIn(ADMIN_TOKEN);

// The lists of a lead have nothing of others.
await api("teams", { name: "lab", providers: [{ name: "rack" }] });
await create("Role", { Name: "lead" });
await field("Resource").first().selectOption("*");
await field("Operations").first().fill("*");
await box("lab").check();
await box("lab").uncheck();
await press("Save");
assert.equal(await errorAt("Teams"), "This must not be empty.", "a role without teams would apply everywhere");
await box("lab").check();
await press("Save");
await press("Sign out");
await signIn((await api("admin-tokens", { name: "ann", role: "lead" })).value);
await go("Virtual keys");
assert.deepEqual(await firstColumn(), []);
await follow("New virtual key");
await press("Add a provider");
await fill({ Provider: "rack" });
await box("llama").check();
assert.doesNotMatch(await page.content(), /Acme|staff|secrets|vllm/);

assert.deepEqual(outside, [], "no error, and nothing from elsewhere");
await browser.close();
