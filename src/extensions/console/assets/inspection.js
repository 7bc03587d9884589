// The parts that Top, Clients, Slow requests and Events share, and the events on other pages' charts.

/** @import { Chart } from './chart.js' */
/** @import { Child, ClientKey, ClusterEvent, Column, Events, Gathered, Query, Rates, View } from './types' */
import { quotaButton } from './actions/access.js'
import { get } from './api.js'
import { mayOnCluster } from './caller.js'
import { h, icon } from './dom.js'
import { bytes, count, printable, sentence, short, withQuery } from './format.js'
import { muted, name, notice } from './widgets.js'

const LIVE_PAUSE_MS = 2000
const MARKS_PAUSE_MS = 4000
/** The most rows that the API returns. */
const ROWS_MAX = 500
export const ROWS_DEFAULT = 50

/**
 * Says which nodes did not respond.
 * @param {Gathered} gathered
 * @param {string} consequence
 */
export const incompleteNotice = ({ incomplete }, consequence) =>
  incomplete && notice('warn', h('strong', {}, `${sentence(printable(incomplete))}. `), consequence)

/**
 * Says that the page shows only the caller's own.
 * @param {string} what
 */
export const ownOnlyNotice = (what) =>
  !mayOnCluster('Describe') && notice('info', h('strong', {}, `These are only your own ${what}. `), 'Those of other users need Describe on the cluster.')

/**
 * A menu for one parameter of the address.
 * @param {View} view
 * @param {string} parameter
 * @param {string} label
 * @param {Record<string, string>} options the text for each value
 * @param {string} fallback the value without the parameter
 */
export function menu(view, parameter, label, options, fallback) {
  const chosen = view.query.get(parameter) ?? fallback
  const select = h('select', { 'aria-label': label },
    Object.entries({ ...options, [chosen]: options[chosen] ?? chosen }).map(([value, text]) => h('option', { value, selected: value === chosen }, text)))
  select.onchange = () => view.set({ [parameter]: select.value === fallback ? null : select.value })
  return select
}

/**
 * A field that sets one parameter to a whole name.
 * @param {string} label
 * @param {string | null} value
 * @param {(text: string) => void} onChange
 */
export function nameField(label, value, onChange) {
  const input = h('input', { type: 'search', placeholder: label, 'aria-label': label, value, maxlength: 1000, spellcheck: 'false' })
  let timer = 0
  input.oninput = () => {
    clearTimeout(timer)
    timer = window.setTimeout(() => onChange(input.value), 300)
  }
  return h('label', { class: 'search short' }, icon('search'), input)
}

/**
 * @param {View} view
 * @param {string} parameter
 * @param {string} label
 */
export const filter = (view, parameter, label) => nameField(label, view.query.get(parameter), (text) => view.set({ [parameter]: text }))

/** The switch between a page that refreshes itself and one that stands still. */
export class Live {
  #view
  /** The request whose response is on the page. */
  #shown = ''

  /** @param {View} view */
  constructor(view) {
    this.#view = view
    this.button = h('button', { class: 'tail push', 'aria-pressed': String(this.isOn) }, 'Live')
    this.button.onclick = () => {
      view.set({ paused: this.isOn, skip: view.query.get('skip') })
      this.button.setAttribute('aria-pressed', String(this.isOn))
    }
  }

  get isOn() {
    return !this.#view.query.has('paused')
  }

  pause = () => (this.isOn ? LIVE_PAUSE_MS : null)

