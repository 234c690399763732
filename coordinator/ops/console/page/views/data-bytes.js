// Keys and values are bytes. The Data view holds them as binary strings, with one character for each byte, as atob
// returns them. This module converts them, and shows them as text. Nothing here makes HTML.

const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function toArray(binary) {
  const array = new Uint8Array(binary.length);
  for (let i = 0; i < array.length; i++) array[i] = binary.charCodeAt(i);
  return array;
}

export function fromArray(array) {
  const step = 8192; // a call takes a limited number of arguments
  let binary = '';
  for (let i = 0; i < array.length; i += step) binary += String.fromCharCode(...array.subarray(i, i + step));
  return binary;
}

export const fromText = (text) => fromArray(new TextEncoder().encode(text));

// orNull returns the result of convert, or null if its input is not valid.
export function orNull(convert) {
  try {
    return convert();
  } catch {
    return null;
  }
}

// toText returns null if the bytes are not UTF-8.
export const toText = (binary) => orNull(() => strictDecoder.decode(toArray(binary)));
export const isJSON = (text) => orNull(() => [JSON.parse(text)]) !== null;

// member returns the bytes of an object's NAME or NAME_base64, or undefined.
export function member(object, name) {
  if (object[name] !== undefined) return fromText(object[name]);
  return object[`${name}_base64`] === undefined ? undefined : atob(object[`${name}_base64`]);
}

// asMember is the reverse of member.
export function asMember(name, binary) {
  const text = toText(binary);
  return text === null ? { [`${name}_base64`]: btoa(binary) } : { [name]: text };
}

const hex = (byte) => byte.charCodeAt(0).toString(16).padStart(2, '0');
const escaped = (binary) => [...binary].map((byte) => `\\x${hex(byte)}`).join('');

// ESCAPE matches the escapes that label writes: those of a backslash, and of bytes that are not printable ASCII.
// Anything else stands for itself, such as the \x64 of a Windows path.
const ESCAPE = /\\x(?:[0189a-fA-F][\da-fA-F]|5[cC]|7[fF])/g;

// UTF8 matches a character outside ASCII in valid UTF-8 (RFC 3629).
const UTF8 = [
  /[\xc2-\xdf][\x80-\xbf]/,
  /(?:\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|[\xe1-\xec\xee\xef][\x80-\xbf])[\x80-\xbf]/,
  /(?:\xf0[\x90-\xbf]|\xf4[\x80-\x8f]|[\xf1-\xf3][\x80-\xbf])[\x80-\xbf]{2}/,
].map(({ source }) => source).join('|');

// UNUSUAL matches a run of such characters, any other byte that is not printable, and a backslash that looks like an escape.
const UNUSUAL = new RegExp(`((?:${UTF8})+)|[^ -~]|(?=${ESCAPE.source}).`, 'g');

// INVISIBLE matches the characters that are not printable. A joiner between two printable ones is part of an emoji or a word.
const INVISIBLE = /(?!(?<=\P{C})[\u200c\u200d]\P{C})[\p{C}\p{Zl}\p{Zp}]/gu;

// label shows a key. Bytes that are invisible or not UTF-8 become \xNN, so different keys have different labels.
export const label = (key) => key.replace(UNUSUAL, (binary, run) => (
  run ? toText(run).replace(INVISIBLE, (character) => escaped(fromText(character))) : escaped(binary)));

// parseLabel is the reverse of label, for what the user types.
export const parseLabel = (text) => fromText(text).replace(ESCAPE, (escape) => String.fromCharCode(parseInt(escape.slice(2), 16)));

// escapesIn returns the escapes in typed text, apart from those of a backslash.
export const escapesIn = (text) => [...new Set(text.match(ESCAPE))].filter((escape) => parseLabel(escape) !== '\\');

// shellWord quotes bytes for a command line.
export function shellWord(binary) {
  if (/^[\w/.:-]+$/.test(binary)) return binary;
  const text = toText(binary);
  if (text === label(binary) && !text.includes("'")) return `'${text}'`;
  return `$'${binary.replace(/[\\']|[^\\']+/g, (part) => (/[\\']/.test(part) ? escaped(part) : label(part)))}'`;
}

// MAX_EDITED is the size of the largest text in the editor, in bytes. Browsers become slow with more.
const MAX_EDITED = 1 << 20;

// whyNotEditable explains why a value would not survive the editor byte for byte, or returns ''.
export function whyNotEditable({ data, text, encoding }) {
  if (encoding) return `it has the encoding ${encoding}`;
  if (text === null) return 'it is not UTF-8';
  if (data.length > MAX_EDITED) return 'it is larger than 1 MiB';
  if (text.includes('\r')) return 'it has carriage returns (CRLF), which browsers change';
  if (text.includes('\0')) return 'it has NUL bytes';
  return text.startsWith('\ufeff') ? 'it begins with a byte order mark' : '';
}

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;
const MAX_INDENT = 32;

// indentJSON changes only white space. JSON.stringify would round numbers of 64 bits, and reorder or drop members.
export function indentJSON(text) {
  let depth = 0;
  const newline = (change) => `\n${'  '.repeat(Math.min((depth += change), MAX_INDENT))}`;
  return text.match(JSON_TOKEN).map((token) => {
    if (token === '{' || token === '[') return token + newline(1);
    if (token === '}' || token === ']') return newline(-1) + token;
    if (token === ',') return token + newline(0);
    return token === ':' ? ': ' : token;
  }).join('');
}

// dump shows bytes as hexdump does.
export function dump(binary) {
  return (binary.match(/[^]{1,16}/g) ?? []).map((row, i) => {
    const offset = (16 * i).toString(16).padStart(6, '0');
    return `${offset}  ${[...row].map(hex).join(' ').padEnd(47)}  ${row.replace(/[^ -~]/g, '.')}`;
  }).join('\n');
}

// LOOK_AHEAD is how many lines changedLines searches for a line that both texts have.
const LOOK_AHEAD = 50;

// changedLines returns the lines to remove from one text, and to add, to get another. It may name more lines than
// necessary, but never too few.
export function changedLines(before, after) {
  const [old, now] = [before.split('\n'), after.split('\n')];
  while (old.length && old.at(-1) === now.at(-1)) {
    old.pop();
    now.pop();
  }
  const added = (lines) => lines.map((line) => `+ ${line}`);
  const changes = [];
  let next = 0;
  for (const line of old) {
    const skipped = now.slice(next, next + LOOK_AHEAD).indexOf(line);
    changes.push(skipped < 0 ? `− ${line}` : added(now.slice(next, next + skipped)));
    next += skipped + 1;
  }
  return [...changes.flat(), ...added(now.slice(next))];
}
