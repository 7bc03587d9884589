// Resets a group's offsets to those of a preview.

/** @import { Action, OffsetPreview } from '../types' */
import { ApiError, act } from '../api.js'
import { option, risk } from '../caller.js'
import { toast } from '../dialog.js'
import { h } from '../dom.js'
import { choice, labelled, numberOf, side, textInput, timeOf } from '../form.js'
import { count, counted, time } from '../format.js'
import { muted, name, notice, table } from '../widgets.js'

const ROWS_MAX = 500
const TARGETS = [['earliest', 'The earliest offset'], ['latest', 'The latest offset'], ['time', 'A time'], ['offset', 'An offset'], ['skip', 'Skip records']]

/** @param {OffsetPreview['offsets']} rows */
function effect(rows) {
  /** @param {number} sign */
  const moved = (sign) => rows.reduce((sum, row) => sum + Math.max(0, sign * (row.offset - (row.committed ?? row.offset))), 0)
  const parts = [moved(-1) > 0 && `read ${counted(moved(-1), 'record')} again`, moved(1) > 0 && `skip ${counted(moved(1), 'record')}`].filter(Boolean)
  return [
    notice('warn', h('strong', {}, `Reset ${counted(rows.length, 'partition')}? `),
      parts.length > 0 ? `The group will ${parts.join(' and ')}.` : 'No committed offset moves.'),
    h('div', { class: 'card preview' }, table(rows.slice(0, ROWS_MAX), [
      { title: 'Partition', cell: (row) => [name(row.topic), muted(` ${row.partition}`)] },
      { title: 'Committed', class: 'number', cell: (row) => count(row.committed) },
      { title: 'New', class: 'number', cell: (row) => h('strong', {}, count(row.offset)) },
      { title: 'Lag after', class: 'number', cell: (row) => count(row.lag) },
    ])),
    rows.length > ROWS_MAX && muted(`The first ${ROWS_MAX} of ${count(rows.length)} partitions are shown.`),
  ]
}

/**
 * @param {string} group
 * @param {string[]} topics
 * @returns {Action}
 */
export function resetOffsets(group, topics) {
  const topic = textInput({ list: 'group-topics', placeholder: 'All of the group' })
  const partitions = textInput({ placeholder: 'All', pattern: '\\s*\\d+(\\s*,\\s*\\d+)*\\s*', title: 'Numbers, separated by commas' })
  const to = choice(TARGETS)
  const [offset, records] = [0, 1].map(() => textInput({ type: 'number', min: 0, required: true }))
  const when = textInput({ type: 'datetime-local', step: 'any', required: true, value: time(Date.now() - 3600000).slice(0, 16).replace(' ', 'T') })
  const extras = /** @type {const} */ ([['time', 'Time', when], ['offset', 'Offset', offset], ['skip', 'Records in each partition', records]])
    .map(([target, label, input]) => ({ target, input, field: labelled(label, input) }))
  /** @type {OffsetPreview['offsets']} */
  let previewed = []
  function request() {
    for (const { target, input, field } of extras) field.hidden = input.disabled = target !== to.value
    partitions.disabled = !topic.value.trim()
    const chosen = partitions.disabled ? [] : (partitions.value.match(/\d+/g) ?? []).map(Number)
    const at = { time: timeOf(when), offset: numberOf(offset), skip: numberOf(records) }[to.value]
    return { group, topic: topic.value.trim(), partitions: chosen, to: to.value, at }
  }
  return {
    title: ['Reset the offsets of group ', name(group)],
    label: 'Reset offsets',
    reviewLabel: 'Preview',
    fields: [h('p', {}, risk('reset-offsets')), side(labelled('Topic', topic), labelled('Partitions', partitions)), side(labelled('Move to', to), extras.map((one) => one.field)),
      h('datalist', { id: 'group-topics' }, topics.map((value) => h('option', { value })))],
    command() {
      const asked = request()
      const at = asked.at ?? 'N'
      const target = { time: `@${at}`, offset: String(at), skip: `+${at}` }[asked.to] ?? asked.to
      const selection = asked.partitions.length > 0 ? `${asked.topic}:${asked.partitions}` : asked.topic
      return [['group', 'seek'], [group], ['--to', target, ...option('--topic', selection)]]
    },
    async review() {
      /** @type {OffsetPreview} */
      const { members, offsets } = await act('preview-offsets', request())
      if (members > 0) throw new ApiError({ code: 'conflict', message: `the group has ${counted(members, 'member')}`, next: 'Stop its consumers first.' })
      return effect((previewed = offsets))
    },
    async run() {
      await act('reset-offsets', { group, offsets: previewed })
      toast(`Reset the offsets of ${counted(previewed.length, 'partition')}.`)
    },
  }
}
