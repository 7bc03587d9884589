// The record browser: seek, page, follow, and inspect.

/** @import { Child, Command, Maybe, Page, Query, Records, TopicDetail, View } from '../types' */
import { ApiError } from '../api.js'
import { decodeFlag } from '../caller.js'
import { h, update } from '../dom.js'
import { NUMBER_FORMATS, formatFlags, formatsOf } from '../field.js'
import { choice } from '../form.js'
import { count, counted, printable, time } from '../format.js'
import { RecordTable } from '../record-table.js'
import { TAIL_RECORDS_MAX, cursorOf, joined, offsetsOf } from '../tail.js'
import { card, checkbox, empty, notice } from '../widgets.js'
import { topicFrame } from './topics.js'
import { holdNotice } from './transactions.js'

const PAGE_RECORDS = 50
const TAIL_PAUSE_MS = 1000
/** How often a page that stands still asks what has become of its topic. */
const CHECK_PAUSE_MS = 3000
/** The server's limit. */
const PARTITIONS_TOGETHER_MAX = 128
/** An offset that the server takes as the end of any partition. */
const BEYOND_END = Number.MAX_SAFE_INTEGER
/** Takes the cursor of Older or Newer out of the address. */
const NO_CURSOR = { before: null, after: null }

class Browser {
  /** @type {Maybe<number>} */
  partitionCount = null
  /** The records on the screen, oldest first, and the cursors around them. @type {Maybe<Records>} */
  page = null
  /** The latest response, which may be newer than `page`. @type {Maybe<Records>} */
  latest = null
  /** The open transactions that hide records. @type {Records['holds']} */
  holds = []
  /** The parameters for which `page` was loaded. */
  loadedFor = ''
  /** The cursor in the address when Newer was clicked, which stays if there is nothing newer. @type {Maybe<Record<string, string>>} */
  cursorBeforeNewer = null
  /** Whether Newer found nothing. */
  isAtEnd = false
  /** Whether the topic was deleted and created again while the page was open. */
  wasRecreated = false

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
      if (this.isLive) this.stopTail()
      else view.set({ live: true, from: null, at: null, ...NO_CURSOR })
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

  /** The parameters of the address that decide which records are shown. */
  get wanted() {
    return JSON.stringify([this.partition, this.isolation, this.isLive, this.position, formatFlags(this.view.query)])
  }

  /** The position in the address, as the API takes it. @returns {Query} */
  get position() {
    if (this.isLive) return {}
    const cursor = ['before', 'after'].find((name) => this.parameter(name))
    const at = this.parameter('at')
    if (cursor) return { [cursor]: this.parameter(cursor) }
    return { earliest: { offset: 'earliest' }, offset: { offset: at }, time: { time: at } }[this.parameter('from')] ?? {}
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
    this.view.set({ from: this.from.value, at, live: null, ...NO_CURSOR })
  }

  /** @param {number} partitions */
  showPartitionInput(partitions) {
    if (partitions === this.partitionCount) return
    this.partitionCount = partitions
    const options = () => ['', ...Array(partitions).keys()].map((value) =>
      h('option', { value, selected: String(value) === this.partition }, value === '' ? 'All partitions' : `Partition ${value}`))
    const isList = partitions <= PARTITIONS_TOGETHER_MAX
    const input = isList
      ? h('select', { 'aria-label': 'Partition' }, options())
      : h('input', { type: 'number', min: 0, max: partitions - 1, value: this.partition })
    input.onchange = () => input.reportValidity() && this.view.set({ partition: input.value, ...NO_CURSOR })
    this.partitionInput.replaceChildren(isList ? input : h('label', { class: 'check' }, 'Partition', input))
  }

  /**
   * The command that prints the records on the screen. For the tail, it goes on with those that follow.
   * @returns {Command}
   */
  command() {
    const records = this.page?.records ?? []
    const isDecoded = records.some(({ key, value }) => key?.schema || value?.schema)
    const flags = [...(isDecoded || records.length === 0 ? decodeFlag() : []), ...formatFlags(this.view.query), ...this.rangeFlags()]
    return [['consume'], [this.topic], [...flags, ...(this.isolation ? ['--read-uncommitted'] : []), '-o', 'jsonl']]
  }

