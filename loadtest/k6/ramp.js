// Raises the rate of streams in steps, and finds the one at which the deployment saturates.
import { format, stat } from './lib/figures.js';
import { chat } from './lib/gateway.js';
import { clientsFor, elapsedSeconds, scenario } from './lib/scenario.js';
import { count, number, settings } from './lib/settings.js';

const STEPS = 10;
const highest = number('RATE', 5, 1);
const stepSeconds = count('SECONDS', 60) / STEPS;
const rates = Array.from({ length: STEPS }, (_, step) => (highest * (step + 1)) / STEPS);

// Smaller differences between steps are noise.
const NOISE_MS = 50;

/**
 * Compares a step with the fastest earlier one, because the first may be empty or include a cold start.
 * @param {import('./lib/summary.js').Data} data
 * @param {string} metric
 * @param {number} step
 */
function hasDoubled(data, metric, step) {
  const medians = rates.map((_, index) => stat(data, `${metric}{step:${index}}`, 'med'));
  return medians[step] > 2 * Math.min(...medians.slice(0, step).filter(Boolean)) + NOISE_MS;
}

/** @param {import('./lib/summary.js').Data} data */
function conclusion(data) {
  for (const [step, rate] of rates.entries()) {
    const [served, refused, failed] = ['served', 'refused', 'failed'].map((it) => stat(data, `${it}{step:${step}}`));
    const wait = stat(data, `time_to_first_token{step:${step}}`, 'p(95)');
    const at = `at ${format(rate)} requests per second`;
    if (refused + failed > served / 100) return `Saturated ${at}: ${refused} were refused and ${failed} failed.`;
    if (hasDoubled(data, 'time_to_first_token', step)) return `Saturated ${at}: the time to the first token has doubled.`;
    if (hasDoubled(data, 'response_time', step)) return `Saturated ${at}: the time of a whole response has doubled.`;
    if (wait > settings.maxFirstTokenMs) return `Too slow ${at}: the first token took ${format(wait)} ms at p95.`;
    if (served + 2 < 0.9 * rate * stepSeconds) return `The load stopped growing ${at}: raise CLIENTS or MAX_USD.`;
  }
  if (!stat(data, `response_time{step:${STEPS - 1}}`)) return 'The capacity is unknown: no provider served a request of the last step.';
  return `Not saturated at ${format(highest)} requests per second. Raise RATE to find the limit.`;
}

const run = scenario({
  name: 'ramp',
  load: {
    executor: 'ramping-arrival-rate',
    timeUnit: '10s',
    stages: rates.flatMap((rate) => [0, stepSeconds].map((it) => ({ target: Math.round(rate * 10), duration: `${it}s` }))),
    preAllocatedVUs: clientsFor(highest),
  },
  axis: { title: 'Requests per second', labels: rates.map(format), step: () => Math.floor(elapsedSeconds() / stepSeconds) },
  // More load on a saturated deployment would only harm its other users.
  thresholds: { checks: [{ threshold: 'rate>0.8', abortOnFail: true, delayAbortEval: `${2 * stepSeconds}s` }] },
  conclusion,
});

export const { options, handleSummary } = run;
export { probe as setup } from './lib/probe.js';

/** @param {import('./lib/probe.js').Model} model */
export default function (model) {
  run.measure(model, chat(model, true));
}
