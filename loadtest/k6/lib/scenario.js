// What all scenarios share: the spending cap, metrics, thresholds and the report.
import { check } from 'k6';
import exec from 'k6/execution';
import { Counter, Rate, Trend } from 'k6/metrics';
import { gatewayTimes, generationTime, send, sendAtOnce } from './gateway.js';
import { html } from './html.js';
import { cost, reportedCost } from './probe.js';
import { count, number, settings } from './settings.js';
import { summarize, text } from './summary.js';

/**
 * @typedef {import('./probe.js').Model} Model
 * @typedef {object} Axis the horizontal axis of the charts
 * @property {string} title
 * @property {string[]} labels
 * @property {() => number} step the index of the label for a request that starts now
 * @typedef {object} Plan
 * @property {string} name
 * @property {import('k6/options').Scenario} load
 * @property {Axis} axis
 * @property {number} [burst] the number of requests that the script's function `burst` sends before the load
 * @property {number} [largestBody] in bytes, if requests differ in size
 * @property {() => {bytes: number, output: number}} [sentSoFar] the sums up to and including this iteration, if they are known
 * @property {number} [maxResponseMs] the default of MAX_RESPONSE_MS
 * @property {boolean} [mayWaitInGateway] requests are meant to wait for limits, so the overhead has no threshold
 * @property {Record<string, import('k6/options').Threshold[]>} [thresholds]
 * @property {(data: import('./summary.js').Data) => string} [conclusion]
 */

const outcomes = { served: new Counter('served'), refused: new Counter('refused'), failed: new Counter('failed') };
const failedOver = new Counter('failed_over');
const cacheHits = new Counter('cache_hits');
const cacheHitTime = new Trend('cache_hit_time', true);
const untimedStreams = new Counter('untimed_streams');
const unserved = new Rate('unserved');
const firstToken = new Trend('time_to_first_token', true);
const responseTime = new Trend('response_time', true);
const overhead = new Trend('gateway_overhead', true);
const unexplained = new Trend('unexplained_time', true);
const untimedResponses = new Counter('untimed_responses');
const tokenRate = new Trend('tokens_per_second');
const inputTokens = new Counter('input_tokens');
const cachedTokens = new Counter('cached_input_tokens');
const outputTokens = new Counter('output_tokens');
const spent = new Counter('cost_usd');
const capReached = new Counter('spending_cap_reached');

const CHARTED = [...Object.values(outcomes), failedOver, cacheHits, cacheHitTime, firstToken, responseTime, overhead, unexplained, tokenRate];
// Prose has about four bytes per token, and source code about three.
const BYTES_PER_TOKEN = 2.5;
// The load starts this long after a burst, so that the two do not compete for admission.
export const BURST_SECONDS = 2;

export const elapsedSeconds = () => (Date.now() - exec.scenario.startTime) / 1000;
export const currentNode = () => exec.scenario.iterationInTest % settings.nodes.length;

/** @type {Axis} */
export const byNode = {
  title: 'Node',
  labels: settings.nodes.map((url) => url.replace(/^.*(\/\/|@)/, '')),
  step: currentNode,
};

/**
 * @param {number} seconds
 * @returns {Axis}
 */
export function byTime(seconds) {
  const width = Math.ceil(seconds / 30);
  return {
    title: 'Seconds since the start',
    labels: Array.from({ length: Math.ceil(seconds / width) }, (_, step) => String(step * width)),
    step: () => Math.floor(elapsedSeconds() / width),
  };
}

/**
 * Enough clients for responses of ten seconds. k6 drops requests while it starts more.
 * @param {number} rate
 */
export const clientsFor = (rate) => count('CLIENTS', Math.min(500, 10 + 10 * rate));

/**
 * @param {number} rate requests per second
 * @param {number} seconds
 * @returns {import('k6/options').Scenario}
 */
export const fixedRate = (rate, seconds) => ({
  executor: 'constant-arrival-rate',
  rate: Math.round(rate * 100),
  timeUnit: '100s',
  duration: `${seconds}s`,
  preAllocatedVUs: clientsFor(rate),
});

/**
 * The network and k6 itself add outliers to the unexplained time, so its median decides.
 * @param {number} maxMs
 */
const overheadThresholds = (maxMs) => ({
  gateway_overhead: [`p(95)<=${maxMs}`],
  unexplained_time: [`med<=${maxMs}`],
  untimed_responses: ['count==0'],
});

