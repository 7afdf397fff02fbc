// The sentences at the top of a report: why the run failed, and what it could not measure.
import { format, stat } from './figures.js';

/**
 * @typedef {import('./summary.js').Data} Data
 * @typedef {{metric: string, rule: string, value: number, result: 'passed' | 'FAILED' | 'no data'}} Threshold
 */

/** @type {Record<string, [subject: string, variable: string]>} */
const DURATIONS = {
  time_to_first_token: ['The first token', 'MAX_FIRST_TOKEN_MS'],
  response_time: ['The whole response', 'MAX_RESPONSE_MS'],
  gateway_overhead: ['The gateway itself', 'MAX_OVERHEAD_MS'],
};

/** @param {Data} data */
function unservedRequests(data) {
  const unserved = stat(data, 'refused') + stat(data, 'failed');
  if (!unserved) return 'No request was completed.';
  const [commonest] = [...data.root_group.checks].sort((a, b) => b.fails - a.fails);
  const share = `${format(unserved)} of ${format(unserved + stat(data, 'served'))}`;
  return `${share} requests were not served, most often ${commonest.name.replace(' ', ': ')}.`;
}

/**
 * Returns nothing for a threshold of one scenario, which its conclusion explains.
 * @param {Data} data
 * @param {Threshold} threshold
 */
function reason(data, { metric, rule, value }) {
  if (metric in DURATIONS) {
    const [subject, variable] = DURATIONS[metric];
    return `${subject} took ${format(value)} ms at p95, and ${variable} allows ${format(Number(rule.split('=')[1]))}.`;
  }
  if (['served', 'unserved', 'checks'].includes(metric)) return unservedRequests(data);
  if (metric === 'unexplained_time') {
    const place = "neither in Tyr's timeline nor in the network's round trip";
    return `The overhead is unknown: ${format(value)} ms at the median are ${place}. A node, a proxy or k6 may lack CPU time.`;
  }
  if (metric === 'untimed_responses') return `The overhead is unknown: ${format(value)} responses had no server-timing header with a timeline.`;
  if (metric === 'failed') return `${format(value)} requests failed.`;
  if (metric === 'dropped_iterations') return `${format(value)} requests were not sent, because all CLIENTS were waiting for responses.`;
  if (metric === 'spending_cap_reached') return 'The run stopped at its spending cap: raise MAX_USD.';
  return undefined;
}

/** @param {Data} data */
function caveats(data) {
  const hits = stat(data, 'cache_hits');
  const untimed = stat(data, 'untimed_streams');
  return [
    hits && `${format(hits)} of ${format(stat(data, 'served'))} responses came from Tyr's cache and put no load on a provider.`,
    untimed && `${format(untimed)} streams did not report a first token, so their whole duration counts as the wait for it.`,
  ];
}

/**
 * @param {Data} data
 * @param {Threshold[]} failed
 * @param {string} [conclusion] of the scenario
 */
export function headline(data, failed, conclusion) {
  const reasons = new Set(failed.map((threshold) => reason(data, threshold)));
  return [...reasons, conclusion, ...caveats(data)].filter(Boolean).join(' ');
}
