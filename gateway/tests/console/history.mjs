// An operator finds the source of a key, and rolls back the apply that removed another one.

import assert from "node:assert/strict";

import { browser, check, follow, go, open, outside, page, press, status, text } from "./browser.mjs";

const { ADMIN_TOKEN, REMOVED_KEY } = process.env;

await page.setExtraHTTPHeaders({ authorization: `Bearer ${ADMIN_TOKEN}` });
await open("/config/virtual-keys");
assert.match(await text(), /source shop/);
await follow("cart");
assert.match(await text(), /source shop/);
await check("applied-key");
assert.equal(await status(REMOVED_KEY, {}, "gpt-4o-mini"), 401);

await go("History");
await follow("Apply 2");
assert.match(await text(), /too little traffic to tell.*<b>new/s);
await check("apply");
await follow("Plan a rollback");
await check("rollback-plan");
await press("Roll back");
assert.match(await text(), /Undoes apply 2/);
assert.equal(await status(REMOVED_KEY, {}, "gpt-4o-mini"), 200);
await go("History");
assert.match(await text(), /Undone by rollback 3/);
await check("history");

assert.deepEqual(outside, [], "no error, and nothing from elsewhere");
await browser.close();
