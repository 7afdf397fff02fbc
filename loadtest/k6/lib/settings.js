// The variables that all scenarios read. docs/load-testing.md describes them.

/**
 * @param {string} name
 * @param {number} fallback
 */
export function number(name, fallback, least = 0) {
  const text = __ENV[name]?.trim();
  const value = text ? Number(text) : fallback;
  if (!(value >= least)) throw new Error(`${name} must be a number of at least ${least}, not "${text}"`);
  return value;
}

/**
 * @param {string} name
 * @param {number} fallback
 */
export const count = (name, fallback) => Math.round(number(name, fallback, 1));

export const settings = {
  nodes: (__ENV.BASE_URL || 'http://127.0.0.1:8080')
    .split(',')
    .map((url) => url.trim().replace(/(\/v1)?\/*$/, ''))
    .filter(Boolean),
  key: __ENV.API_KEY?.trim() ?? '',
  model: __ENV.MODEL?.trim() ?? '',
  maxTokens: count('MAX_TOKENS', count('TOKENS', 64)),
  maxUsd: number('MAX_USD', 1),
  maxFirstTokenMs: number('MAX_FIRST_TOKEN_MS', 10_000),
  timeout: `${count('TIMEOUT_SECONDS', 120)}s`,
};