  rangeFlags() {
    const partitionFlag = this.partition ? ['-p', this.partition] : []
    const { records = [], after = '' } = this.page ?? {}
    const ends = offsetsOf(after)
    if (ends.size === 0) return [...partitionFlag, ...(this.isLive ? [] : ['-n', String(PAGE_RECORDS), '-e'])]
    // The tail needs every partition. A page needs only those that have a record on it.
    const firsts = new Map(this.isLive || records.length === 0 ? ends : [])
    for (const { partition, offset } of [...records].reverse()) firsts.set(partition, offset)
    const lasts = new Map([...ends].filter(([partition]) => firsts.has(partition)))
    const isOnePartition = firsts.size === 1 && (this.partition !== '' || this.partitionCount === 1)
    const written = (/** @type {Map<number, number>} */ offsets) => (isOnePartition ? [...offsets.values()].join() : cursorOf(offsets))
    return [...(isOnePartition ? partitionFlag : []), '--offset', written(firsts), ...(this.isLive ? [] : ['--until', written(lasts)])]
  }

  /**
   * Requests records, and notes what the response says about the topic.
   * @param {Query} query
   * @returns {Promise<Records>}
   */
  async fetch(query) {
    /** @type {Records} */
    const page = await this.view.get(`topics/${this.topic}/records`, { partition: this.partition, isolation: this.isolation, limit: PAGE_RECORDS, ...formatsOf(this.view.query), ...query })
    // A topic that is written in transactions nearly always has a young one open. Only a new page names that, so that
    // the notice does not come and go.
    const isNewPage = !this.isLive && this.wanted !== this.loadedFor
    this.holds = page.holds.filter((hold) => isNewPage || !hold.ordinary)
    this.latest = page
    this.showPartitionInput(page.partition_count)
    return page
  }

  async countPartitions() {
    /** @type {TopicDetail} */
    const { topic } = await this.view.get(`topics/${this.topic}`, { limit: 1 })
    this.showPartitionInput(topic.partitions)
  }

  async load() {
    this.tailButton.ariaPressed = String(this.isLive)
    if (this.partitionCount === null) await this.countPartitions()
    const { partition } = this
    try {
      await this.refresh()
    } catch (error) {
      // The topic may have gained more partitions than can be read together.
      if (error instanceof ApiError && error.code === 'bad_request') await this.countPartitions()
      if (partition === this.partition) throw error
      await this.refresh()
    }
    this.list.classList.toggle('live', this.isLive)
    this.show()
  }

  /** Brings `page` up to date with the address and the topic. */
  async refresh() {
    const { page: shown, wanted } = this
    const isReadAgain = wanted !== this.loadedFor || (!this.isLive && this.hasGaps && this.table.expanded.size === 0)
    if (!shown) return this.replace(await this.fetch(this.position))
    // New rows would push an open record away.
    const isFollowing = this.isLive && this.table.expanded.size === 0
    // A request from beyond the end reads no records, and still says how the topic stands.
    const query = isReadAgain ? this.position : isFollowing ? { since: shown.after, limit: TAIL_RECORDS_MAX } : { offset: BEYOND_END }
    const page = await this.fetch(query)
    const { cursorBeforeNewer } = this
    this.cursorBeforeNewer = null
    if (page.topic_id !== shown.topic_id) await this.startOver()
    else if (cursorBeforeNewer && query.after && page.records.length === 0 && !page.has_newer && page.failed.length === 0) {
      this.isAtEnd = true
      this.keepPage(cursorBeforeNewer)
    } else if (isReadAgain) this.replace(page)
    else if (isFollowing) this.page = joined(shown, page)
  }

  /** Shows a topic that was created again, in which the old offsets mean nothing. */
  async startOver() {
    this.wasRecreated = true
    // Every record of the new topic is new to the tail.
    this.replace(await this.fetch(this.isLive ? { since: '0:0', limit: TAIL_RECORDS_MAX } : {}))
    this.from.value = ''
    this.showSeekInput('')
    this.keepPage({ from: null, at: null, ...NO_CURSOR })
  }

  /** @param {Records} page */
  replace(page) {
    this.page = page
    this.loadedFor = this.wanted
    this.isAtEnd = false
    this.table.expanded.clear()
  }

  /**
   * Changes the address so that it describes the records on the screen, which stay.
   * @param {Record<string, Maybe<string>>} changes
   */
  keepPage(changes) {
    // `set` loads at once, so the page must already count as loaded for the new parameters.
    for (const [name, value] of Object.entries(changes)) {
      if (value) this.view.query.set(name, value)
      else this.view.query.delete(name)
    }
    this.loadedFor = this.wanted
    this.view.set({})
    this.show()
  }

  stopTail() {
    if (this.page && this.wanted === this.loadedFor) this.keepPage({ live: null, before: this.page.after, after: null })
    else this.view.set({ live: null })
  }

