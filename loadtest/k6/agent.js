// Coding agents: each sends its growing conversation again in every turn, in Anthropic's protocol as Claude Code does.
import exec from 'k6/execution';
import { firstMessage, newRunId } from './lib/prompts.js';
import { scenario } from './lib/scenario.js';
import { count, settings } from './lib/settings.js';

const turns = count('TURNS', 5);
const LINE = '    if (order.status === "open") total += price(order.items[index]);\n';
const file = LINE.repeat(Math.ceil((count('CONTEXT_KB', 40) * 1000) / turns / LINE.length));
const tools = ['read_file', 'write_file', 'list_directory', 'search', 'run_tests'].map((name) => ({
  name,
  description: `Runs ${name} in the repository.`,
  input_schema: { type: 'object', properties: { path: { type: 'string' } }, required: ['path'] },
}));

/**
 * @param {string} runId
 * @param {number} agent
 * @param {number} turn
 */
function conversation(runId, agent, turn) {
  const calls = Array.from({ length: turn }, (_, it) => `toolu_${it}`).flatMap((id, it) => [
    { role: 'assistant', content: [{ type: 'tool_use', id, name: 'read_file', input: { path: `src/${it}.js` } }] },
    { role: 'user', content: [{ type: 'tool_result', tool_use_id: id, content: file }] },
  ]);
  const messages = [{ role: 'user', content: firstMessage(runId, agent, 'Review this module, and explain what it does.') }, ...calls];
  return { system: 'You are a coding agent.', tools, messages, max_tokens: settings.maxTokens, stream: true };
}

const run = scenario({
  name: 'agent',
  load: { executor: 'per-vu-iterations', vus: count('AGENTS', 2), iterations: turns, maxDuration: '24h' },
  axis: {
    title: 'Turn',
    labels: Array.from({ length: turns }, (_, it) => String(it + 1)),
    step: () => exec.vu.iterationInScenario,
  },
  largestBody: JSON.stringify(conversation(newRunId(), 0, turns)).length,
});

export const { options, handleSummary } = run;
export { probe as setup } from './lib/probe.js';

/** @param {import('./lib/probe.js').Model} model */
export default function (model) {
  run.measure(model, { path: '/v1/messages', body: conversation(model.runId, exec.vu.idInTest, exec.vu.iterationInScenario + 1) });
}
