// Searches a topic on the node, and shows matches and progress as they come.

/** @import { Command, Maybe, Page, SearchLine, SearchProgress, TopicRecord, View } from '../types' */
import { ApiError, stream } from '../api.js'
import { decodeFlag, option } from '../caller.js'
import { h, update } from '../dom.js'
import { NUMBER_FORMATS, formatFlags, formatsOf } from '../field.js'
import { choice, labelled, numberOf, textInput, tick, timeOf } from '../form.js'
import { count, counted, printable, sentence, time } from '../format.js'
import { RecordTable, placeOf } from '../record-table.js'
import { offsetsOf } from '../tail.js'
import { empty, meter, notice } from '../widgets.js'
import { topicFrame } from './topics.js'
import { holdNotice } from './transactions.js'

/** Matches after which a search stops, until the user continues it. */
const MATCHES_PER_REQUEST = 100
const MATCHES_SHOWN_MAX = 1000
const PARTITIONS_LISTED_MAX = 10
/** The fields of a search. The API and the flags of `purlin consume` have the same names. */
const CRITERIA = ['text', 'key', 'header', 'filter']

/** @type {Record<string, string>} */
const STATES = {
  running: 'Searching', complete: 'Done', incomplete: 'Incomplete', cancelled: 'Cancelled', failed: 'Failed',
  limit: 'Paused at the limit of matches', time_limit: 'Paused at the time limit', past_range: 'Paused',
}

/**
 * An end of the range in the address, as `purlin consume` takes it.
 * @param {URLSearchParams} query
 * @param {string} name
 */
function boundOf(query, name) {
  const value = query.get(name)
  if (value === null || query.get('range') !== 'time') return value
  return `@${new Date(Number(value)).toJSON() ?? value}`
}

/** @param {number[]} partitions */
function listed(partitions) {
  const more = partitions.length - PARTITIONS_LISTED_MAX
  return `${partitions.length === 1 ? 'Partition' : 'Partitions'} ${partitions.slice(0, PARTITIONS_LISTED_MAX).join(', ')}${more > 0 ? ` and ${count(more)} more` : ''}`
}

class Search {
  /** @type {TopicRecord[]} */
  records = []
  /** One of `STATES`; empty before the first search. */
  state = ''
  /** Of the latest request. @type {Maybe<SearchProgress>} */
  progress = null
  /** Of the requests before it. */
  earlier = { searched: 0, failed: 0, undecoded: 0, dropped: 0, firstFailure: /** @type {Maybe<string>} */ (null), firstUndecoded: /** @type {Maybe<string>} */ (null), warning: /** @type {Maybe<string>} */ (null) }
  /** @type {Maybe<{ message: string, next: string, code: string }>} */
  error = null
  /** The open transactions that hide records, in all requests so far. @type {NonNullable<SearchProgress['holds']>} */
  holds = []
  /** The partitions in which those could not be looked up. @type {number[]} */
  unchecked = []
  running = new AbortController()
  isDue = false
  isLoaded = false
  frame = 0

  notices = h('div', { class: 'stack' })
  list = h('div', { class: 'records' })

  /**
   * @param {View} view
   * @param {string} topic
   */
  constructor(view, topic) {
    this.view = view
    this.topic = topic
    this.table = new RecordTable(view, topic, () => this.show())
    const { query } = view
    const hints = ['Anywhere in a record', 'The whole key', 'name or name=value', '.value.total > 100 and .headers.source == "web"']
    const [text, key, header, filter] = CRITERIA.map((name, index) => textInput({ value: query.get(name), placeholder: hints[index] }))
    text.maxLength = 256
    filter.classList.add('mono')
    const partition = textInput({ type: 'number', min: 0, placeholder: 'All', value: query.get('partition') })
    const range = choice([['', 'Whole topic'], ['time', 'By time'], ['offset', 'By offset']], query.get('range'))
    const bounds = [textInput({ min: 0, placeholder: 'The start' }), textInput({ min: 0, placeholder: 'The end' })]
    const boundFields = [labelled('From', bounds[0]), labelled('Before', bounds[1])]
    /** @param {Maybe<string>[]} values */
    const showBounds = (values) => bounds.forEach((input, index) => {
      const [isTime, value] = [range.value === 'time', values[index]]
      boundFields[index].hidden = !range.value
      Object.assign(input, isTime ? { type: 'datetime-local', step: 'any' } : { type: 'number', step: '1' })
      input.value = !value ? '' : isTime ? time(Number(value)).replace('.000', '') : value
    })
    showBounds([query.get('from'), query.get('until')])
    range.onchange = () => showBounds([])
    const formats = Object.values(formatsOf(query)).map((chosen) => choice([['', 'Automatic'], ...NUMBER_FORMATS], chosen))
    const uncommitted = tick('Include aborted and open transactions', query.has('uncommitted'))
    /** @param {Event} event */
    const onsubmit = (event) => {
      event.preventDefault()
      const [from, until] = bounds.map(range.value === 'time' ? timeOf : numberOf)
      if (from !== null && until !== null && until < from) {
        bounds[1].setCustomValidity('The range must not end before it starts.')
        bounds[1].reportValidity()
        return
      }
      this.isDue = true
      view.set({
        text: text.value, key: key.value, header: header.value, filter: filter.value.trim(), key_format: formats[0].value, value_format: formats[1].value,
        partition: partition.value, range: range.value, from, until, uncommitted: uncommitted.input.checked,
      })
    }
    this.form = h('form', { class: 'criteria', onsubmit, oninput: () => bounds[1].setCustomValidity('') },
      h('div', { class: 'side' }, labelled('Text', text), labelled('Key', key), labelled('Header', header)),
      labelled('jq filter', filter, 'Sees .key, .value, .headers, .partition, .offset and .timestamp, with JSON parsed. A record must match every field that you fill in.'),
      h('div', { class: 'side range' }, labelled('Keys as', formats[0]), labelled('Values as', formats[1]),
        labelled('Partition', partition), labelled('Range', range), boundFields),
      h('div', { class: 'tools' }, h('button', { type: 'submit', class: 'primary' }, 'Search'), uncommitted.element))
    this.isDue = query.size > 0
  }

