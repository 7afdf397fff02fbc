// Streams at a fixed rate for a long time, to watch an outage, an upgrade or a slow drift.
import { chat } from './lib/gateway.js';
import { byTime, fixedRate, scenario } from './lib/scenario.js';
import { count, number } from './lib/settings.js';

const seconds = count('SECONDS', 1800);
const run = scenario({ name: 'soak', load: fixedRate(number('RATE', 0.2, 0.01), seconds), axis: byTime(seconds) });

export const { options, handleSummary } = run;
export { probe as setup } from './lib/probe.js';

/** @param {import('./lib/probe.js').Model} model */
export default function (model) {
  run.measure(model, chat(model, true));
}
