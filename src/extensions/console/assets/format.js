// Numbers, times, names and commands as text.

/** @import { Maybe, Query } from './types' */

export const UNKNOWN = '–'

const whole = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })
const compact = new Intl.NumberFormat('en-US', { notation: 'compact', maximumFractionDigits: 1 })

/** @param {Maybe<number>} value */
export const count = (value) => (value === null ? UNKNOWN : whole.format(value))

/** @param {number} value */
export const short = (value) => compact.format(value)

/**
 * @param {number} value
 * @param {string} noun
 */
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`

/** @param {Maybe<number>} value */
export function bytes(value) {
  if (value === null) return UNKNOWN
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB']
  const power = Math.min(Math.floor(Math.log10(Math.max(value, 1)) / 3), units.length - 1)
  const scaled = value / 1000 ** power
  return `${Number(scaled.toFixed(power > 0 && scaled < 100 ? 1 : 0))} ${units[power]}`
}

/**
 * A size that was configured. One that no unit gives exactly is marked as rounded.
 * @param {number} value
 */
export function exactBytes(value) {
  const binary = ['KiB', 'MiB', 'GiB', 'TiB'].map((unit, index) => ({ unit, size: 1024 ** (index + 1) }))
  const decimal = ['kB', 'MB', 'GB', 'TB'].map((unit, index) => ({ unit, size: 1000 ** (index + 1) }))
  const exact = [...binary, ...decimal].sort((a, b) => b.size - a.size)
    .find(({ unit, size }) => value >= size && value < 1000 * size && (unit.includes('i') ? value : value * 100) % size === 0)
  if (exact) return `${value / exact.size} ${exact.unit}`
  return value < 1000 ? `${value} B` : `about ${bytes(value)}`
}

/** @type {[string, number][]} */
const TIME_UNITS = [['d', 86400000], ['h', 3600000], ['min', 60000], ['s', 1000], ['ms', 1]]

/**
 * The amount of each unit in a time, from the largest that it has.
 * @param {number} ms
 */
function timeParts(ms) {
  const parts = TIME_UNITS.map(([unit, size], index) => ({ unit, amount: Math.floor((index === 0 ? ms : ms % TIME_UNITS[index - 1][1]) / size) }))
  return parts.slice(parts.findIndex((part) => part.amount > 0))
}

/** @param {{ unit: string, amount: number }[]} parts */
const timeText = (parts) => parts.filter((part) => part.amount > 0).map((part) => `${count(part.amount)} ${part.unit}`).join(' ') || '0 s'

/**
 * A time that was measured, in its two largest units.
 * @param {Maybe<number>} ms
 */
export const duration = (ms) => (ms === null ? UNKNOWN : timeText(timeParts(ms < 1000 ? Math.max(0, ms) : ms - (ms % 1000)).slice(0, 2)))

/**
 * A time that was configured, with nothing left out.
 * @param {number} ms
 */
export const exactDuration = (ms) => timeText(timeParts(ms))

/** @param {Maybe<number>} ms */
export const ago = (ms) => (ms === null ? UNKNOWN : Date.now() - ms < 2000 ? 'just now' : `${duration(Date.now() - ms)} ago`)

/**
 * Local time, as `2026-01-31 14:05:09.042`.
 * @param {number} ms
 */
export function time(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60000)
  if (ms < 0 || Number.isNaN(local.getTime())) return ms === -1 ? UNKNOWN : String(ms)
  return local.toISOString().replace('T', ' ').replace('Z', '')
}

/** @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1)

/** @param {string} format as the registry names it */
export const formatName = (format) => ({ AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' })[format] ?? format

// Control characters, and those that reorder or break the text around them.
const UNPRINTABLE = /[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu

/** @param {string} character */
const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`

/**
 * Text from a client, on one line.
 * @param {string} text
 */
export const printable = (text) => text.replace(UNPRINTABLE, (one) => ({ '\n': '\\n', '\t': '\\t', '\r': '\\r' })[one] ?? escaped(one))

/**
 * The same, with line breaks and tabs kept.
 * @param {string} text
 */
export const printableLines = (text) => text.replace(UNPRINTABLE, (one) => ('\n\t'.includes(one) ? one : printable(one)))

/**
 * One word for bash, zsh and fish, by the rules of `shell_word` in the Rust code.
 * @param {string} text
 */
export function quoted(text) {
  const word = text.replaceAll('\0', '\\0').replace(/\n+$/, (feeds) => '\\n'.repeat(feeds.length))
  if (/^(?!%)[\w@%+:,./-]+$/.test(word)) return word
  if (word.search(UNPRINTABLE) < 0) return `'${word.replace(/['\\]/g, "'\\$&'")}'`
  /** @param {string} character */
  const inOctal = (character) => [...new TextEncoder().encode(character)].map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('')
  return `"$(printf '${word.replace(/[^A-Za-z0-9]/gu, inOctal)}')"`
}

/** @param {number} byte */
export const hex = (byte) => byte.toString(16).padStart(2, '0')

/**
 * A path with the parameters that have a value.
 * @param {string} path
 * @param {Query} query
 */
export function withQuery(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value || value === 0)
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString()
  return text ? `${path}?${text}` : path
}
