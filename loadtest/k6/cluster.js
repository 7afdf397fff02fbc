// The former name of limits.js for several nodes.
export { burst, default, handleSummary, options, setup } from './limits.js';
