// Takes pictures of every page, from a node with a month of invented usage. scripts/generate/screenshots runs it.

import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { setTimeout as pause } from "node:timers/promises";

import { chromium } from "playwright-core";

const { TYR_BIN, MOCK_BIN, SCREENSHOTS } = process.env;
const [data, admin, mock] = [18080, 19090, 19001].map((port) => `127.0.0.1:${port}`);
const TOKEN = "the-token-of-the-pictures";
// Key, team, provider, model, and the key's budget.
const KEYS = [
  ["code-review", "platform", "anthropic", "claude-sonnet-5-5", 400],
  ["ranking", "search", "openai", "gpt-6.2-sol", 250],
  ["helpdesk-bot", "support", "anthropic", "claude-haiku-5-5", 60],
  ["nightly-evals", "search", "openai", "gpt-6-luna", 1],
];
const budgets = (limit_usd) => [{ limit_usd, every: "1M" }];
const conf = {
  version: 1,
  server: { listen: data, admin_listen: admin, data_dir: "data", shutdown_delay: "0s" },
  admin: { tokens: [{ name: "ann", role: "admin", value: TOKEN }] },
  store: { type: "sqlite", path: "data/tyr.db" },
  providers: ["openai", "anthropic"].map((name) => ({
    name,
    kind: name,
    base_url: `http://${mock}/v1`,
    allow_private_addresses: true,
    forward_headers: ["x-mock"],
    keys: [{ name: "main", value: "sk-mock" }],
  })),
  models: KEYS.map(([, , provider, name]) => ({ name, provider, price: "catalogue" })),
  teams: ["platform", "search", "support"].map((name) => ({ name, budgets: budgets(900) })),
  routing_rules: [{ name: "batch-to-openai", when: "model == 'batch'", targets: [{ provider: "openai", model: "gpt-6-luna" }] }],
  prompts: [{ name: "triage", version: 1, teams: ["support"], messages: [{ role: "system", content: "Classify the ticket." }] }],
};
process.chdir(SCREENSHOTS);
writeFileSync("tyr.yaml", JSON.stringify(conf, null, 1));
const servers = [spawn(MOCK_BIN, ["--listen", mock]), spawn(TYR_BIN, ["serve", "--conf", "tyr.yaml"], { stdio: "inherit" })];
process.on("exit", () => servers.map((it) => it.kill()));
while (!(await fetch(`http://${admin}/readyz`).catch(() => ({}))).ok && servers[1].exitCode === null) await pause(100);

const store = new DatabaseSync("data/tyr.db", { timeout: 10_000 });
const insert = store.prepare(`INSERT INTO usage_record (request_id, virtual_key, team, provider, model_requested, model_served,
  started_at_ms, input_tokens, output_tokens, cost_nano_usd, first_byte_ms, duration_ms, status, end_reason, endpoint, stream,
  cache_read_tokens, cache_write_tokens, cache_write_1h_tokens, reasoning_tokens, basis, attempts, charges)
  VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 'chat_completions', 1, 0, 0, 0, 0, 'reported', 1, '[]')`);
const about = (mean) => Math.ceil(mean * (0.5 - Math.log(Math.random()) / 2));
store.exec("BEGIN");
for (let at = Date.now() - 30 * 864e5; at < Date.now(); at += about(12_000 / (1.4 + Math.sin(at / 13_750_987)))) {
  const index = Math.floor(Math.random() * KEYS.length);
  const [key, team, provider, model] = KEYS[index];
  const id = at.toString(16).padStart(12, "0").replace(/.{8}/, "$&-") + crypto.randomUUID().slice(13);
  const [input, firstByte] = [about(4_000), about(420)];
  const end = Math.random() < 0.012 ? [502, "upstream_error"] : [200, "success"];
  insert.run(id, key, team, provider, model, model, at, input, about(300), input * (3_000 >> index), firstByte, firstByte + about(2_500), ...end);
}
store.exec("UPDATE usage_record SET details = json_object('first_token_ms', first_byte_ms) WHERE status = 200");
store.exec("COMMIT");

const post = async (url, token, body, headers = {}) => {
  const all = { authorization: `Bearer ${token}`, "content-type": "application/json", ...headers };
  return (await fetch(`http://${url}`, { method: "POST", headers: all, body: JSON.stringify(body) })).json();
};
for (const [name, team, provider, model, budget] of KEYS) {
  const key = { name, team, providers: [{ name: provider }], budgets: budgets(budget), rate_limits: [{ requests: 600, every: "1m" }] };
  const { value } = await post(`${admin}/api/virtual-keys`, TOKEN, key);
  const chat = (headers) => post(`${data}/v1/chat/completions`, value, { model, messages: [{ role: "user", content: "hi" }] }, headers);
  await chat({ "x-request-id": name, "x-mock": `status=503 times=1 id=${name} ttft=200` });
  for (let count = 0; count < (budget === 1 ? 60 : 5); count++) await chat({ "x-mock": "input=190000" });
}
await pause(2_000);

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] });
const page = await browser.newPage({ viewport: { width: 1280, height: 900 }, extraHTTPHeaders: { authorization: `Bearer ${TOKEN}` } });
async function take(path, name = path.replace(/\W+/g, "-").slice(1) || "overview") {
  await page.goto(`http://${admin}${path}`);
  await page.screenshot({ path: `${name}.png` });
}
await take("/");
const menu = await page.locator("#menu a").evaluateAll((links) => links.map((it) => it.pathname));
const details = ["virtual-keys/one?name=ranking", "virtual-keys/one?name=ranking&edit=1", "providers/one?name=openai", "providers/one", "teams/one?name=search"];
for (const path of [...menu, ...details.map((it) => `/config/${it}`), "/requests/ranking", "/runbook"]) await take(path);
await page.emulateMedia({ colorScheme: "dark" });
await take("/", "dark");
await page.setViewportSize({ width: 390, height: 860 });
await take("/", "phone");
await browser.close();
process.exit(0);
