// Reads and formats the figures of a run.

/** @param {number} value */
export function format(value) {
  if (value < 100) return value.toFixed(Math.min(9, 2 - Math.floor(Math.log10(value)))).replace(/\.?0+$/, '');
  return String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ',');
}

/**
 * @param {import('./summary.js').Data} data
 * @param {string} metric
 */
export const stat = (data, metric, name = 'count') => data.metrics[metric]?.values[name] ?? 0;
