// Learns the prices of the model from two small requests, because streams do not report their cost.
import exec from 'k6/execution';
import { chat, send } from './gateway.js';
import { newRunId, PROMPT } from './prompts.js';
import { number, settings } from './settings.js';

/**
 * @typedef {import('./gateway.js').Result} Result
 * @typedef {object} Model
 * @property {string} outputBound the field that limits the output
 * @property {string} runId distinguishes the prompts from those of other runs
 * @property {string} choice the provider and model that served the probes
 * @property {{input: number, output: number}} price US dollars per million tokens
 * @property {number} probeUsd
 * @property {number} roundTripMs the time of a TCP handshake, which even a busy node answers at once
 * @property {number} probedAt when the probes ended and the load began
 */

// High on purpose: the spending cap relies on it.
const ASSUMED_PRICE = { input: 15, output: 75 };
const PROBE_TOKENS = 16;

/**
 * @param {import('./gateway.js').Tokens} tokens
 * @param {Model['price']} price
 */
export const cost = (tokens, price) => (tokens.input * price.input + tokens.output * price.output) / 1e6;

/** @param {Result} result */
export const reportedCost = (result) => Number(result.response.headers['X-Tyr-Cost-Usd']);

/** @returns {Model} */
export function probe() {
  if (!settings.model) exec.test.abort('MODEL is missing: pass -e MODEL=NAME');
  const model = { outputBound: 'max_tokens', runId: newRunId() };
  // Each probe has its own beginning, so that no cache lowers its cost.
  const ask = (/** @type {string} */ prompt) => send(chat(model, false, `${newRunId()}. ${prompt}`, PROBE_TOKENS));
  let short = ask(PROMPT);
  const roundTripMs = short.response.timings.connecting;
  if (short.response.status === 400 && String(short.response.body).includes('max_completion_tokens')) {
    model.outputBound = 'max_completion_tokens';
    short = ask(PROMPT);
  }
  if (short.outcome !== 'served') {
    const body = String(short.response.body ?? '').slice(0, 300);
    exec.test.abort(`the first request to ${settings.nodes[0]} was not served: ${short.detail} ${body}`);
  }
  const long = ask(PROMPT.repeat(3));
  const found = solvePrice(short, long);
  const price = {
    input: number('PRICE_INPUT', (found ?? ASSUMED_PRICE).input),
    output: number('PRICE_OUTPUT', (found ?? ASSUMED_PRICE).output),
  };
  if (!found && !__ENV.PRICE_OUTPUT) {
    console.warn('the prices of the model are unknown, so high ones are assumed: set PRICE_INPUT and PRICE_OUTPUT');
  }
  const probeUsd = cost(short.tokens, price) + cost(long.tokens, price);
  return { ...model, choice: short.detail, price, probeUsd, roundTripMs, probedAt: Date.now() };
}

/**
 * Two costs are two linear equations for the prices of input and output.
 * @param {Result} a
 * @param {Result} b
 */
function solvePrice(a, b) {
  const determinant = (a.tokens.input * b.tokens.output - b.tokens.input * a.tokens.output) / 1e6;
  const input = (reportedCost(a) * b.tokens.output - reportedCost(b) * a.tokens.output) / determinant;
  const output = (reportedCost(b) * a.tokens.input - reportedCost(a) * b.tokens.input) / determinant;
  const isPlausible = a.detail === b.detail && [input, output].every((it) => Number.isFinite(it) && it >= 0);
  return isPlausible ? { input, output } : undefined;
}
