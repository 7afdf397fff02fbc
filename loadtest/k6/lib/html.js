// The report as one HTML file, with SVG charts and without scripts or outside resources.
import { format } from './figures.js';

/** @typedef {import('./summary.js').Chart} Chart */

const STYLE = `
:root { color-scheme: light dark; --line: #8884; --muted: light-dark(#586069, #a5adb7); }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 76rem; margin: 2rem auto; padding: 0 1rem;
  background: light-dark(#f5f6f8, #111418); overflow-wrap: break-word; }
h1 { margin: 0; font-size: 1.6rem; } h2 { margin: 0; font-size: 1rem; }
.passed { color: light-dark(#16753a, #5bd17f); } .FAILED { color: light-dark(#c21f30, #ff7b86); }
.muted, dt, th { color: var(--muted); }
dl, main { display: grid; gap: 1rem; margin: 1rem 0; }
dl { grid-template-columns: repeat(auto-fit, minmax(12rem, 1fr)); }
main { grid-template-columns: repeat(auto-fit, minmax(min(28rem, 100%), 1fr)); }
section, dl div { background: light-dark(#fff, #1b2027); border: 1px solid var(--line); border-radius: 8px; padding: .8rem 1rem; }
dl div { display: grid; align-content: space-between; } dt { font-size: .85rem; } dd { margin: 0; font-size: 1.4rem; font-weight: 600; }
table { width: 100%; border-collapse: collapse; font-variant-numeric: tabular-nums; }
th, td { text-align: right; padding: .3rem 0 .3rem .5rem; } td { border-top: 1px solid var(--line); }
tr > :first-child { text-align: left; padding-left: 0; overflow-wrap: anywhere; }
svg { width: 100%; font-size: 11px; } text { fill: var(--muted); } line { stroke: var(--line); }
small { margin-right: 1rem; white-space: nowrap; }`;

const COLORS = ['#3478d4', '#1fa892', '#e0960f', '#d63c4a', '#8a63d2'];
const PLOT = { left: 52, top: 12, width: 496, height: 170 };

/** @param {string} text */
const escaped = (text) => text.replace(/[&<>"]/g, (it) => `&#${it.charCodeAt(0)};`);

/** @param {import('./summary.js').Summary} summary */
export function html({ name, hasPassed, conclusion, about, totals, tables, axis, charts }) {
  const result = hasPassed ? 'passed' : 'FAILED';
  const sections = [...charts.map((it) => chart(it, axis)), ...tables.map(table)];
  return `<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>Tyr load test: ${name}</title><style>${STYLE}</style>
<header><h1>Load test “${name}”: <span class="${result}">${result}</span></h1>
<p>${escaped(conclusion)}</p>
<p class="muted">${escaped(about)} Ended ${new Date().toUTCString()}.</p>
<dl>${totals.map(([title, value]) => `<div><dt>${title}</dt><dd>${value}</dd></div>`).join('')}</dl></header>
<main>${sections.map((it) => `<section>${it}</section>`).join('\n')}</main></html>\n`;
}

/** @param {string[][]} rows */
function table([head, ...rows]) {
  const cell = (/** @type {string} */ it) => `<td${/^(passed|FAILED)$/.test(it) ? ` class="${it}"` : ''}>${escaped(it)}</td>`;
  const body = rows.map((row) => `<tr>${row.map(cell).join('')}</tr>`).join('');
  return `<table><tr>${head.map((it) => `<th>${it}</th>`).join('')}</tr>${body}</table>`;
}

/**
 * Round values from zero to at least `highest`.
 * @param {number} highest
 */
function ticksFor(highest) {
  const power = 10 ** Math.floor(Math.log10(highest / 5));
  const distance = power * ([1, 2, 5].find((it) => it * power * 5 >= highest) ?? 10);
  return Array.from({ length: Math.ceil(highest / distance) + 1 }, (_, it) => it * distance);
}

/**
 * @param {Chart} chart
 * @param {import('./scenario.js').Axis} axis
 */
function chart({ title, isStacked, series }, { labels, title: axisTitle }) {
  /** @type {(index: number, step: number) => number} */
  const topOf = (index, step) =>
    series.slice(isStacked ? 0 : index, index + 1).reduce((sum, it) => sum + (it.values[step] ?? 0), 0);
  const ticks = ticksFor(Math.max(...labels.map((_, step) => topOf(series.length - 1, step))) || 1);
  const band = PLOT.width / labels.length;
  const x = (/** @type {number} */ step) => PLOT.left + band * (step + 0.5);
  const y = (/** @type {number} */ value) => PLOT.top + PLOT.height * (1 - value / ticks[ticks.length - 1]);

  const grid = ticks.map(
    (it) => `<line x1="${PLOT.left}" x2="${PLOT.left + PLOT.width}" y1="${y(it)}" y2="${y(it)}"/>
      <text x="${PLOT.left - 6}" y="${y(it) + 4}" text-anchor="end">${format(it)}</text>`,
  );
  const every = Math.ceil((20 + 6 * Math.max(...labels.map((it) => it.length))) / band);
  const names = labels.map((it, step) => (step % every ? '' : `<text x="${x(step)}" y="${y(0) + 16}">${escaped(it)}</text>`));
  const marks = series.map(({ name, values }, index) => {
    const points = values.flatMap((value, step) => (value ? [{ value, at: x(step), top: y(topOf(index, step)) }] : []));
    const shapes = points.map(({ value, at, top }) => {
      const tooltip = `<title>${name}: ${format(value)}</title>`;
      return isStacked
        ? `<rect x="${at - band * 0.4}" y="${top}" width="${band * 0.8}" height="${y(0) - y(value)}">${tooltip}</rect>`
        : `<circle cx="${at}" cy="${top}" r="3">${tooltip}</circle>`;
    });
    const path = points.map(({ at, top }) => `${at},${top}`).join(' ');
    const line = isStacked ? '' : `<polyline points="${path}" fill="none" stroke="${COLORS[index]}" stroke-width="2"/>`;
    return `<g fill="${COLORS[index]}">${line}${shapes.join('')}</g>`;
  });
  const legend = series.map(({ name }, index) => `<small><b style="color:${COLORS[index]}">■</b> ${name}</small>`);
  return `<h2>${title}</h2><svg viewBox="0 0 560 222" role="img" aria-label="${title}" text-anchor="middle">
    ${[...grid, ...names, ...marks.reverse()].join('')}<text x="300" y="216">${axisTitle}</text></svg>${legend.join(' ')}`;
}