/** @param {Plan} plan */
export function scenario(plan) {
  // k6 summarizes a tagged series only if `thresholds` names it.
  const series = CHARTED.flatMap(({ name }) => plan.axis.labels.map((_, step) => [`${name}{step:${step}}`, []]));
  const maxResponseMs = number('MAX_RESPONSE_MS', plan.maxResponseMs ?? 0);
  const thresholds = {
    ...Object.fromEntries(series),
    served: ['count>0'],
    unserved: [`rate<=${number('MAX_UNSERVED_PERCENT', 1) / 100}`],
    time_to_first_token: [`p(95)<=${settings.maxFirstTokenMs}`],
    response_time: maxResponseMs ? [`p(95)<=${maxResponseMs}`] : [],
    ...(plan.mayWaitInGateway ? {} : overheadThresholds(number('MAX_OVERHEAD_MS', 50))),
    dropped_iterations: ['count==0'],
    spending_cap_reached: ['count==0'],
    ...plan.thresholds,
  };
  const { burst = 0 } = plan;
  const load = { gracefulStop: settings.timeout, ...plan.load };
  const withBurst = {
    batch: burst,
    batchPerHost: burst,
    scenarios: {
      burst: { executor: 'shared-iterations', exec: 'burst', maxDuration: settings.timeout },
      [plan.name]: { ...load, startTime: `${BURST_SECONDS}s` },
    },
  };
  return {
    options: {
      ...(burst ? withBurst : { scenarios: { [plan.name]: load } }),
      setupTimeout: '10m',
      summaryTrendStats: ['count', 'med', 'p(95)', 'p(99)', 'max'],
      thresholds,
    },

    /**
     * Sends the one request of an iteration.
     * @param {Model} model
     * @param {import('./gateway.js').Request} request
     */
    measure(model, request) {
      const requests = burst + exec.scenario.iterationInTest + 1;
      enforceCap(model, plan.sentSoFar?.() ?? mostOf(requests, plan.largestBody ?? JSON.stringify(request.body).length));
      const step = Math.min(plan.axis.step(), plan.axis.labels.length - 1);
      const result = send(request, currentNode());
      const tags = { step: String(step) };
      record(model, result, tags);
      if (request.body.stream && result.outcome === 'served' && !result.isCacheHit) recordStream(result, tags);
      return result;
    },

    /**
     * Sends the unary requests of the burst. The axis must be `byNode`.
     * @param {Model} model
     * @param {import('./gateway.js').Request[]} requests
     */
    measureBurst(model, requests) {
      enforceCap(model, mostOf(requests.length, JSON.stringify(requests.at(-1)?.body).length));
      const results = sendAtOnce(requests);
      for (const [index, result] of results.entries()) record(model, result, { step: String(index % settings.nodes.length) });
      return results;
    },

    /** @param {import('./summary.js').Data} data */
    handleSummary(data) {
      // The probe has failed, and said why.
      if (!data.setup_data) return {};
      const summary = summarize(plan, data);
      const file = __ENV.REPORT || `tyr-report-${plan.name}.html`;
      return { stdout: `${text(summary)}\nReport: ${file}\n\n`, [file]: html(summary) };
    },
  };
}

/**
 * Clients share nothing but the number of the iteration, so each request counts with its highest possible cost.
 * @param {number} requests
 * @param {number} bytes
 */
function mostOf(requests, bytes) {
  return { bytes: requests * bytes, output: requests * settings.maxTokens };
}

/**
 * @param {Model} model
 * @param {{bytes: number, output: number}} sent
 */
function enforceCap(model, { bytes, output }) {
  if (model.probeUsd + cost({ input: bytes / BYTES_PER_TOKEN, output }, model.price) > settings.maxUsd) {
    capReached.add(1);
    exec.test.abort(`further requests could exceed the spending cap of $${settings.maxUsd}: raise MAX_USD`);
  }
}

/**
 * @param {Model} model
 * @param {import('./gateway.js').Result} result
 * @param {Record<string, string>} tags
 */
function record(model, result, tags) {
  const { outcome, detail, tokens, response } = result;
  outcomes[outcome].add(1, { ...tags, detail });
  unserved.add(outcome !== 'served');
  // Checks are the only series of the summary whose names need not be known in advance.
  check(outcome, { [`${outcome} ${detail.replace(/:+/g, ':')}`]: (it) => it === 'served' });
  if (outcome !== 'served') return;
  if (result.isCacheHit) {
    cacheHits.add(1, tags);
    cacheHitTime.add(response.timings.duration, tags);
    return;
  }

  failedOver.add(Number(detail !== model.choice), tags);
  inputTokens.add(tokens.input);
  cachedTokens.add(tokens.cached);
  outputTokens.add(tokens.output);
  spent.add(reportedCost(result) || cost(tokens, model.price));
  responseTime.add(response.timings.duration, tags);
  const times = gatewayTimes(response);
  untimedResponses.add(Number(!times));
  if (!times) return;
  overhead.add(times.overhead, tags);
  unexplained.add(Math.max(0, times.outside - model.roundTripMs), tags);
}

/**
 * @param {import('./gateway.js').Result} result
 * @param {Record<string, string>} tags
 */
function recordStream({ response, tokens }, tags) {
  const { duration, receiving } = response.timings;
  const generation = generationTime(response);
  if (generation === undefined) untimedStreams.add(1);
  // Counting back from the end includes the network. No token arrives before the head, which a buffering proxy delays.
  firstToken.add(duration - Math.min(generation ?? 0, receiving), tags);
  if (generation && tokens.output > 1) tokenRate.add(((tokens.output - 1) * 1000) / generation, tags);
}
