// Fills in the console's forms in Chromium. gateway/tests/it/guided_forms.rs starts the node.

import assert from "node:assert/strict";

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

// The lists of a lead have nothing of others.
await api("teams", { name: "lab", providers: [{ name: "rack" }] });
await create("Role", { Name: "lead", Resource: "*", Operations: "*" });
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
