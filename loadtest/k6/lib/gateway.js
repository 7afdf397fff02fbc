// Sends requests to the gateway, and reads its responses.
import exec from 'k6/execution';
import http from 'k6/http';
import { firstMessage } from './prompts.js';
import { settings } from './settings.js';

/**
 * @typedef {{path: string, body: Record<string, unknown>, key?: string}} Request `key` replaces API_KEY
 * @typedef {{input: number, output: number}} Tokens
 * @typedef {object} Result
 * @property {'served' | 'refused' | 'failed'} outcome
 * @property {string} detail the provider and model that served the request, or why none did
 * @property {import('k6/http').Response} response
 * @property {Tokens & {cached: number}} tokens `cached` is the part of the input that the provider read from its prompt cache
 * @property {boolean} isCacheHit Tyr has served the request without calling a provider
 */

// Limits, budgets and load shedding. All other errors are failures.
const REFUSALS = [402, 429, 503, 529];

/**
 * @param {{outputBound: string, runId: string}} model
 * @param {boolean} stream
 * @returns {Request}
 */
export function chat(model, stream, content = firstMessage(model.runId, exec.scenario.iterationInTest), maxTokens = settings.maxTokens) {
  const body = { messages: [{ role: 'user', content }], [model.outputBound]: maxTokens };
  const streaming = stream ? { stream, stream_options: { include_usage: true } } : {};
  return { path: '/v1/chat/completions', body: { ...body, ...streaming } };
}

const parameters = {
  headers: {
    authorization: `Bearer ${settings.key}`,
    'content-type': 'application/json',
    'x-tyr-attempts': '1',
    'x-tyr-timing': '1',
  },
  timeout: settings.timeout,
};

/** @param {string} path */
export const get = (path) => http.get(settings.nodes[0] + path, parameters);

/** @param {Request} request */
export function send(request, node = 0) {
  const { url, body, params } = prepare(request, node);
  return resultOf(http.post(url, body, params));
}

/**
 * Sends the requests at once, to all nodes in turn. The options `batch` and `batchPerHost` must allow that many.
 * @param {Request[]} requests
 */
export function sendAtOnce(requests) {
  const batch = requests.map((request, index) => prepare(request, index % settings.nodes.length));
  return http.batch(batch).map(resultOf);
}

/**
 * @param {Request} request
 * @param {number} node
 */
function prepare({ path, body, key = settings.key }, node) {
  const version = path === '/v1/messages' ? { 'anthropic-version': '2023-06-01' } : undefined;
  const headers = { ...parameters.headers, ...version, authorization: `Bearer ${key}` };
  const text = JSON.stringify({ model: settings.model, ...body });
  return { method: 'POST', url: settings.nodes[node] + path, body: text, params: { ...parameters, headers } };
}

/**
 * @param {import('k6/http').Response} response
 * @returns {Result}
 */
function resultOf(response) {
  const isStream = String(response.headers['Content-Type']).startsWith('text/event-stream');
  const parts = isStream ? significantEvents(String(response.body)) : [parse(String(response.body))];
  const tokens = tokensOf(parts);
  const problem = problemOf(response, parts, isStream) ?? (tokens.output ? undefined : 'no output tokens reported');
  const lastChoice = response.headers['X-Tyr-Attempts']?.split(', ').pop()?.replace(/ \S+ \S+$/, '');
  const unserved = REFUSALS.includes(response.status) ? 'refused' : 'failed';
  const isCacheHit = /\btyr;[^,]*\b(hit|collapsed)\b/.test(response.headers['Cache-Status'] ?? '');
  const detail = problem ?? (isCacheHit ? 'from the cache' : (lastChoice ?? settings.model));
  return { outcome: problem ? unserved : 'served', detail, response, tokens, isCacheHit };
}

/**
 * The milliseconds from the first token of a stream to its end, if Tyr's closing comment has them. k6 sees only whole responses.
 * @param {import('k6/http').Response} response
 */
export function generationTime(response) {
  const timing = /^: tyr-timing first_token_ms=([\d.]+) duration_ms=([\d.]+)/m.exec(String(response.body).slice(-200));
  return timing ? Number(timing[2]) - Number(timing[1]) : undefined;
}

/**
 * Divides the wait for the head of a response by its `server-timing`: `overhead` is Tyr's own part, and `outside` is in no
 * phase of Tyr's timeline. Returns nothing if the header lacks the provider's time, because the rest is then unknown.
 * @param {import('k6/http').Response} response
 */
export function gatewayTimes(response) {
  const entries = (response.headers['Server-Timing'] ?? '').matchAll(/(\w+);dur=([\d.]+)/g);
  const { tyr, provider, read = 0, backoff = 0, generation = 0 } = Object.fromEntries([...entries].map(([, name, ms]) => [name, Number(ms)]));
  if (tyr === undefined || provider === undefined) return undefined;
  return { overhead: tyr, outside: response.timings.waiting - tyr - provider - read - backoff - generation };
}

/**
 * @typedef {object} Part a response or an event, of OpenAI or Anthropic
 * @property {{code?: string, type?: string}} [error]
 * @property {Record<string, number> & {prompt_tokens_details?: {cached_tokens?: number}}} [usage]
 * @property {Part} [message]
 */

/**
 * @param {string} text
 * @returns {Part}
 */
function parse(text) {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    return {};
  }
}

/**
 * Usage and errors are at the ends of a stream. Parsing all events would limit the load that k6 can send.
 * @param {string} body
 */
function significantEvents(body) {
  const lines = body.split('\n').filter((line) => line.startsWith('data:'));
  return [...lines.slice(0, 1), ...lines.slice(-4)].map((line) => parse(line.slice('data:'.length)));
}

/** @param {Part[]} parts */
function tokensOf(parts) {
  const most = (/** @type {string} */ name) =>
    Math.max(0, ...parts.map((part) => (part.message ?? part).usage?.[name] ?? 0));
  const cached = most('cache_read_input_tokens') + most('cache_creation_input_tokens');
  return {
    input: most('prompt_tokens') || most('input_tokens') + cached,
    output: most('completion_tokens') || most('output_tokens'),
    cached: Math.max(most('cache_read_input_tokens'), ...parts.map((part) => part.usage?.prompt_tokens_details?.cached_tokens ?? 0)),
  };
}

/**
 * @param {import('k6/http').Response} response
 * @param {Part[]} parts
 * @param {boolean} isStream
 */
function problemOf(response, parts, isStream) {
  const error = parts.find((part) => part.error)?.error;
  const code = error?.code ?? error?.type;
  // Without addresses, so that equal errors are counted together.
  if (response.status === 0) return response.error.split(': ').pop();
  if (response.status !== 200) {
    const limit = REFUSALS.includes(response.status) && response.headers['X-Tyr-Limit'];
    return [response.status, code, limit].filter(Boolean).join(' ');
  }
  if (error) return `error in the response: ${code}`;
  const hasEnded = !isStream || /data: ?\[DONE\]|"message_stop"/.test(String(response.body).slice(-1000));
  return hasEnded && !response.error ? undefined : 'incomplete response';
}
