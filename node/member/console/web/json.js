// Reads JSON without losing the digits of large numbers.

const STRING = '"[^"\\\\]*(?:\\\\.[^"\\\\]*)*"';
const STRING_OR_NUMBER = new RegExp(`${STRING}|-?\\d[\\d.eE+-]*`, 'g');
const TOKEN = new RegExp(`${STRING}|[{}[\\],:]|[^\\s{}[\\],:"]+`, 'g');
const MAX_INDENT = 24;

/** Returns integers beyond 53 bits as strings. @param {string} text @returns {any} */
export function parse(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const isLarge = (/** @type {string} */ token) => /^-?\d{16,}$/.test(token) && !Number.isSafeInteger(Number(token));
  return JSON.parse(text.replace(STRING_OR_NUMBER, (token) => (isLarge(token) ? `"${token}"` : token)));
}

/** Whether the text is a JSON object or array. @param {string} text */
export function isDocument(text) {
  try {
    return /^\s*[{[]/.test(text) && Boolean(JSON.parse(text));
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON. Only white space changes: numbers, escapes and repeated names stay as they are.
 * @param {string} text
 * @returns {Generator<{kind: 'name' | 'string' | 'literal' | 'mark', text: string}>}
 */
export function* indented(text) {
  let [depth, previous] = [0, ''];
  const colon = /\s*:/y;
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    const [closes, hasOpened] = [token === '}' || token === ']', previous === '{' || previous === '['];
    depth += Number(hasOpened) - Number(closes);
    if (closes !== hasOpened || previous === ',') yield { kind: 'mark', text: `\n${'  '.repeat(Math.min(depth, MAX_INDENT))}` };
    colon.lastIndex = index + token.length;
    if (token.startsWith('"')) yield { kind: colon.test(text) ? 'name' : 'string', text: token };
    else yield { kind: '{}[],:'.includes(token) ? 'mark' : 'literal', text: token === ':' ? ': ' : token };
    previous = token;
  }
}