  /** @returns {Command} */
  command() {
    const { query } = this.view
    const before = boundOf(query, 'until')
    return [['consume'], [this.topic], [
      ...decodeFlag(), ...formatFlags(query), ...CRITERIA.flatMap((name) => option(`--${name}`, query.get(name))), ...option('-p', query.get('partition')),
      ...option('--since', boundOf(query, 'from')), ...(before ? option('--before', before) : ['-e']), ...(query.has('uncommitted') ? ['--read-uncommitted'] : []), '-o', 'jsonl',
    ]]
  }

  async load() {
    if (!this.isLoaded) {
      // This fails if the topic is unknown.
      await this.view.get(`topics/${this.topic}`, { limit: 1 })
      this.isLoaded = true
    }
    if (this.isDue) {
      this.isDue = false
      this.records = []
      this.progress = null
      this.holds = []
      this.unchecked = []
      this.earlier = { searched: 0, failed: 0, undecoded: 0, dropped: 0, firstFailure: null, firstUndecoded: null, warning: null }
      this.table.expanded.clear()
      this.run()
    }
    this.show()
  }

  /** Starts the search, or continues it where it stopped. */
  async run() {
    this.running.abort()
    const running = (this.running = new AbortController())
    const { view: { query, closed }, progress: before, earlier } = this
    const unit = query.get('range') === 'time' ? 'time' : 'offset'
    const number = (/** @type {string} */ name) => (query.has(name) ? Number(query.get(name)) : null)
    const request = {
      ...Object.fromEntries(CRITERIA.map((name) => [name, query.get(name)])), ...formatsOf(query),
      partition: number('partition'), [`from_${unit}`]: number('from'), [`until_${unit}`]: number('until'),
      isolation: query.has('uncommitted') ? 'read_uncommitted' : null, limit: MATCHES_PER_REQUEST, after: before?.after,
    }
    // A cancelled search may have sent matches after its last cursor.
    const known = new Set(this.records.map(placeOf))
    // A continued search reports only on the partitions that it resumes.
    const resumed = offsetsOf(before?.after ?? '')
    const finishedHolds = this.holds.filter((hold) => !resumed.has(hold.partition))
    const finishedUnchecked = this.unchecked.filter((partition) => !resumed.has(partition))
    this.state = 'running'
    this.error = null
    try {
      for await (const line of /** @type {AsyncIterable<SearchLine>} */ (stream(`topics/${this.topic}/search`, request, AbortSignal.any([closed, running.signal])))) {
        if (line.progress && before && line.progress.topic_id !== before.topic_id) {
          throw new ApiError({ code: 'conflict', message: 'the topic was deleted and created again', next: '' })
        }
        if (line.progress?.holds) {
          this.holds = [...finishedHolds, ...line.progress.holds]
          this.unchecked = [...finishedUnchecked, ...line.progress.unchecked]
        }
        if (line.record && !known.has(placeOf(line.record))) this.records.push(line.record)
        earlier.dropped += this.records.splice(0, this.records.length - MATCHES_SHOWN_MAX).length
        if (line.progress && before && this.progress === before) {
          earlier.searched += before.searched
          earlier.undecoded += before.undecoded
          earlier.firstUndecoded ??= before.first_undecoded
          earlier.warning ??= before.warning
          earlier.failed += before.failed
          earlier.firstFailure ??= before.first_failure
        }
        this.progress = line.progress ?? this.progress
        if (line.end) [this.state, this.error] = [line.end, line.error ?? null]
        this.frame ||= requestAnimationFrame(() => this.show())
      }
      if (this.state === 'running') throw new ApiError({ code: 'unreachable', message: 'the node ended the search early', next: '' })
    } catch (error) {
      if (running.signal.aborted || closed.aborted) return
      if (!(error instanceof ApiError)) throw error
      running.abort()
      this.state = 'failed'
      this.error = error
    }
    this.show()
  }

