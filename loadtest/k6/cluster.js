// The former name of limits.js for several nodes.
export { default, handleSummary, options, setup } from './limits.js';
