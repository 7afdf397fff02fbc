// Turns the metrics of a run into the tables and series of its report.
import { settings } from './settings.js';

/**
 * @typedef {object} Data what k6 passes to `handleSummary`
 * @property {Record<string, {values: Record<string, number>, thresholds?: Record<string, {ok: boolean}>}>} metrics
 * @property {{checks: {name: string, passes: number, fails: number}[]}} root_group
 * @property {{testRunDurationMs: number}} state
 * @property {import('./probe.js').Model & {limit?: import('../limits.js').Allowance}} setup_data
 * @typedef {{name: string, values: (number | undefined)[]}} Series
 * @typedef {{title: string, isStacked: boolean, series: Series[]}} Chart
 * @typedef {ReturnType<typeof summarize>} Summary
 */

const TRENDS = {
  time_to_first_token: 'Time to first token (ms)',
  gateway_overhead: 'Gateway overhead (ms)',
  response_time: 'Whole response (ms)',
  tokens_per_second: 'Tokens per second of a stream',
};
const PERCENTILES = { med: 'median', 'p(95)': 'p95', 'p(99)': 'p99' };

/** @param {number} value */
export function format(value) {
  if (value < 100) return value.toFixed(Math.min(9, 2 - Math.floor(Math.log10(value)))).replace(/\.?0+$/, '');
  return String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ',');
}

/**
 * @param {Data} data
 * @param {string} metric
 */
export const stat = (data, metric, name = 'count') => data.metrics[metric]?.values[name] ?? 0;

/**
 * @param {import('./scenario.js').Plan} plan
 * @param {Data} data
 */
export function summarize(plan, data) {
  const seconds = data.state.testRunDurationMs / 1000;
  const { price, probeUsd } = data.setup_data;
  const trends = Object.entries(TRENDS).filter(([metric]) => stat(data, metric) > 0);
  const thresholds = thresholdRows(data);
  return {
    name: plan.name,
    hasPassed: thresholds.every((row) => row.includes('passed')),
    conclusion: plan.conclusion?.(data) ?? '',
    about:
      `Model ${settings.model} ($${format(price.input)} per million input tokens, $${format(price.output)} for output) ` +
      `at ${settings.nodes.join(', ').replace(/\/\/[^/]*@/g, '//')}, for ${format(seconds)} s.`,
    totals: [
      ['Served', format(stat(data, 'served'))],
      ['Refused', format(stat(data, 'refused'))],
      ['Failed', format(stat(data, 'failed'))],
      ['Input tokens', format(stat(data, 'input_tokens'))],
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
      [['Threshold', 'value', 'result'], ...thresholds],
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

/** @param {Data} data */
function thresholdRows(data) {
  const rows = Object.entries(data.metrics).flatMap(([metric, { thresholds = {} }]) =>
    Object.entries(thresholds).map(([rule, { ok }]) => [
      `${metric}: ${rule}`,
      format(stat(data, metric, rule.split(/[<=>]/)[0])),
      ok ? 'passed' : 'FAILED',
    ]),
  );
  return rows.sort();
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
  const requests = [
    { name: 'served', values: counts('served').map((all, step) => all - failedOver[step]) },
    { name: 'served by another provider', values: failedOver },
    { name: 'refused', values: counts('refused') },
    { name: 'failed', values: counts('failed') },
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
