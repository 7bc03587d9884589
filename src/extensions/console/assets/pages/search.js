// Searches a topic on the node, and shows matches and progress as they come.

/** @import { Command, Maybe, Page, SearchLine, SearchProgress, TopicDetail, TopicRecord, View } from '../types' */
import { ApiError, stream } from '../api.js'
import { decodeFlag, option } from '../caller.js'
import { h, update } from '../dom.js'
import { NUMBER_FORMATS, formatFlags, formatsOf } from '../field.js'
import { choice, labelled, numberOf, textInput, tick, timeOf } from '../form.js'
import { count, counted, printable, sentence, time } from '../format.js'
import { RecordTable, placeOf } from '../record-table.js'
import { empty, meter, notice } from '../widgets.js'
import { topicFrame } from './topics.js'

/** Matches after which a search stops, until the user continues it. */
const MATCHES_PER_REQUEST = 100
const MATCHES_SHOWN_MAX = 1000
const CRITERIA = ['text', 'key', 'header', 'filter']

/** @type {Record<string, string>} */
const STATES = {
  running: 'Searching', complete: 'Done', cancelled: 'Cancelled', failed: 'Failed',
  limit: 'Paused at the limit of matches', time_limit: 'Paused at the time limit',
}

/**
 * Text as the jq filter sees it in a record.
 * @param {string} text
 */
function literal(text) {
  try {
    JSON.parse(text)
    return text
  } catch {
    return JSON.stringify(text)
  }
}

/**
 * All criteria as one jq filter.
 * @param {URLSearchParams} query
 */
function asFilter(query) {
  const [text, key, header, filter] = CRITERIA.map((name) => query.get(name))
  const [name, ...value] = header?.split('=') ?? []
  const lowerCase = JSON.stringify(text?.replace(/[A-Z]/g, (letter) => letter.toLowerCase()))
  const tests = [
    key && `.key == ${literal(key)}`,
    header && (value.length > 0 ? `.headers[${JSON.stringify(name)}] == ${literal(value.join('='))}` : `(.headers | has(${JSON.stringify(name)}))`),
    text && `any(.key, .value, .headers[] | values; tostring | ascii_downcase | contains(${lowerCase}))`,
  ].filter(Boolean)
  return tests.length > 0 && filter ? `select(${tests.join(' and ')}) | ${filter}` : filter || tests.join(' and ')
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
    this.partition = textInput({ type: 'number', min: 0, placeholder: 'All', value: query.get('partition') })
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
      this.isDue = true
      view.set({
        text: text.value, key: key.value, header: header.value, filter: filter.value.trim(), key_format: formats[0].value, value_format: formats[1].value,
        partition: this.partition.value, range: range.value, from, until, uncommitted: uncommitted.input.checked,
      })
    }
    this.form = h('form', { class: 'criteria', onsubmit },
      h('div', { class: 'side' }, labelled('Text', text), labelled('Key', key), labelled('Header', header)),
      labelled('jq filter', filter, 'Sees .key, .value, .headers, .partition, .offset and .timestamp, with JSON parsed. A record must match every field that you fill in.'),
      h('div', { class: 'side range' }, labelled('Keys as', formats[0]), labelled('Values as', formats[1]),
        labelled('Partition', this.partition), labelled('Range', range), boundFields),
      h('div', { class: 'tools' }, h('button', { type: 'submit', class: 'primary' }, 'Search'), uncommitted.element))
    this.isDue = query.size > 0
  }

  /** @returns {Command} */
  command() {
    const { query } = this.view
    const [from, until] = ['from', 'until'].map((name) => query.has(name) ? `${query.get('range') === 'time' ? '@' : ''}${query.get(name)}` : null)
    return [['consume'], [this.topic], [
      ...decodeFlag(), ...formatFlags(query), ...option('--filter', asFilter(query)), ...option('-p', query.get('partition')), ...option('--offset', from),
      ...(until ? option('--until', until) : ['-e']), ...(query.has('uncommitted') ? ['--read-uncommitted'] : []), '-o', 'jsonl',
    ]]
  }

  async load() {
    if (!this.isLoaded) {
      /** @type {TopicDetail} */
      const { topic } = await this.view.get(`topics/${this.topic}`, { limit: 1 })
      this.partition.max = String(topic.partitions - 1)
      this.isLoaded = true
    }
    if (this.isDue) {
      this.isDue = false
      this.records = []
      this.progress = null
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
    this.state = 'running'
    this.error = null
    try {
      for await (const line of /** @type {AsyncIterable<SearchLine>} */ (stream(`topics/${this.topic}/search`, request, AbortSignal.any([closed, running.signal])))) {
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
    update(this.notices,
      error && h('div', { role: 'alert' }, notice('bad', h('strong', {}, `${sentence(printable(error.message))}. `), error.code !== 'bad_request' && error.next)),
      failed > 0 && notice('warn', h('strong', {}, `Skipped ${counted(failed, 'record')} that made the filter fail. `),
        `The first is ${printable(earlier.firstFailure ?? progress?.first_failure ?? '')}.`),
      warning && notice('warn', h('strong', {}, 'The filter takes a number for text. '), `In ${printable(warning)}.`),
      undecoded > 0 && notice('warn', h('strong', {}, `${counted(undecoded, 'record')} could not be decoded, so matches may be missing. `),
        `The first is ${printable(earlier.firstUndecoded ?? progress?.first_undecoded ?? '')}.`),
      unavailable.length > 0 && notice('warn', h('strong', {}, `${counted(unavailable.length, 'partition')} could not be searched. `), `Partition ${unavailable[0]} has no leader.`),
      progress?.read_only && notice('warn', h('strong', {}, 'Read from a replica without a quorum. '), 'Newer records may exist.'))
    if (!state || (error && !progress)) return update(this.list)
    const [searched, total] = [progress?.searched ?? 0, progress?.total ?? 0].map((one) => one + earlier.searched)
    const matches = records.length + earlier.dropped
    const isOver = state !== 'running' && !progress?.after && state !== 'cancelled'
    const button = state === 'running' ? h('button', { onclick: () => this.cancel() }, 'Cancel') : !isOver && h('button', { onclick: () => {
      this.run()
      this.show()
    } }, 'Continue')
    const summary = `${count(matches)} ${matches === 1 ? 'match' : 'matches'} in ${count(searched)} of ${counted(total, 'offset')}`
    // Partitions are read in turns, so their matches arrive out of order.
    const shown = state === 'running' ? records : [...records].sort((a, b) => a.timestamp - b.timestamp)
    update(this.list,
      h('div', { class: 'pager' },
        h('span', { class: 'progress' }, h('strong', {}, STATES[isOver && !error ? 'complete' : state]), meter(total > 0 ? searched / total : Number(isOver)),
          h('span', {}, summary, earlier.dropped > 0 && `; the last ${count(records.length)} are shown`)),
        h('div', { class: 'tools' }, button)),
      records.length > 0 ? this.table.render(shown) : empty(!isOver ? 'No match so far' : undecoded > 0 ? 'No match among the decoded records' : 'No record matches'))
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