  /** Returns to the first page and reads it again, since an action may have added records. */
  forget() {
    if (this.isLive) return
    this.loadedFor = ''
    if (this.parameter('before') || this.parameter('after')) this.view.set(NO_CURSOR)
  }

  /**
   * Explains why the page does not begin at the offset in its address, which a link may have named.
   * @param {Records} page
   */
  absentOffsetNotice({ partitions, records }) {
    const offset = Number(this.position.offset)
    if (partitions.length !== 1 || Number.isNaN(offset) || records[0]?.offset === offset) return null
    const [{ partition, start_offset: start, end_offset: end }] = partitions
    // The end is where the next record will be.
    if (offset >= end) return null
    const [what, why] = offset < start ? ['was deleted', `The partition now starts at offset ${count(start)}.`]
      : ['holds no record that can be shown', 'It was compacted away or aborted, or marks the end of a transaction.']
    return notice('warn', h('strong', {}, `Offset ${count(offset)} of partition ${partition} ${what}. `), why, records.length > 0 && ' The records below are later ones.')
  }

  /** @param {Records} page */
  showNotices(page) {
    const { failed, partitions, skipped } = page
    // The other notices cover partitions that failed or are read-only.
    const unchecked = this.latest?.partitions.filter((one) => !one.read_only && this.latest?.unchecked.includes(one.partition)) ?? []
    update(this.notices,
      this.wasRecreated && notice('warn', h('strong', {}, 'This topic was deleted and created again. '), 'The records below are those of the new topic.'),
      failed.length > 0 && notice('warn', h('strong', {}, `${counted(failed.length, 'partition')} could not be read. `),
        `Partition ${failed[0].partition}: ${printable(failed[0].error)}.`),
      partitions.some((one) => one.read_only) && notice('warn', h('strong', {}, 'Read from a replica without a quorum. '), 'Newer records may exist.'),
      skipped > 0 && notice('warn', h('strong', {}, `The tail skipped ${counted(skipped, 'offset')} to keep up. `),
        this.isLive ? 'To see them, stop it and click Older.' : 'Older leads to them.'),
      holdNotice(this.holds),
      unchecked.length > 0 && notice('warn', h('strong', {}, `Open transactions could not be looked up in ${counted(unchecked.length, 'partition')}. `), 'One may hold records back.'),
      this.absentOffsetNotice(page))
  }

  show() {
    if (!this.page) return
    this.showNotices(this.page)
    const { before, after, failed, has_older: hasOlder } = this.page
    const isNewestFirst = !this.parameter('from')
    const records = isNewestFirst ? [...this.page.records].reverse() : this.page.records
    const ends = offsetsOf(after)
    const hasNewer = this.latest?.partitions.some((one) => one.end_offset > (ends.get(one.partition) ?? one.start_offset))
    // A partition that could not be read yet has no place in the cursor, and would pass for one that was added later.
    const unread = new Map(isNewestFirst ? failed.map(({ partition }) => [partition, BEYOND_END]) : [])
    const older = () => this.view.set({ before: cursorOf(new Map([...unread, ...offsetsOf(before)])), after: null })
    const newer = () => {
      this.cursorBeforeNewer = { before: this.parameter('before'), after: this.parameter('after') }
      // An empty page has the same cursor at both ends, so the address may not change.
      this.loadedFor = ''
      this.view.set({ before: null, after })
    }
    /** @type {(label: string, isPossible: boolean, onclick: () => void) => Child} */
    const button = (label, isPossible, onclick) => h('button', { disabled: !isPossible, onclick }, label)
    const state = !this.isLive ? `${counted(records.length, 'record')}, ${isNewestFirst ? 'newest' : 'oldest'} first${this.isAtEnd && !hasNewer ? '. There are no newer ones yet.' : ''}`
      : this.table.expanded.size > 0 ? 'Paused while a record is open' : 'Following new records'
    const none = this.holds.length > 0 ? 'No records before the open transaction'
      : this.isLive ? 'Waiting for records' : hasNewer ? 'There are newer records' : hasOlder ? 'No records after this position' : 'No records here'
    update(this.list,
      h('div', { class: 'pager' }, h('span', {}, state),
        !this.isLive && h('div', { class: 'tools' }, button('Older', hasOlder, older), button('Newer', after !== '', newer))),
      records.length > 0 ? this.table.render(records) : empty(none))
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
    forget: () => browser.forget(),
    pause: () => (browser.isLive ? TAIL_PAUSE_MS : CHECK_PAUSE_MS),
  }
}
