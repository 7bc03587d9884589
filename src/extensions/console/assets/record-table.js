// A table of records, each of which opens to show its value, key and headers.

/** @import { Field, Maybe, Records, TopicRecord, View } from './types' */
import { get } from './api.js'
import { h, icon } from './dom.js'
import { formatsOf, formsOf, inFull, preview } from './field.js'
import { bytes, count, formatName, printable, time } from './format.js'
import { copyButton, muted, notice, subjectLink, tag } from './widgets.js'

/** The server's limit. */
const FIELD_BYTES_MAX = 2 * 1024 * 1024

/** @param {TopicRecord} record */
export const placeOf = (record) => `${record.partition}:${record.offset}`

export class RecordTable {
  /** The open records, each with the form chosen for its fields. @type {Map<string, Record<string, string>>} */
  expanded = new Map()

  /**
   * @param {View} view
   * @param {string} topic
   * @param {() => void} show renders the table again
   */
  constructor(view, topic, show) {
    this.view = view
    this.topic = topic
    this.show = show
  }

  /** @param {TopicRecord[]} records */
  render(records) {
    const head = ['', 'Partition', 'Offset', 'Time', 'Key', 'Value', 'Size'].map((title) => h('th', {}, title))
    const hasSchema = records.some(({ value }) => value?.schema)
    return h('div', { class: 'scroll' }, h('table', {}, h('thead', {}, h('tr', {}, head)), h('tbody', {}, records.map((one) => this.row(one, hasSchema)))))
  }

  /**
   * @param {TopicRecord} record
   * @param {boolean} hasSchema whether any value in the table was written with a schema
   */
  row(record, hasSchema) {
    const lacksSchema = hasSchema && record.value !== null && !record.value.decoded && !record.value.decode_error
    const place = placeOf(record)
    const forms = this.expanded.get(place)
    const onclick = () => {
      if (!this.expanded.delete(place)) this.expanded.set(place, {})
      this.show()
    }
    const cells = [
      h('button', { class: 'quiet', 'aria-label': 'Show the record', 'aria-expanded': String(Boolean(forms)) }, icon('chevron')),
      record.partition, count(record.offset), time(record.timestamp), preview(record.key, 'null'),
      [lacksSchema && [tag('no schema', 'warn'), ' '], preview(record.value, 'null (tombstone)')],
      bytes((record.key?.bytes ?? 0) + (record.value?.bytes ?? 0)),
    ]
    return [
      h('tr', { class: 'record', onclick }, cells.map((cell) => h('td', {}, cell))),
      forms && h('tr', { class: 'detail' }, h('td', { colspan: cells.length },
        forms.error && h('div', { role: 'alert' }, notice('bad', printable(forms.error))), h('div', { class: 'parts' },
        this.field(record, forms, 'Value', record.value),
        h('div', { class: 'stack' }, this.field(record, forms, 'Key', record.key), this.headers(record, forms))))),
    ]
  }

  /**
   * @param {TopicRecord} record
   * @param {Record<string, string>} forms
   * @param {string} title
   * @param {Maybe<Field>} field
   */
  field(record, forms, title, field) {
    if (field === null) return h('section', {}, h('header', {}, h('h3', {}, title)), muted('null'))
    const choices = formsOf(field)
    const chosen = forms[title] ?? choices[0]
    const buttons = choices.map((form) => h('button', { 'aria-pressed': String(form === chosen), onclick: () => {
      forms[title] = form
      this.show()
    } }, form))
    const inForm = (/** @type {Field} */ stored) => (chosen === 'Decoded' && stored.decoded) || stored
    const shown = inForm(field)
    /** The text to copy, which is the whole field or nothing. */
    const whole = async () => {
      if (!forms.grown && !(await this.grow(record, forms))) return null
      const { data, truncated } = inForm((title === 'Key' ? record.key : record.value) ?? field)
      if (!truncated) return data
      forms.error = `The ${title.toLowerCase()} was not copied, because it exceeds 2 MiB. Print it with purlin consume.`
      this.show()
      return null
    }
    return h('section', {},
      h('header', {}, h('h3', {}, title), muted(bytes(field.bytes), shown.truncated && ', truncated'),
        shown.truncated && this.growButton(record, forms, shown.bytes),
        h('div', { class: 'segments push' }, buttons), copyButton(shown.truncated ? whole : shown.data, `Copy the ${title.toLowerCase()}`)),
      inFull(field, chosen), origin(field))
  }

  /**
   * @param {TopicRecord} record
   * @param {Record<string, string>} forms
   */
  headers(record, forms) {
    const { headers, header_count: total } = record
    const fields = headers.flatMap(({ key, value }) => (value ? [key, value] : [key]))
    const isTruncated = fields.some((field) => field.truncated)
    const entries = headers.map(({ key, value }) => [h('dt', {}, preview(key, '', Infinity)), h('dd', {}, preview(value, 'null', Infinity))])
    return h('section', {},
      h('header', {}, h('h3', {}, 'Headers'), total > headers.length && muted(`${headers.length} of ${count(total)}`),
        isTruncated && [muted('truncated'), this.growButton(record, forms, fields.reduce((sum, field) => sum + field.bytes, 0))]),
      total === 0 ? muted('none') : h('dl', { class: 'mono' }, entries))
  }

  /**
   * @param {TopicRecord} record
   * @param {Record<string, string>} forms
   * @param {number} size the bytes of what is truncated
   */
  growButton(record, forms, size) {
    return !forms.grown && h('button', { onclick: () => this.grow(record, forms) }, size > FIELD_BYTES_MAX ? 'Load more' : 'Load all')
  }

  /**
   * Reads one record again, with the largest fields that the server gives. Returns whether that worked.
   * @param {TopicRecord} record
   * @param {Record<string, string>} forms
   */
  async grow(record, forms) {
    try {
      const { partition, offset } = record
      /** @type {Records} */
      const { records: [whole], failed } = await get(`topics/${this.topic}/records`,
        { partition, offset, limit: 1, field_bytes: FIELD_BYTES_MAX, isolation: 'read_uncommitted', ...formatsOf(this.view.query) }, this.view.closed)
      if (whole?.offset !== offset || whole.timestamp !== record.timestamp) throw new Error(failed[0]?.error ?? 'it no longer exists')
      Object.assign(record, whole)
      forms.grown = 'true'
      forms.error = ''
    } catch (error) {
      if (error instanceof Error) forms.error = `The record could not be loaded: ${error.message}.`
    }
    this.show()
    return Boolean(forms.grown)
  }
}

/**
 * The schema that a field was decoded with, or why it was not.
 * @param {Field} field
 */
function origin({ schema, decode_error: error }) {
  if (error) return h('p', { class: 'origin' }, tag('not decoded', 'warn'), muted(printable(error)))
  if (!schema) return null
  const id = schema.id === null ? `GUID ${schema.guid}` : `id ${schema.id}`
  return h('p', { class: 'origin' }, tag(formatName(schema.format), 'info'), schema.subject !== null && subjectLink(schema.subject, schema.version),
    muted(schema.version === null ? id : `version ${schema.version}, ${id}`))
}
