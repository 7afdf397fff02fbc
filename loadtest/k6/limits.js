// Asks all nodes in turn for more than a limit of the key allows. Together they must grant the limit, and no more.
import { sleep } from 'k6';
import exec from 'k6/execution';
import { Counter } from 'k6/metrics';
import { format, stat } from './lib/figures.js';
import { chat, get } from './lib/gateway.js';
import { cost, probe, reportedCost } from './lib/probe.js';
import { PROMPT } from './lib/prompts.js';
import { byNode, fixedRate, scenario } from './lib/scenario.js';
import { count, number, settings } from './lib/settings.js';

/**
 * @typedef {'requests' | 'tokens' | 'usd'} Unit
 * @typedef {Record<'scope' | 'name' | 'every' | 'window' | 'limit' | 'used' | 'remaining' | 'resets_at' | 'enforcement', string>
 *   & {unit: Unit}} Limit an entry of `GET /v1/usage`
 * @typedef {{id: string, unit: Unit, left: number, least: number, most: number}} Allowance
 */

const rate = number('RATE', 10, 0.01);
const seconds = Math.ceil(count('REQUESTS', 200) / rate);
// An admission may take this long to reach all nodes.
const SYNC_SECONDS = 0.15;

const granted = new Counter('granted');
// Thresholds are fixed before the limit is known, so they apply to ratios.
const ofMaximum = new Counter('granted_of_maximum');
const ofMinimum = new Counter('granted_of_minimum');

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
  const needed = seconds + 10;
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
  const { scope, name, unit, every, remaining, enforcement } = currentLimit();
  const tokens = { input: PROMPT.length / 2, output: settings.maxTokens };
  const request = { requests: 1, tokens: tokens.input + tokens.output, usd: cost(tokens, model.price) }[unit];
  const left = Number(remaining);
  if (left < 5 * request) exec.test.abort(`only ${left} ${unit} are left of the limit: raise it, or wait`);
  const slack = request * number('SLACK', enforcement === 'strict' ? 0 : Math.ceil(rate * SYNC_SECONDS));
  // Earlier usage may leave a sliding window during the run.
  const most = left + slack + (isMoving(before) ? Number(before.used) : 0);
  return { ...model, limit: { id: [scope, name, unit, every].join('/'), unit, left, least: 0.9 * left - request, most } };
}

/** @param {import('./lib/summary.js').Data} data */
function conclusion(data) {
  const { id, unit, left, least, most } = /** @type {Allowance} */ (data.setup_data.limit);
  const total = stat(data, 'granted');
  const figures = `${format(total)} ${unit} were granted, of ${format(left)} that were left (at most ${format(most)} allowed).`;
  if (total > most) return `The limit ${id} was exceeded: ${figures}`;
  if (!stat(data, 'refused')) return `The limit ${id} was not reached, so raise REQUESTS: ${figures}`;
  return `The limit ${id} ${total < least ? 'was not fully usable' : 'holds'}: ${figures}`;
}

const run = scenario({
  name: 'limits',
  load: fixedRate(rate, seconds),
  axis: byNode,
  thresholds: {
    granted_of_maximum: ['count<1.000001'],
    granted_of_minimum: ['count>=1'],
    refused: ['count>0'],
    failed: ['count==0'],
    unserved: [],
    // A request on a strict limit may wait for a lease.
    gateway_overhead: [],
  },
  conclusion,
});

export const { options, handleSummary } = run;

/** @param {ReturnType<typeof setup>} model */
export default function (model) {
  const result = run.measure(model, chat(model, false));
  if (result.outcome !== 'served') return;
  // A cache hit counts only as a request.
  if (result.isCacheHit && model.limit.unit !== 'requests') return;
  const usd = reportedCost(result) || cost(result.tokens, model.price);
  const amount = { requests: 1, tokens: result.tokens.input + result.tokens.output, usd }[model.limit.unit];
  granted.add(amount);
  ofMaximum.add(amount / model.limit.most);
  ofMinimum.add(amount / model.limit.least);
}
