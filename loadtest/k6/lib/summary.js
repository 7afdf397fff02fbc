// Turns the metrics of a run into the tables and series of its report.
import { format, stat } from './figures.js';
import { headline } from './headline.js';
import { settings } from './settings.js';

/**
 * @typedef {object} Data what k6 passes to `handleSummary`
 * @property {Record<string, {values: Record<string, number>, thresholds?: Record<string, {ok: boolean}>}>} metrics
 * @property {{checks: {name: string, passes: number, fails: number}[]}} root_group
 * @property {import('./probe.js').Model & {limit?: import('../limits.js').Allowance}} setup_data
 * @typedef {{name: string, values: (number | undefined)[]}} Series
 * @typedef {{title: string, isStacked: boolean, series: Series[]}} Chart
 * @typedef {ReturnType<typeof summarize>} Summary
 */

const TRENDS = {
  time_to_first_token: 'Time to first token (ms)',
  gateway_overhead: 'Gateway overhead (ms)',
  unexplained_time: 'Unexplained time (ms)',
  response_time: 'Whole response (ms)',
  tokens_per_second: 'Tokens per second of a stream',
  cache_hit_time: 'Response from the cache (ms)',
};
const PERCENTILES = { med: 'median', 'p(95)': 'p95', 'p(99)': 'p99' };

/**
 * @param {import('./scenario.js').Plan} plan
 * @param {Data} data
 */
export function summarize(plan, data) {
  const { price, probeUsd, probedAt } = data.setup_data;
  const seconds = (Date.now() - probedAt) / 1000;
  const trends = Object.entries(TRENDS).filter(([metric]) => stat(data, metric) > 0);
  const thresholds = thresholdsOf(data);
  const failed = thresholds.filter(({ result }) => result === 'FAILED');
  return {
    name: plan.name,
    hasPassed: failed.length === 0,
    conclusion: headline(data, failed, plan.conclusion?.(data)),
    about:
      `Model ${settings.model} ($${format(price.input)} per million input tokens, $${format(price.output)} for output) ` +
      `at ${settings.nodes.join(', ').replace(/\/\/[^/]*@/g, '//')}, for ${format(seconds)} s.`,
    totals: [
      ['Served', format(stat(data, 'served'))],
      ['Cache hits', format(stat(data, 'cache_hits'))],
      ['Refused', format(stat(data, 'refused'))],
      ['Failed', format(stat(data, 'failed'))],
      ['Input tokens', format(stat(data, 'input_tokens'))],
      ['Cached input tokens', format(stat(data, 'cached_input_tokens'))],
      ['Output tokens', format(stat(data, 'output_tokens'))],
      ['Output tokens per second', format(stat(data, 'output_tokens') / seconds)],
      ['Estimated cost', `$${format(stat(data, 'cost_usd') + probeUsd)}`],
    ],
    tables: [
      [
        ['Served requests', ...Object.values(PERCENTILES), 'max'],
        ...trends.map(([metric, title]) => [
          title,
          ...[...Object.keys(PERCENTILES), 'max'].map((name) => format(stat(data, metric, name))),
        ]),
      ],
      [['Outcome', 'requests'], ...outcomeRows(data)],
      [
        ['Threshold', 'value', 'result'],
        ...thresholds.map(({ metric, rule, value, result }) => [`${metric}: ${rule}`, result === 'no data' ? '' : format(value), result]),
      ],
    ],
    axis: plan.axis,
    charts: charts(data, plan.axis.labels, trends),
  };
}

/** @param {Data} data */
function outcomeRows(data) {
  return data.root_group.checks
    .map(({ name, passes, fails }) => ({ name, requests: passes + fails }))
    .sort((a, b) => b.requests - a.requests)
    .map(({ name, requests }) => [name.replace(' ', ': '), format(requests)]);
}

/**
 * @param {Data} data
 * @returns {import('./headline.js').Threshold[]}
 */
function thresholdsOf(data) {
  const metrics = Object.keys(data.metrics).sort();
  return metrics.flatMap((metric) => {
    // k6 passes a threshold on a percentile of no samples.
    const success = metric in TRENDS && !stat(data, metric) ? 'no data' : 'passed';
    return Object.entries(data.metrics[metric].thresholds ?? {}).map(([rule, { ok }]) => ({
      metric,
      rule,
      value: stat(data, metric, rule.split(/[<=>]/)[0]),
      result: ok ? success : 'FAILED',
    }));
  });
}

/**
 * @param {Data} data
 * @param {string[]} labels
 * @param {[string, string][]} trends
 * @returns {Chart[]}
 */
function charts(data, labels, trends) {
  const steps = (/** @type {string} */ metric) => labels.map((_, step) => `${metric}{step:${step}}`);
  const counts = (/** @type {string} */ metric) => steps(metric).map((it) => stat(data, it));
  const failedOver = counts('failed_over');
  const cacheHits = counts('cache_hits');
  const requests = [
    { name: 'served', values: counts('served').map((all, step) => all - failedOver[step] - cacheHits[step]) },
    { name: 'served by another provider', values: failedOver },
    { name: 'refused', values: counts('refused') },
    { name: 'failed', values: counts('failed') },
    { name: 'served from the cache', values: cacheHits },
  ];
  const percentiles = (/** @type {string} */ metric) =>
    Object.entries(PERCENTILES).map(([key, name]) => ({
      name,
      values: steps(metric).map((it) => (stat(data, it) ? stat(data, it, key) : undefined)),
    }));
  return [
    { title: 'Requests', isStacked: true, series: requests },
    ...trends.map(([metric, title]) => ({ title, isStacked: false, series: percentiles(metric) })),
  ];
}

/**
 * The summary for a terminal.
 * @param {Summary} summary
 */
export function text({ name, hasPassed, conclusion, about, totals, tables }) {
  const width = Math.max(...tables.flat().map(([first]) => first.length));
  const line = (/** @type {string[]} */ [first, ...rest]) =>
    `  ${first.padEnd(width)}${rest.map((cell) => cell.padStart(12)).join('')}\n`;
  const head = `\n${name}: ${hasPassed ? 'passed' : 'FAILED'}. ${conclusion}\n${about}\n`;
  return [head, ...[totals, ...tables].map((rows) => rows.map(line).join(''))].join('\n');
}
