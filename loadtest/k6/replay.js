// Real traffic: each row of a trace becomes a request with its time, prompt length and output bound.
import { sleep } from 'k6';
import { SharedArray } from 'k6/data';
import exec from 'k6/execution';
import { Counter } from 'k6/metrics';
import { chat } from './lib/gateway.js';
import { firstMessage } from './lib/prompts.js';
import { byTime, elapsedSeconds, scenario } from './lib/scenario.js';
import { count, number } from './lib/settings.js';
import { readTrace } from './lib/trace.js';

// One token in common vocabularies.
const WORD = ' sea';
// The bytes of a request besides those words, at most.
const FRAME_BYTES = 500;
const LATE_SECONDS = 1;

const path = __ENV.TRACE || './traces/azure-conv.csv';
const speed = number('SPEED', 1, 0.001);
const seconds = number('SECONDS', Number.POSITIVE_INFINITY, 0.001);
// k6 runs this file again for each client, for the setup and for the summary. Only the first run fills shared arrays, and
// it cannot wait inside their functions, so an empty one tells whether the trace has to be read.
let isFirstRun = false;
new SharedArray('first run', () => {
  isFirstRun = true;
  return [];
});
const trace = isFirstRun ? await readTrace(path, () => open(path)) : [];
const rows = new SharedArray('trace', () => {
  const sum = { bytes: 0, output: 0 };
  return trace
    .filter((row) => row.second / speed < seconds)
    .map((row) => {
      sum.bytes += row.input * WORD.length + FRAME_BYTES;
      sum.output += row.output;
      return { ...row, second: row.second / speed, sum: { ...sum } };
    });
});
const late = new Counter('late_requests');

const run = scenario({
  name: 'replay',
  // Unlike the executors for rates, this one lets each request have its own time.
  load: { executor: 'shared-iterations', vus: Math.min(rows.length, count('CLIENTS', 200)), iterations: rows.length, maxDuration: '720h' },
  axis: byTime(rows[rows.length - 1].second + 1),
  sentSoFar: () => rows[exec.scenario.iterationInTest].sum,
  thresholds: { late_requests: ['count==0'] },
});

export const { options, handleSummary } = run;
export { probe as setup } from './lib/probe.js';

/** @param {import('./lib/probe.js').Model} model */
export default function (model) {
  const index = exec.scenario.iterationInTest;
  const { second, input, output, cached } = rows[index];
  const early = second - elapsedSeconds();
  sleep(Math.max(0, early));
  late.add(Number(early < -LATE_SECONDS));
  // All cached parts begin alike, so a provider can find them in its cache. The rest is unique.
  const shared = cached ? model.runId + WORD.repeat(cached) : '';
  const own = firstMessage(model.runId, index, 'Write about this for as long as you may:');
  const prompt = shared + own + WORD.repeat(Math.max(0, input - cached - Math.ceil(own.length / WORD.length)));
  run.measure(model, chat(model, true, prompt, output));
}
