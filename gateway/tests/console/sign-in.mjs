// A person with an account at a real OpenID provider signs in with Chromium, on the console and for
// `tyr login`. gateway/tests/it/sso.rs starts the node.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, statSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

import Provider from "oidc-provider";
import { chromium } from "playwright-core";

let handler;
const server = createServer((request, response) => handler(request, response));
await new Promise((ready) => server.listen(0, "127.0.0.1", ready));
const issuer = `http://127.0.0.1:${server.address().port}`;
console.log(issuer);
const input = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const [admin, data] = (await input.next()).value.split(" ");

const provider = new Provider(issuer, {
  clients: [{ client_id: "tyr", client_secret: "secret", redirect_uris: [`${admin}/session/callback`] }],
  pkce: { required: () => true },
  claims: { openid: ["sub"], email: ["email"], profile: ["name"], groups: ["groups"] },
  findAccount: (_, accountId) => ({
    accountId,
    claims: () => ({ sub: accountId, email: `${accountId}@example.com`, groups: ["devs", "sre", "others"] }),
  }),
});
handler = provider.callback();

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--no-sandbox", "--disable-quic", "--no-first-run"],
});
const page = await browser.newPage();
await page.goto(`${admin}/config/teams`);
await page.getByRole("link", { name: "Sign in with corp" }).click();
await page.locator("input[name=login]").fill("ann");
await page.locator("input[name=password]").fill("any");
await page.locator("button[type=submit]").click();
await page.locator("button[type=submit]").click();
await page.getByRole("heading", { level: 1, name: "Teams" }).waitFor();
assert.equal(page.url(), `${admin}/config/teams`);

// The command line gets a key of the same person.
const home = mkdtempSync(join(tmpdir(), "tyr-login-"));
const env = { PATH: process.env.PATH, HOME: home };
const login = spawn(process.env.TYR_BIN, ["login", "--admin", admin], { env, stdio: ["ignore", "ignore", "pipe"] });

const ended = new Promise((done) => login.on("exit", done));
for await (const line of createInterface({ input: login.stderr })) {
  if (line.startsWith("http")) {
    await page.goto(line);
    await page.getByRole("button", { name: "Continue" }).click();
    await page.getByText("You are signed in").waitFor();
    break;
  }
}
assert.equal(await ended, 0);
assert.equal(statSync(join(home, ".config/tyr/login.json")).mode & 0o777, 0o600);
const run = (...words) => execFileSync(process.env.TYR_BIN, words, { env, encoding: "utf8" });
const key = run("token").trim();
const request = () =>
  fetch(`${data}/v1/chat/completions`, {
    method: "POST",
    headers: { authorization: `Bearer ${key}`, "content-type": "application/json" },
    body: JSON.stringify({ model: "gpt-4o-mini", messages: [{ role: "user", content: "hi" }] }),
  });
assert.equal((await request()).status, 200);
assert.equal((await request()).status, 429, "the limit of the team");
// Its session also serves commands for the admin API.
assert.match(run("explain", "--admin", admin, "--key", "demo", "--model", "gpt-4o-mini"), /openai/);
assert.match(run("keys", "list"), /ann@example.com/, "the address is remembered");

// She sees what her key has spent. The served request and the refused one reach the database separately.
await page.goto(admin);
const spend = /ann@example.com.*Requests\s+2\s.*Cost\s+\$0\.0+[1-9].*refused 1 request.*1 of 1/s;
const deadline = Date.now() + 30_000;
do await page.getByRole("link", { name: "My keys and spend" }).click();
while (!spend.test(await page.locator("main").innerText()) && Date.now() < deadline);
assert.match(await page.locator("main").innerText(), spend);
if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/my-keys.png` });

run("logout");
assert.equal((await request()).status, 401);
assert.throws(() => run("token"));

await browser.close();
process.exit(0);
