// A batch job asks for more than a shared limit allows. A second key, which asks for little, must still be served.
import exec from 'k6/execution';
import { Rate } from 'k6/metrics';
import { format, stat } from './lib/figures.js';
import { chat } from './lib/gateway.js';
import { probe } from './lib/probe.js';
import { elapsedSeconds, fixedRate, scenario } from './lib/scenario.js';
import { count, number, settings } from './lib/settings.js';

const batchKey = __ENV.BATCH_KEY?.trim();
const rate = number('RATE', 0.5, 0.01);
const totalRate = rate + number('BATCH_RATE', 20, 0.01);
// The batch job may take all of an idle limit, and the other key gets its share as that usage leaves the window.
const warmUpSeconds = Math.round(number('WARM_UP_SECONDS', 60));

const otherUnserved = new Rate('other_key_unserved');
const batchHeldBack = new Rate('batch_held_back');

/** Both keys share one sequence of iterations, on which the spending cap relies. */
function isBatchRequest() {
  const iteration = exec.scenario.iterationInTest;
  return Math.floor(((iteration + 1) * rate) / totalRate) === Math.floor((iteration * rate) / totalRate);
}

const isWarm = () => elapsedSeconds() >= warmUpSeconds;

export function setup() {
  if (!batchKey || batchKey === settings.key) exec.test.abort('BATCH_KEY must be a second key that shares a limit with API_KEY');
  return probe();
}

/** @param {import('./lib/summary.js').Data} data */
function conclusion(data) {
  const heldBack = stat(data, 'batch_held_back', 'rate');
  if (!heldBack) return 'No limit held the batch job back, so the run shows nothing: raise BATCH_RATE.';
  const served = stat(data, 'other_key_unserved', 'fails');
  const unserved = stat(data, 'other_key_unserved', 'passes');
  const advice = unserved ? ' Check that the limit has `fair: true`, and that RATE is below the share of API_KEY.' : '';
  return (
    `While ${format(100 * heldBack)} % of the batch job's requests were held back, ` +
    `the other key had ${format(served)} of ${format(served + unserved)} served.${advice}`
  );
}

const run = scenario({
  name: 'fairness',
  load: fixedRate(totalRate, warmUpSeconds + count('SECONDS', 60)),
  axis: {
    title: 'Key',
    labels: ['other, warm-up', 'batch, warm-up', 'other', 'batch'],
    step: () => 2 * Number(isWarm()) + Number(isBatchRequest()),
  },
  thresholds: {
    other_key_unserved: [`rate<=${number('MAX_UNSERVED_PERCENT', 1) / 100}`],
    batch_held_back: ['rate>0'],
    failed: ['count==0'],
    unserved: [],
  },
  // The batch job may wait in a queue.
  mayWaitInGateway: true,
  conclusion,
});

export const { options, handleSummary } = run;

/** @param {ReturnType<typeof setup>} model */
export default function (model) {
  const isMeasured = isWarm();
  const { outcome } = run.measure(model, { ...chat(model, false), key: isBatchRequest() ? batchKey : settings.key });
  if (!isMeasured) return;
  if (isBatchRequest()) batchHeldBack.add(outcome === 'refused');
  else otherUnserved.add(outcome !== 'served');
}
