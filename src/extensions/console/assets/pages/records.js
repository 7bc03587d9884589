// The record browser: seek, page, follow, and inspect.

/** @import { Child, Maybe, Page, Query, Records, TopicDetail, TopicRecord, View } from '../types' */
import { decodeFlag } from '../caller.js'
import { h, update } from '../dom.js'
import { NUMBER_FORMATS, formatFlags, formatsOf } from '../field.js'
import { choice } from '../form.js'
import { counted, printable, time } from '../format.js'
import { RecordTable, placeOf } from '../record-table.js'
import { card, checkbox, empty, notice } from '../widgets.js'
import { topicFrame } from './topics.js'

const PAGE_RECORDS = 50
const TAIL_RECORDS_MAX = 200
const TAIL_PAUSE_MS = 1000
const RETRY_PAUSE_MS = 3000
/** The server's limit. */
const PARTITIONS_TOGETHER_MAX = 128

class Browser {
  /** @type {Maybe<number>} */
  partitionCount = null
  /** @type {Maybe<Records>} */
  page = null
  /** Oldest first. @type {TopicRecord[]} */
  records = []
  /** The parameters for which `page` was loaded. */
  loadedFor = ''
  /** The cursor of an Older or Newer click. @type {Maybe<Query>} */
  step = null
  /** The position from which `page` was read. @type {Query} */
  request = {}
  /** Whether Newer found nothing. */
  isAtEnd = false
  skipped = 0

  list = h('div', { class: 'records' })
  notices = h('div', { class: 'stack' })
  partitionInput = h('span')
  from = h('select', { 'aria-label': 'Start from' })
  at = h('input', { required: true })
  seekButton = h('button', { type: 'submit' }, 'Seek')
  tailButton = h('button', { type: 'button', class: 'tail' }, 'Live tail')

  /**
   * @param {View} view
   * @param {string} topic
   */
  constructor(view, topic) {
    this.view = view
    this.topic = topic
    this.table = new RecordTable(view, topic, () => this.show())
    const starts = [['', 'Newest'], ['earliest', 'Oldest'], ['offset', 'From offset'], ['time', 'From time']]
    update(this.from, starts.map(([value, label]) => h('option', { value, selected: value === this.parameter('from') }, label)))
    this.from.onchange = () => {
      this.showSeekInput('')
      if (this.at.hidden) this.seek()
      else this.at.focus()
    }
    this.tailButton.onclick = () => {
      if (!this.isLive) this.from.value = ''
      this.showSeekInput('')
      view.set({ live: !this.isLive, from: null, at: null })
    }
    this.showSeekInput(this.parameter('at'))
    /** @param {Event} event */
    const onsubmit = (event) => {
      event.preventDefault()
      this.seek()
    }
    const formats = [['key_format', 'Keys'], ['value_format', 'Values']].map(([name, label]) => {
      const input = choice([['', 'Automatic'], ...NUMBER_FORMATS].map(([value, text]) => [value, `${label}: ${text}`]), this.parameter(name))
      return Object.assign(input, { ariaLabel: `${label} as`, onchange: () => view.set({ [name]: input.value }) })
    })
    this.form = h('form', { class: 'tools', onsubmit }, this.partitionInput, this.from, this.at, this.seekButton, formats,
      checkbox(view, 'uncommitted', 'Include aborted and open transactions'), h('span', { class: 'push' }), this.tailButton)
  }

  /** @param {string} name */
  parameter(name) {
    return this.view.query.get(name) ?? ''
  }

  get isLive() {
    return this.view.query.has('live')
  }

  get hasGaps() {
    return Boolean(this.page?.failed.length)
  }

  get partition() {
    return this.parameter('partition') || (Number(this.partitionCount) > PARTITIONS_TOGETHER_MAX ? '0' : '')
  }

  get isolation() {
    return this.view.query.has('uncommitted') ? 'read_uncommitted' : null
  }

  /** @param {string} value an offset, or milliseconds since 1970 */
  showSeekInput(value) {
    const isTime = this.from.value === 'time'
    this.at.hidden = this.at.disabled = this.seekButton.hidden = !isTime && this.from.value !== 'offset'
    Object.assign(this.at, isTime
      ? { type: 'datetime-local', step: 'any', min: '', ariaLabel: 'Time' }
      : { type: 'number', step: '1', min: '0', placeholder: 'Offset', ariaLabel: 'Offset' })
    this.at.value = isTime ? time(Number(value) || Date.now() - 300000).slice(0, 19) : value
  }

  seek() {
    const at = this.at.hidden ? null : this.from.value === 'time' ? Math.max(0, new Date(this.at.value).getTime()) : this.at.value
    this.loadedFor = ''
    this.view.set({ from: this.from.value, at, live: null })
  }

  /** @param {number} partitions */
  showPartitionInput(partitions) {
    const options = () => ['', ...Array(partitions).keys()].map((value) =>
      h('option', { value, selected: String(value) === this.partition }, value === '' ? 'All partitions' : `Partition ${value}`))
    const isList = partitions <= PARTITIONS_TOGETHER_MAX
    const input = isList
      ? h('select', { 'aria-label': 'Partition' }, options())
      : h('input', { type: 'number', min: 0, max: partitions - 1, value: this.partition })
    input.onchange = () => input.reportValidity() && this.view.set({ partition: input.value })
    this.partitionInput.replaceChildren(isList ? input : h('label', { class: 'check' }, 'Partition', input))
  }

