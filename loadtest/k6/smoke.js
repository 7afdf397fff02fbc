// A unary request and a stream to each node, twice. All must be served.
import exec from 'k6/execution';
import { chat } from './lib/gateway.js';
import { byNode, scenario } from './lib/scenario.js';
import { settings } from './lib/settings.js';

const run = scenario({
  name: 'smoke',
  load: { executor: 'shared-iterations', vus: 1, iterations: 4 * settings.nodes.length },
  axis: byNode,
  thresholds: { unserved: ['rate==0'] },
});

export const { options, handleSummary } = run;
export { probe as setup } from './lib/probe.js';

/** @param {import('./lib/probe.js').Model} model */
export default function (model) {
  const round = Math.floor(exec.scenario.iterationInTest / settings.nodes.length);
  run.measure(model, chat(model, round % 2 === 1));
}