  /**
   * Fetches a resource. A pause keeps what is on the page, so the result is then null until the query changes.
   * @template T
   * @param {string} path
   * @param {Query} query
   * @param {Query} [extras] parameters that do not select rows
   * @returns {Promise<T | null>}
   */
  async get(path, query, extras = {}) {
    const request = withQuery(path, query)
    if (!this.isOn && request === this.#shown) return null
    /** @type {T} */
    const response = await this.#view.get(path, { ...query, ...extras })
    this.#shown = request
    return response
  }
}

/**
 * The footer of a list that shows only its first rows.
 * @param {View} view
 * @param {string} text
 */
export function moreFooter(view, text) {
  const limit = Number(view.query.get('limit') ?? ROWS_DEFAULT)
  const more = limit < ROWS_MAX && h('button', { onclick: () => view.set({ limit: Math.min(ROWS_MAX, limit * 4) }) }, 'Show more')
  return h('footer', {}, h('span', {}, text), more)
}

/**
 * A rate that is not zero never looks like zero.
 * @param {number} value
 * @param {(value: number) => string} format
 * @param {number} least the smallest value that `format` shows
 */
const rate = (value, format, least) => (value === 0 ? muted('0') : value < least ? `<${format(least)}/s` : `${format(value)}/s`)

/** @param {number} value */
export const byteRate = (value) => rate(value, bytes, 1)

/** @param {number} value */
const countRate = (value) => rate(value, short, 0.1)

/**
 * @param {number} value
 * @param {Child} text
 */
const alarming = (value, text) => (value > 0 ? h('strong', { class: 'figure warn' }, text) : text)

/** The columns of traffic, by name. @satisfies {Record<string, Column<{ rates: Rates }>>} */
export const RATE_COLUMNS = {
  bytesIn: { title: 'Bytes in', class: 'number', sort: 'bytes', cell: ({ rates }) => byteRate(rates.bytes_in) },
  bytesOut: { title: 'Bytes out', class: 'number', sort: 'bytes', cell: ({ rates }) => byteRate(rates.bytes_out) },
  recordsIn: { title: 'Records in', class: 'number', sort: 'records', cell: ({ rates }) => countRate(rates.records_in) },
  recordsOut: { title: 'Records out', class: 'number', sort: 'records', cell: ({ rates }) => countRate(rates.records_out) },
  requests: { title: 'Requests', class: 'number', sort: 'requests', cell: ({ rates }) => countRate(rates.requests) },
  errors: { title: 'Errors', class: 'number', sort: 'errors', cell: ({ rates }) => alarming(rates.errors, countRate(rates.errors)) },
  throttled: {
    title: 'Throttled', class: 'number', sort: 'throttling',
    cell: ({ rates }) => alarming(rates.throttled_ms, rate(rates.throttled_ms, (ms) => `${count(ms)} ms`, 1)),
  },
}

/**
 * A client's id, which links to its row under Clients, and who it is.
 * @param {ClientKey} client
 * @param {string} shown its id, or what stands for it
 */
export const clientCell = (client, shown) => [
  name(shown, withQuery('#/clients', { client_id: client.client_id, user: client.user })),
  h('small', {}, name(client.user), ' at ', name(client.host)),
]

/**
 * The button that opens the quota dialog for a client.
 * @param {View} view
 * @returns {Column<ClientKey>}
 */
export const quotaColumn = (view) => ({
  title: '', class: 'buttons',
  // Nodes end an id that they have shortened with an ellipsis, and a quota for that text would match nobody.
  cell: ({ user, client_id: id }) => quotaButton(view, { user, clientId: id && !id.endsWith('…') ? id : null }),
})

/** @param {string} kind */
export const kindName = (kind) => sentence(kind.replaceAll('_', ' ')).replace(/^(Acl|Isr)\b/, (word) => word.toUpperCase())

/** @param {ClusterEvent} event */
export const changeText = ({ words }) => printable(words.change).replace(' -> ', ' → ')

/** @param {ClusterEvent} event */
const markText = (event) => `${kindName(event.kind)}: ${[printable(event.words.subject), changeText(event)].filter(Boolean).join(', ')}`

/**
 * Returns a function that keeps the events on `charts` current. It returns at once, so a slow node delays no page.
 * @param {View} view
 * @param {Chart[]} charts
 * @param {Query} [subject] a `topic` or a `group`
 */
export function eventMarks(view, charts, subject = {}) {
  let nextAt = 0
  return () => {
    const since = charts[0].startMs
    if (since === null || performance.now() < nextAt) return
    nextAt = Infinity
    /** @type {Promise<Events>} */
    const loading = get('events', { ...subject, since: Math.floor(since), limit: ROWS_MAX }, view.closed)
    loading.then(({ events, has_more: hasMore, disabled }) => {
      const marks = events.map((event) => ({ timeMs: event.time, text: markText(event) }))
      const note = disabled ? 'Events are not recorded' : hasMore ? `Only the last ${ROWS_MAX} events are marked` : ''
      for (const chart of charts) chart.mark(marks, withQuery('#/events', subject), note)
    }, () => charts.forEach((chart) => chart.note('Events are unknown'))).finally(() => (nextAt = performance.now() + MARKS_PAUSE_MS))
  }
}
