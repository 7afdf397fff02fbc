// The prompts of the simulated users.
//
// Tyr keeps a conversation on one endpoint, and both Tyr and providers cache what they have seen. Equal prompts would measure one
// replica and its cache, so each conversation begins with a text that no other one has, in this run or an earlier one.
import { count } from './settings.js';

export const PROMPT = 'Describe the sea in plain words, and go on for as long as you may. '.repeat(4);

const conversations = count('CONVERSATIONS', Number.POSITIVE_INFINITY);

export const newRunId = () => Math.random().toString(36).slice(2, 10);

/**
 * @param {string} runId
 * @param {number} conversation
 */
export const firstMessage = (runId, conversation, task = PROMPT) => `${conversation % conversations}-${runId}. ${task}`;
