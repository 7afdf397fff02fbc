// Starts Chromium, and has the steps that the tests of the console share.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

import { chromium } from "playwright-core";

const { ADMIN_URL, DATA_URL, SCREENSHOTS } = process.env;
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

export const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--no-sandbox", "--disable-quic", "--no-first-run"],
});
const context = await browser.newContext();
export const page = await context.newPage();
export const outside = [];
page.on("pageerror", (error) => outside.push(`error: ${error.message}`));
page.on("dialog", (dialog) => dialog.accept());
page.on("request", (request) => {
  const url = request.url();
  if (!url.startsWith(ADMIN_URL) && !url.startsWith("data:")) outside.push(url);
});

export const open = (path) => page.goto(ADMIN_URL + path);
export const text = () => page.locator("main").innerText();
export const field = (label, within = page) => within.getByLabel(new RegExp(`^${label}`));
export const section = (name) => page.getByRole("group", { name, exact: true });
export const menu = page.getByRole("navigation", { name: "Pages" });

export async function click(target) {
  await target.click();
  await page.waitForLoadState();
}
export const press = (name) => click(page.getByRole("button", { name, exact: true }));
export const follow = (name, within = page.locator("main")) => click(within.getByRole("link", { name, exact: true }).first());
export const go = (name) => follow(name, menu);

export async function fill(values, within = page) {
  for (const [label, value] of Object.entries(values)) {
    const control = field(label, within);
    if (await control.evaluate((it) => it.matches("select"))) await control.selectOption(value);
    else await control.fill(value);
  }
}

export async function create(kind, values) {
  await go(`${kind}s`);
  await follow(`New ${kind.toLowerCase()}`);
  await fill(values);
}

/** Records reach the database a moment after their request. */
export async function reloadUntil(pattern) {
  const deadline = Date.now() + 30_000;
  while (!pattern.test(await text()) && Date.now() < deadline) await page.reload();
  assert.match(await text(), pattern);
}

export async function status(key, headers = {}, model = "llama") {
  const response = await fetch(`${DATA_URL}/v1/chat/completions`, {
    method: "POST",
    headers: { authorization: `Bearer ${key}`, "content-type": "application/json", ...headers },
    body: JSON.stringify({ model, max_tokens: 5, messages: [{ role: "user", content: "hi" }] }),
  });
  return response.status;
}

/** Without faults of accessibility, on a phone and in the dark. */
export async function check(name) {
  await page.evaluate(axe);
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    const found = await page.evaluate(() => globalThis.axe.run({ preload: false }));
    const faults = found.violations.map((rule) => `${rule.id}: ${rule.nodes.map((node) => node.html)}`);
    assert.deepEqual(faults, [], `${name}, ${colorScheme}`);
  }
  await page.emulateMedia({ colorScheme: "light" });
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}.png` });
  await page.setViewportSize({ width: 375, height: 700 });
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  assert.ok(width <= 375, `${name} is ${width} pixels wide on a phone`);
  await page.setViewportSize({ width: 1200, height: 800 });
}

await page.setViewportSize({ width: 1200, height: 800 });