  cancel() {
    this.running.abort()
    this.state = 'cancelled'
    this.show()
  }

  show() {
    this.frame = 0
    const { progress, earlier, error, state, records } = this
    const failed = earlier.failed + (progress?.failed ?? 0)
    const undecoded = earlier.undecoded + (progress?.undecoded ?? 0)
    const warning = earlier.warning ?? progress?.warning
    const unavailable = progress?.unavailable ?? []
    const unfinished = [...offsetsOf(progress?.after ?? '').keys()]
    // The matches and the cursor belong to a topic that no longer exists.
    const isVoid = error?.code === 'conflict'
    update(this.notices,
      error && h('div', { role: 'alert' }, notice('bad', h('strong', {}, `${sentence(printable(error.message))}. `),
        isVoid ? 'Search again.' : [unfinished.length > 0 && `${listed(unfinished)} could not be searched to the end. `, error.code !== 'bad_request' && error.next])),
      holdNotice(this.holds),
      this.unchecked.length > 0 && !progress?.read_only && notice('warn', h('strong', {}, `Open transactions could not be looked up in ${counted(this.unchecked.length, 'partition')}. `), 'One may hold records back.'),
      failed > 0 && notice('warn', h('strong', {}, `Skipped ${counted(failed, 'record')} that made the filter fail. `),
        `The first is ${printable(earlier.firstFailure ?? progress?.first_failure ?? '')}.`),
      warning && notice('warn', h('strong', {}, 'The filter takes a number for text. '), `In ${printable(warning)}.`),
      undecoded > 0 && notice('warn', h('strong', {}, `${counted(undecoded, 'record')} could not be decoded, so matches may be missing. `),
        `The first is ${printable(earlier.firstUndecoded ?? progress?.first_undecoded ?? '')}.`),
      unavailable.length > 0 && notice('warn', h('strong', {}, `${counted(unavailable.length, 'partition')} could not be searched. `), `${listed(unavailable)} ${unavailable.length === 1 ? 'has' : 'have'} no leader. Continue tries again.`),
      progress?.read_only && notice('warn', h('strong', {}, 'Read from a replica without a quorum. '), 'Newer records may exist.'))
    if (!state || isVoid || (error && !progress)) return update(this.list)
    const [searched, total] = [progress?.searched ?? 0, progress?.total ?? 0].map((one) => one + earlier.searched)
    const matches = records.length + earlier.dropped
    const isOver = state !== 'running' && !progress?.after && state !== 'cancelled'
    const button = state === 'running' ? h('button', { onclick: () => this.cancel() }, 'Cancel') : !isOver && h('button', { onclick: () => {
      this.run()
      this.show()
    } }, 'Continue')
    const summary = `${count(matches)} ${matches === 1 ? 'match' : 'matches'} in ${count(searched)} of ${counted(total, 'offset')}`
    const title = isOver && !error ? 'complete' : state === 'complete' ? 'incomplete' : state === 'time_limit' && progress?.past_range ? 'past_range' : state
    // Partitions are read in turns, so their matches arrive out of order.
    const shown = state === 'running' ? records : [...records].sort((a, b) => a.timestamp - b.timestamp)
    update(this.list,
      h('div', { class: 'pager' },
        h('span', { class: 'progress' }, h('strong', {}, STATES[title]), meter(total > 0 ? searched / total : Number(isOver)),
          h('span', {}, summary, earlier.dropped > 0 && `; the last ${count(records.length)} are shown`,
            this.holds.length > 0 && '; the records that an open transaction holds back were not searched',
            !isOver && progress?.past_range && '; past the range, where only records with timestamps out of order can match')),
        h('div', { class: 'tools' }, button)),
      records.length > 0 ? this.table.render(shown) : empty(!isOver ? 'No match so far' : undecoded > 0 ? 'No match among the decoded records' : this.holds.length > 0 ? 'No record matches before the open transaction' : 'No record matches'))
  }
}

/**
 * @param {View} view
 * @param {string} topic
 * @returns {Page}
 */
export function searchPage(view, topic) {
  const { heading, tabs } = topicFrame(view, topic, 'Search')
  const search = new Search(view, topic)
  return {
    ...heading,
    command: () => search.command(),
    body: [tabs, h('section', { class: 'card' }, search.form), search.notices, h('section', { class: 'card results' }, search.list)],
    load: () => search.load(),
    pause: () => null,
  }
}
