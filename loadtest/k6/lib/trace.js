// Reads a CSV file of arrival times and token counts.

/**
 * @typedef {object} Row one request
 * @property {number} second since the first request
 * @property {number} input all tokens of the prompt
 * @property {number} output
 * @property {number} cached the part of the input that the provider has read from its cache
 */

const MAX_ROWS = 200_000;
const MAX_TOKENS = 2_000_000;

/**
 * @param {string} text
 * @returns {Row[]} in the order of their arrival
 */
export function parseTrace(text) {
  if (text.includes('\0')) throw new Error('TRACE is not UTF-8 text, perhaps UTF-16: save it as UTF-8');
  const lines = text.split(/\r\n|\r|\n/).map((line, index) => ({
    number: index + 1,
    cells: line.split(/[,;\t]/).map((cell) => cell.replace(/["\uFEFF]/g, '').trim().toLowerCase()),
  }));
  const [head, ...records] = lines.filter(({ cells }) => cells.some(Boolean));
  const missing = ['second', 'input', 'output'].filter((name) => !head?.cells.includes(name));
  if (missing.length) throw new Error(`TRACE lacks the columns ${missing.join(', ')}: its first line must name them`);
  if (!records.length || records.length > MAX_ROWS) throw new Error(`TRACE has ${records.length} requests, but needs 1 to ${MAX_ROWS}`);

  const rows = records.map(({ number, cells }) => {
    const read = (/** @type {string} */ name, most = MAX_TOKENS, fallback = Number.NaN) => {
      const cell = cells[head.cells.indexOf(name)];
      const value = cell ? Number(cell) : fallback;
      if (!(value >= 0 && value <= most)) throw new Error(`TRACE, line ${number}: ${name} must be a number from 0 to ${most}, not "${cell ?? ''}"`);
      return value;
    };
    const input = Math.round(read('input'));
    return { second: read('second', 1e10), input, output: Math.max(1, Math.round(read('output'))), cached: Math.round(read('cached', input, 0)) };
  });
  rows.sort((one, other) => one.second - other.second);
  return rows.map((row) => ({ ...row, second: row.second - rows[0].second }));
}
