// Asks all nodes for more than a limit of the key allows, in a burst and then at a fixed rate. Together they must grant the limit,
// and no more.
import { sleep } from 'k6';
import exec from 'k6/execution';
import { Counter } from 'k6/metrics';
import { format, stat } from './lib/figures.js';
import { chat, get } from './lib/gateway.js';
import { cost, probe, reportedCost } from './lib/probe.js';
import { firstMessage, PROMPT } from './lib/prompts.js';
import { BURST_SECONDS, byNode, fixedRate, scenario } from './lib/scenario.js';
import { count, number, settings } from './lib/settings.js';

/**
 * @typedef {'requests' | 'tokens' | 'usd'} Unit
 * @typedef {Record<'scope' | 'name' | 'every' | 'window' | 'limit' | 'used' | 'remaining' | 'resets_at' | 'enforcement', string>
 *   & {unit: Unit}} Limit an entry of `GET /v1/usage`
 * @typedef {{id: string, unit: Unit, left: number, least: number, most: number, leastInBurst: number}} Allowance
 *   `leastInBurst` is in requests, and the other amounts are in `unit`
 */

const rate = number('RATE', 10, 0.01);
const seconds = Math.ceil(count('REQUESTS', 200) / rate);
const burstSize = Math.round(number('BURST', 90));
// Connected nodes may exceed an eventual limit by this share of it, or by one request.
const OVERSHOOT = { requests: 0.02, tokens: 0.25, usd: 0.1 };

const granted = new Counter('granted');
// Thresholds are fixed before the limit is known, so they apply to ratios.
const ofMaximum = new Counter('granted_of_maximum');
const ofMinimum = new Counter('granted_of_minimum');
const burstServed = new Counter('burst_served');
const burstOfMinimum = new Counter('burst_served_of_minimum');

/** The first limit of the key itself. Using up that of a team would refuse other people's requests. */
function currentLimit() {
  const response = get('/v1/usage');
  if (response.status !== 200) exec.test.abort(`cannot read the limits of the key: ${response.error || response.body}`);
  /** @type {Limit[]} */
  const all = JSON.parse(String(response.body)).limits;
  const own = all.filter((it) => it.scope === 'virtual_key' && ['requests', 'tokens', 'usd'].includes(it.unit));
  const [limit] = own.filter((it) => Number(it.limit) === number('LIMIT', Number(it.limit)));
  if (!limit) exec.test.abort(`the key has no limit ${__ENV.LIMIT ?? 'on requests, tokens or dollars'} of its own`);
  return limit;
}

/**
 * Makes sure that the run falls into one window.
 * @param {Limit} limit
 */
function awaitWindow(limit) {
  const needed = (burstSize ? BURST_SECONDS : 0) + seconds + 10;
  const length = Number.parseInt(limit.every, 10) * ({ s: 1, m: 60, h: 3600 }[limit.every.slice(-1)] ?? 86_400);
  if (length < needed) exec.test.abort(`the limit needs a window of at least ${needed} s, and has ${limit.every}`);
  const untilReset = (Date.parse(limit.resets_at) - Date.now()) / 1000;
  if (!isMoving(limit) && untilReset < needed) sleep(untilReset + 1);
}

const isMoving = (/** @type {Limit} */ limit) => ['sliding', 'smooth'].includes(limit.window);

export function setup() {
  const before = currentLimit();
  awaitWindow(before);
  const model = probe();
  const { scope, name, unit, every, limit, remaining, enforcement } = currentLimit();
  const tokens = { input: PROMPT.length / 2, output: settings.maxTokens };
  const request = { requests: 1, tokens: tokens.input + tokens.output, usd: cost(tokens, model.price) }[unit];
  const left = Number(remaining);
  if (left < 5 * request) exec.test.abort(`only ${left} ${unit} are left of the limit: raise it, or wait`);
  const overshoot = enforcement === 'strict' ? 0 : Math.max(request, OVERSHOOT[unit] * Number(limit));
  const slack = request * number('SLACK', overshoot / request);
  // Earlier usage may leave a sliding window during the run.
  const most = left + slack + (isMoving(before) ? Number(before.used) : 0);
  const least = 0.9 * left - request;
  // The requests of a burst run together, so each may reserve its highest possible cost.
  const leastInBurst = Math.min(burstSize, Math.floor(least / request));
  return { ...model, limit: { id: [scope, name, unit, every].join('/'), unit, left, least, most, leastInBurst } };
}

/** @param {import('./lib/summary.js').Data} data */
function conclusion(data) {
  const { id, unit, left, least, most, leastInBurst } = /** @type {Allowance} */ (data.setup_data.limit);
  const total = stat(data, 'granted');
  const inBurst = stat(data, 'burst_served');
  const figures =
    `${format(total)} ${unit} were granted, of ${format(left)} that were left (at most ${format(most)} allowed).` +
    (burstSize ? ` Of a burst of ${burstSize} requests, ${inBurst} were served (at least ${leastInBurst} expected).` : '');
  if (total > most) return `The limit ${id} was exceeded: ${figures}`;
  if (inBurst < leastInBurst) return `The limit ${id} was not usable in a burst: ${figures}`;
  if (!stat(data, 'refused')) return `The limit ${id} was not reached, so raise REQUESTS: ${figures}`;
  return `The limit ${id} ${total < least ? 'was not fully usable' : 'holds'}: ${figures}`;
}

const run = scenario({
  name: 'limits',
  load: fixedRate(rate, seconds),
  axis: byNode,
  burst: burstSize,
  thresholds: {
    granted_of_maximum: ['count<1.000001'],
    granted_of_minimum: ['count>=1'],
    burst_served_of_minimum: burstSize ? ['count>=1'] : [],
    refused: ['count>0'],
    failed: ['count==0'],
    unserved: [],
  },
  // A request may wait for a lease, or for the other nodes to confirm its claim.
  mayWaitInGateway: true,
  conclusion,
});

export const { options, handleSummary } = run;

/** @param {ReturnType<typeof setup>} model */
export function burst(model) {
  const requests = Array.from({ length: burstSize }, (_, index) => chat(model, false, firstMessage(`b${model.runId}`, index)));
  const served = run.measureBurst(model, requests).filter((result) => result.outcome === 'served');
  for (const result of served) countGranted(model, result);
  burstServed.add(served.length);
  burstOfMinimum.add(served.length / model.limit.leastInBurst);
}

/** @param {ReturnType<typeof setup>} model */
export default function (model) {
  countGranted(model, run.measure(model, chat(model, false)));
}

/**
 * @param {ReturnType<typeof setup>} model
 * @param {import('./lib/gateway.js').Result} result
 */
function countGranted(model, result) {
  if (result.outcome !== 'served') return;
  // A cache hit counts only as a request.
  if (result.isCacheHit && model.limit.unit !== 'requests') return;
  const usd = reportedCost(result) || cost(result.tokens, model.price);
  const amount = { requests: 1, tokens: result.tokens.input + result.tokens.output, usd }[model.limit.unit];
  granted.add(amount);
  ofMaximum.add(amount / model.limit.most);
  ofMinimum.add(amount / model.limit.least);
}
