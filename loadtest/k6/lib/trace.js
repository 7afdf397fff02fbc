// Reads a CSV file of arrival times and token counts.
import csv from 'k6/experimental/csv';
import fs from 'k6/experimental/fs';

/**
 * @typedef {object} Row one request
 * @property {number} second since the first request
 * @property {number} input all tokens of the prompt
 * @property {number} output
 * @property {number} cached the part of the input that the provider has read from its cache
 */

/** @typedef {{line: number, cells: string[]}} Line */
/** @typedef {{line: number, name: string, text: string}} Cell */

const MAX_ROWS = 200_000;
const MAX_TOKENS = 2_000_000;
const REQUIRED = ['second', 'input', 'output'];
const COLUMNS = [...REQUIRED, 'cached'];
const BYTE_ORDER_MARK_BYTES = 3;

/**
 * @param {string} decimal the mark before the fraction
 * @param {string} thousands the other one of point and comma
 * @returns {(text: string) => number} a reader that gives NaN for what is not a number in this notation
 */
function notation(decimal, thousands) {
  const groups = `[${thousands} '\u2019\u00A0\u202F]`;
  const form = new RegExp(`^(?=[${decimal}]?\\d)(\\d*|[1-9]\\d{0,2}(${groups}\\d{3})+)([${decimal}]\\d*)?(e[+-]?\\d+)?$`, 'i');
  const marks = new RegExp(groups, 'g');
  return (text) => (form.test(text) ? Number(text.replace(marks, '').replace(decimal, '.')) : Number.NaN);
}

const withPoint = notation('.', ',');
const withComma = notation(',', '.');

/**
 * One cell such as 1,200 can be read in two ways, so the other cells have to show which notation the file has.
 *
 * @param {Cell[]} cells
 * @param {string} delimiter
 */
function notationOf(cells, delimiter) {
  const marked = cells.filter(({ text }) => /[.,]/.test(text));
  const point = marked.find(({ text }) => Number.isNaN(withComma(text)) && withPoint(text) >= 0);
  const comma = marked.find(({ text }) => Number.isNaN(withPoint(text)) && withComma(text) >= 0);
  if (point && comma) {
    throw new Error(`TRACE has a decimal point in line ${point.line} ("${point.text}") and a decimal comma in line ${comma.line} ("${comma.text}"): use one of them`);
  }
  if (comma) return withComma;
  // A time such as 1.250 between commas is plain CSV, as programs write it.
  const isPlain = (/** @type {Cell} */ { name, text }) => delimiter === ',' && name === 'second' && text.includes('.');
  const unclear = !point && marked.find((cell) => withPoint(cell.text) >= 0 && !isPlain(cell));
  if (unclear) {
    const { line, name, text } = unclear;
    throw new Error(`TRACE, line ${line}: ${name} "${text}" may be ${withPoint(text)} or ${withComma(text)}: save it without thousands separators, and not with exactly three decimals`);
  }
  return withPoint;
}

/**
 * @param {string} path
 * @param {() => string} readText
 * @returns {Promise<{lines: Line[], delimiter: string}>} the lines that are not blank
 */
async function readCsv(path, readText) {
  const text = readText();
  if (text.includes('\0')) throw new Error('it is not UTF-8 text, perhaps UTF-16 or a workbook: save it as CSV in UTF-8');
  if (text.includes('\r') && !text.includes('\n')) throw new Error('its lines end with CR alone: save it as CSV in UTF-8');
  // Numbers may contain commas, so only the neighbour of a column's name tells the delimiter.
  const delimiter = /(?:^|[,;\t])[\uFEFF "]*(?:second|input|output)[ "]*([,;\t])/im.exec(text)?.[1] ?? ',';
  const file = await fs.open(path);
  if (text.startsWith('\uFEFF')) await file.seek(BYTE_ORDER_MARK_BYTES, fs.SeekMode.Start);
  // `csv.parse` would crash k6 at a malformed line.
  const parser = new csv.Parser(file, { delimiter });

  // The parser skips empty lines and gives no positions, but a message has to name the line that an editor shows.
  const raw = text.split(/\r?\n/);
  const lines = [];
  let passed = 0;
  const onFault = (/** @type {unknown} */ error) => {
    // To the parser, a line of spaces is a row with too few cells.
    if (raw[passed]?.trim() === '') return { done: false, value: [''] };
    throw new Error(`${error}. The first line must name the columns, and each line needs as many cells, separated by ${JSON.stringify(delimiter)}`);
  };
  while (true) {
    while (raw[passed] === '') passed += 1;
    const { done, value } = await parser.next().catch(onFault);
    if (done) return { lines, delimiter };
    const cells = value.map((cell) => cell.trim());
    if (cells.some(Boolean)) lines.push({ line: passed + 1, cells });
    passed += value.join('').split('\n').length;
  }
}

/**
 * @param {string} path
 * @param {() => string} readText opens that file; k6 warns if a module other than the scenario opens a relative path
 * @returns {Promise<Row[]>} in the order of their arrival
 */
export async function readTrace(path, readText) {
  const { lines, delimiter } = await readCsv(path, readText).catch((error) => {
    throw new Error(`TRACE cannot be read: ${error.message ?? error}`);
  });
  const names = lines[0]?.cells.map((name) => name.toLowerCase()) ?? [];
  const records = lines.slice(1);
  const missing = REQUIRED.filter((name) => !names.includes(name));
  if (missing.length) throw new Error(`TRACE lacks the columns ${missing.join(', ')}: its first line must name them`);
  const repeated = COLUMNS.find((name) => names.indexOf(name) !== names.lastIndexOf(name));
  if (repeated) throw new Error(`TRACE has the column ${repeated} twice: remove one`);
  if (!records.length || records.length > MAX_ROWS) throw new Error(`TRACE has ${records.length} requests, but needs 1 to ${MAX_ROWS}`);

  const table = records.map(({ line, cells }) => COLUMNS.map((name) => ({ line, name, text: cells[names.indexOf(name)] ?? '' })));
  const toNumber = notationOf(table.flat(), delimiter);
  const read = (/** @type {Cell} */ { line, name, text }, most = MAX_TOKENS, fallback = Number.NaN) => {
    const value = text ? toNumber(text) : fallback;
    if (!(value <= most)) throw new Error(`TRACE, line ${line}: ${name} must be a number from 0 to ${most}, not "${text}"`);
    return value;
  };
  const rows = table.map(([second, prompt, output, cached]) => {
    const input = Math.round(read(prompt));
    return { second: read(second, 1e10), input, output: Math.max(1, Math.round(read(output))), cached: Math.round(read(cached, input, 0)) };
  });
  rows.sort((one, other) => one.second - other.second);
  return rows.map((row) => ({ ...row, second: row.second - rows[0].second }));
}
