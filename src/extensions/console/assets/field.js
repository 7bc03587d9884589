// Keys, values and headers as JSON, text or hex.

/** @import { Child, Field, Maybe } from './types' */
import { option } from './caller.js'
import { h } from './dom.js'
import { hex, printable, printableLines } from './format.js'
import { muted, tag } from './widgets.js'

const PREVIEW_CHARACTERS = 240
const HEX_BYTES_MAX = 65536
/** Larger documents are shown as text. */
const JSON_CHARACTERS_MAX = 262144
const INDENT_MAX = 32

/** Kafka's serializers for numbers, each with its label. */
export const NUMBER_FORMATS = [['int', 'Integer'], ['long', 'Long'], ['double', 'Double'], ['short', 'Short'], ['float', 'Float']]

/**
 * The number formats in a page's address, as the API takes them.
 * @param {URLSearchParams} query
 */
export const formatsOf = (query) => ({ key_format: query.get('key_format'), value_format: query.get('value_format') })

/** @param {URLSearchParams} query */
export const formatFlags = (query) => [...option('--key-format', query.get('key_format')), ...option('--value-format', query.get('value_format'))]

/** @param {Field} field */
function bytesOf({ data, encoding }) {
  return encoding === 'utf8' ? new TextEncoder().encode(data) : Uint8Array.from(atob(data), (one) => one.charCodeAt(0))
}

/**
 * One line, for a table. A mark follows if some of the field is left out.
 * @param {Maybe<Field>} field
 * @param {string} whenNull
 * @param {number} [characters] the most that are shown
 * @returns {Child}
 */
export function preview(field, whenNull, characters = PREVIEW_CHARACTERS) {
  if (field === null) return muted(whenNull)
  const { data, truncated } = field.decoded ?? field
  const start = data.slice(0, characters)
  const mark = (truncated || start.length < data.length) && muted('…')
  if (field.decoded) return [printable(start), mark]
  if (field.bytes === 0) return muted('empty')
  if (field.encoding === 'utf8' && !field.decode_error) return [printable(start), mark]
  return [field.decode_error ? tag('not decoded', 'warn') : tag('binary'), ' ', [...bytesOf({ ...field, data: start })].map(hex).join(' '), mark]
}

/**
 * The ways to show a field, best first.
 * @param {Field} field
 */
export function formsOf({ data, encoding, truncated, decoded, decode_error: error }) {
  if (decoded) return ['Decoded', 'Hex']
  if (error && encoding === 'utf8') return ['Hex', 'Text']
  if (encoding === 'base64') return ['Hex', 'Base64']
  try {
    if (!truncated && data.length <= JSON_CHARACTERS_MAX && typeof JSON.parse(data) === 'object') return ['JSON', 'Text', 'Hex']
  } catch {
    // Not JSON.
  }
  return ['Text', 'Hex']
}

/**
 * Indents valid JSON token by token. Parsing it would round large numbers and reorder keys.
 * @param {string} text
 */
function highlighted(text) {
  const tokens = text.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g) ?? []
  let depth = 0
  const newline = () => `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`
  return tokens.map((token, index) => {
    if (token === '{' || token === '[') depth += 1
    if (token === '}' || token === ']') depth -= 1
    if (token === '{' || token === '[' || token === ',') return token + newline()
    if (token === '}' || token === ']') return newline() + token
    if (token === ':') return ': '
    if ('{['.includes(token[0])) return token.replace(/\s/g, '')
    const kind = token[0] !== '"' ? 'literal' : tokens[index + 1] === ':' ? 'key' : 'string'
    return h('span', { class: `json-${kind}` }, printable(token))
  })
}

/** @param {Uint8Array} all */
function hexDump(all) {
  const lines = []
  for (let at = 0; at < Math.min(all.length, HEX_BYTES_MAX); at += 16) {
    const row = [...all.subarray(at, at + 16)]
    const text = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('')
    lines.push(`${at.toString(16).padStart(6, '0')}  ${row.map(hex).join(' ').padEnd(47)}  ${text}`)
  }
  return [...lines, ...(all.length > HEX_BYTES_MAX ? ['…'] : [])].join('\n')
}

/**
 * @param {Field} field
 * @param {string} form one of `formsOf(field)`
 * @returns {Child}
 */
export function inFull(field, form) {
  if (form === 'Decoded' && field.decoded) {
    const { truncated, data } = field.decoded
    return inFull(field.decoded, truncated || data.length > JSON_CHARACTERS_MAX ? 'Text' : 'JSON')
  }
  const content = form === 'JSON' ? highlighted(field.data) : form === 'Hex' ? hexDump(bytesOf(field)) : printableLines(field.data)
  return h('pre', {}, content)
}
