// Requests without streaming, at a fixed rate.
import { chat } from './lib/gateway.js';
import { byTime, fixedRate, scenario } from './lib/scenario.js';
import { count, number, settings } from './lib/settings.js';

const seconds = count('SECONDS', 30);
const run = scenario({
  name: 'unary',
  load: fixedRate(number('RATE', 1, 0.01), seconds),
  axis: byTime(seconds),
  // The first token arrives with the whole response.
  maxResponseMs: settings.maxFirstTokenMs,
});

export const { options, handleSummary } = run;
export { probe as setup } from './lib/probe.js';

/** @param {import('./lib/probe.js').Model} model */
export default function (model) {
  run.measure(model, chat(model, false));
}
