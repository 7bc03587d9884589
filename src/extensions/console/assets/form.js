// Inputs with labels.

/** @import { Child, Maybe } from './types' */
import { h } from './dom.js'

let lastId = 0

/**
 * @param {string} label
 * @param {HTMLElement} input
 * @param {Child} [hint]
 */
export function labelled(label, input, hint) {
  input.id = `input-${++lastId}`
  if (hint) input.setAttribute('aria-describedby', `${input.id}-hint`)
  return h('div', { class: 'field' }, h('label', { for: input.id }, label), input, hint && h('small', { id: `${input.id}-hint` }, hint))
}

/** @param {Child[]} fields */
export const side = (...fields) => h('div', { class: 'side' }, fields)

/** @param {Record<string, Maybe<string | number | boolean>>} [attributes] */
export const textInput = (attributes) => h('input', { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes })

/** @param {Record<string, Maybe<string | number | boolean>>} [attributes] */
export const textArea = (attributes) => h('textarea', { autocapitalize: 'off', spellcheck: 'false', rows: 2, ...attributes })

/**
 * @param {string[][]} options each a value and its label
 * @param {Maybe<string>} [chosen]
 */
export const choice = (options, chosen) =>
  h('select', {}, options.map(([value, label = value]) => h('option', { value, selected: value === chosen }, label)))

/**
 * @param {string} label
 * @param {boolean} [checked]
 */
export function tick(label, checked) {
  const input = h('input', { type: 'checkbox', checked })
  return { input, element: h('label', { class: 'check' }, input, label) }
}

/** @param {HTMLInputElement} input */
export const numberOf = (input) => (input.value === '' ? null : Number(input.value))

/**
 * The milliseconds since 1970 in a `datetime-local` input.
 * @param {HTMLInputElement} input
 */
export const timeOf = (input) => (input.value === '' ? null : Math.max(0, new Date(input.value).getTime()))

/**
 * Lines of `name=value`. The input becomes invalid if a line has another form.
 * @param {HTMLTextAreaElement} input
 */
export function pairsOf(input) {
  const lines = input.value.split('\n').filter((line) => line.trim())
  const isPair = (/** @type {string} */ line) => line.trim().indexOf('=') > 0
  input.setCustomValidity(lines.every(isPair) ? '' : 'Write each line as name=value.')
  return lines.filter(isPair).map((line) => [line.slice(0, line.indexOf('=')).trim(), line.slice(line.indexOf('=') + 1)])
}
