// Raises the rate of streams in steps, and finds the one at which the deployment saturates.
import { chat } from './lib/gateway.js';
import { clientsFor, elapsedSeconds, scenario } from './lib/scenario.js';
import { count, number } from './lib/settings.js';
import { format, stat } from './lib/summary.js';

const STEPS = 10;
const highest = number('RATE', 5, 1);
const stepSeconds = count('SECONDS', 60) / STEPS;
const rates = Array.from({ length: STEPS }, (_, step) => (highest * (step + 1)) / STEPS);

/** @param {import('./lib/summary.js').Data} data */
function conclusion(data) {
  const wait = (/** @type {number} */ step) => stat(data, `time_to_first_token{step:${step}}`, 'med');
  for (const [step, rate] of rates.entries()) {
    const [served, refused, failed] = ['served', 'refused', 'failed'].map((it) => stat(data, `${it}{step:${step}}`));
    const at = `at ${format(rate)} requests per second`;
    if (refused + failed > served / 100) return `Saturated ${at}: ${refused} were refused and ${failed} failed.`;
    if (wait(0) && wait(step) > 2 * wait(0) + 50) return `Saturated ${at}: the time to the first token has doubled.`;
    if (served + 2 < 0.9 * rate * stepSeconds) return `The load stopped growing ${at}: raise CLIENTS or MAX_USD.`;
  }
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
