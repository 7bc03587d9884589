// Resets a group's offsets to those of a preview.

/** @import { Action, Maybe, OffsetPreview } from '../types' */
import { ApiError, act } from '../api.js'
import { option, risk } from '../caller.js'
import { AskAgain, toast } from '../dialog.js'
import { h } from '../dom.js'
import { choice, labelled, numberOf, side, textInput, timeOf } from '../form.js'
import { count, counted, sentence, time } from '../format.js'
import { muted, name, notice, table } from '../widgets.js'

const ROWS_MAX = 500
const TARGETS = [['earliest', 'The earliest offset'], ['latest', 'The latest offset'], ['time', 'A time'], ['offset', 'An offset'], ['skip', 'Skip records']]

/**
 * The browser's time zone at an instant, such as `Europe/Berlin, UTC+01:00`.
 * @param {number} ms
 */
function zoneAt(ms) {
  const format = new Intl.DateTimeFormat('en-US', { timeZoneName: 'longOffset' })
  const { timeZone } = format.resolvedOptions()
  const offset = format.formatToParts(ms).find((part) => part.type === 'timeZoneName')?.value ?? ''
  return timeZone === 'UTC' ? timeZone : `${timeZone}, ${offset.replace('GMT', 'UTC')}`
}

/**
 * @param {OffsetPreview} preview
 * @param {Maybe<number>} at the time to which the group moves, if the target is one
 */
function effect({ offsets: rows, summary, warning }, at) {
  return [
    notice('warn', h('strong', {}, `Reset ${counted(rows.length, 'partition')}? `), `${sentence(summary)}.`,
      at !== null && ` The time is ${time(at).replace(/\.000$/, '')} (${zoneAt(at)}).`),
    warning && notice('warn', `${sentence(warning)}.`),
    h('div', { class: 'card preview' }, table(rows.slice(0, ROWS_MAX), [
      { title: 'Partition', cell: (row) => [name(row.topic), muted(` ${row.partition}`)] },
      { title: 'Committed', class: 'number', cell: (row) => (row.committed === null ? muted('None') : count(row.committed)) },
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
  const extras = /** @type {const} */ ([['time', `Time (${new Intl.DateTimeFormat().resolvedOptions().timeZone})`, when], ['offset', 'Offset', offset], ['skip', 'Records in each partition', records]])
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
  async function review() {
    const asked = request()
    /** @type {OffsetPreview} */
    const preview = await act('preview-offsets', asked)
    if (preview.members > 0) throw new ApiError({ code: 'conflict', message: `the group has ${counted(preview.members, 'member')}`, next: 'Stop its consumers first.' })
    previewed = preview.offsets
    return effect(preview, asked.to === 'time' ? asked.at ?? null : null)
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
    review,
    async run() {
      try {
        await act('reset-offsets', { group, offsets: previewed })
      } catch (error) {
        if (!(error instanceof ApiError) || error.code !== 'conflict') throw error
        const renewed = await review()
        throw new AskAgain([notice('info', h('strong', {}, 'Nothing was reset. '), 'A consumer has used the group since the preview, so here is a new one.'), renewed])
      }
      toast(`Reset the offsets of ${counted(previewed.length, 'partition')}.`)
    },
  }
}