  command() {
    const at = this.parameter('at')
    const offset = { earliest: 'earliest', offset: at, time: `@${at}` }[this.parameter('from')]
    const range = this.isLive ? [] : offset ? ['--offset', offset, '-n', String(PAGE_RECORDS), '-e'] : ['--offset', `-${PAGE_RECORDS}`, '-e']
    const filters = [...(this.partition ? ['-p', this.partition] : []), ...(this.isolation ? ['--read-uncommitted'] : [])]
    const isDecoded = this.records.some(({ key, value }) => key?.schema || value?.schema)
    return [['consume'], [this.topic], [...(isDecoded ? decodeFlag() : []), ...formatFlags(this.view.query), ...filters, ...range, '-o', 'jsonl']]
  }

  /**
   * @param {Query} query
   * @returns {Promise<Records>}
   */
  fetch(query) {
    return this.view.get(`topics/${this.topic}/records`, { partition: this.partition, isolation: this.isolation, limit: PAGE_RECORDS, ...formatsOf(this.view.query), ...query })
  }

  async load() {
    this.tailButton.ariaPressed = String(this.isLive)
    if (this.partitionCount === null) {
      /** @type {TopicDetail} */
      const { topic } = await this.view.get(`topics/${this.topic}`, { limit: 1 })
      this.showPartitionInput((this.partitionCount = topic.partitions))
    }
    const wanted = [this.partition, this.isolation, this.parameter('from'), this.parameter('at'), formatFlags(this.view.query)].join()
    const isSame = wanted === this.loadedFor && this.page !== null
    const wasLive = this.list.classList.contains('live')
    if (isSame && this.isLive && wasLive) await this.follow()
    // Stopping the tail keeps what is on the screen.
    else if (!isSame || this.isLive || this.step) {
      const at = this.parameter('at')
      const start = { earliest: { offset: 'earliest' }, offset: { offset: at }, time: { time: at } }[this.parameter('from')]
      const step = isSame && !this.isLive ? this.step : null
      const page = await this.fetch(step ?? start ?? {})
      this.isAtEnd = Boolean(step?.after) && page.records.length === 0 && !page.has_newer
      if (!this.isAtEnd) this.replace(page, step ?? start ?? {})
    } else if (this.hasGaps && this.table.expanded.size === 0) this.replace(await this.fetch(this.request), this.request)
    this.loadedFor = wanted
    this.step = null
    this.list.classList.toggle('live', this.isLive)
    this.show()
  }

  /**
   * @param {Records} page
   * @param {Query} request
   */
  replace(page, request) {
    this.request = request
    this.page = page
    this.records = page.records
    this.skipped = 0
    this.table.expanded.clear()
  }

  async follow() {
    // New rows would push an open record away.
    if (this.table.expanded.size > 0) return
    const page = await this.fetch({ since: this.page?.after })
    this.records = [...this.records, ...page.records].slice(-TAIL_RECORDS_MAX)
    this.skipped += page.skipped
    // Older continues before the first record on the screen, in each partition.
    const firsts = new Map(page.before.split(',').map((entry) => [entry.split(':')[0], entry]))
    for (const record of [...this.records].reverse()) firsts.set(String(record.partition), placeOf(record))
    const before = [...firsts.values()].join()
    const hasOlder = page.partitions.some((one) => !firsts.get(String(one.partition))?.endsWith(`:${one.start_offset}`))
    this.page = { ...page, before, has_older: hasOlder }
  }

  show() {
    if (!this.page) return
    const { failed, partitions, before, after, has_older: hasOlder } = this.page
    update(this.notices,
      failed.length > 0 && notice('warn', h('strong', {}, `${counted(failed.length, 'partition')} could not be read. `),
        `Partition ${failed[0].partition}: ${printable(failed[0].error)}.`),
      partitions.some((one) => one.read_only) && notice('warn', h('strong', {}, 'Read from a replica without a quorum. '), 'Newer records may exist.'))
    const isNewestFirst = !this.parameter('from')
    const records = isNewestFirst ? [...this.records].reverse() : this.records
    /** @type {(label: string, isPossible: boolean, step: Query) => Child} */
    const button = (label, isPossible, step) => h('button', { disabled: !isPossible, onclick: () => {
      this.step = step
      this.view.set({})
    } }, label)
    const state = !this.isLive ? `${counted(records.length, 'record')}, ${isNewestFirst ? 'newest' : 'oldest'} first${this.isAtEnd ? '. There are no newer ones yet.' : ''}`
      : this.table.expanded.size > 0 ? 'Paused while a record is open'
      : `Following new records${this.skipped ? `; skipped ${counted(this.skipped, 'offset')} to keep up` : ''}`
    update(this.list,
      h('div', { class: 'pager' }, h('span', {}, state),
        !this.isLive && h('div', { class: 'tools' }, button('Older', hasOlder, { before }), button('Newer', after !== '', { after }))),
      records.length > 0 ? this.table.render(records) : empty(this.isLive ? 'Waiting for records' : hasOlder ? 'No records after this position' : 'No records here'))
  }
}

/**
 * @param {View} view
 * @param {string} topic
 * @returns {Page}
 */
export function recordsPage(view, topic) {
  const { heading, tabs } = topicFrame(view, topic, 'Records')
  const browser = new Browser(view, topic)
  return {
    ...heading,
    command: () => browser.command(),
    body: [tabs, browser.notices, card(null, browser.form, browser.list)],
    load: () => browser.load(),
    forget: () => (browser.loadedFor = browser.isLive ? browser.loadedFor : ''),
    pause: () => (browser.isLive ? TAIL_PAUSE_MS : browser.hasGaps ? RETRY_PAUSE_MS : null),
  }
}
