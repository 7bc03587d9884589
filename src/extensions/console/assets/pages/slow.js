// The slowest recent requests, each with its time in every stage and what it waited for.

/** @import { Column, Page, SlowRequest, SlowRequests, View } from '../types' */
import { option } from '../caller.js'
import { h, update } from '../dom.js'
import { count, printable, sentence, time } from '../format.js'
import { Live, ROWS_DEFAULT, clientCell, filter, incompleteNotice, menu, moreFooter, ownOnlyNotice } from '../inspection.js'
import { card, empty, meter, name, passed, table, tag } from '../widgets.js'

const WINDOWS = { '1m': 'Last minute', '5m': 'Last 5 minutes', '15m': 'Last 15 minutes', '1h': 'Last hour' }
const WINDOW_DEFAULT = '15m'
const CAUSES_MAX = 5

/** The stages in their order, each with its name and meaning. @type {Record<string, string[]>} */
const STAGES = {
  memory: ['Memory', 'Waiting for room in the memory budget'],
  handling: ['Handling', 'Handling a request other than a produce'],
  append: ['Append', 'Checking and appending the batches'],
  sync: ['Sync', "Waiting for the node's own disk"],
  followers: ['Followers', 'Waiting for the followers'],
  throttle: ['Throttle', 'Delayed by a quota'],
  send: ['Send', 'Waiting for earlier responses, and writing to the socket'],
}

/** @param {number} ms */
const millis = (ms) => (ms < 10 ? `${ms.toFixed(1)} ms` : `${count(ms)} ms`)

/**
 * A bar with a part for each stage, and the stages that matter in words.
 * @param {SlowRequest} request
 * @param {number} slowestMs the time that fills the bar
 */
function stages(request, slowestMs) {
  const parts = Object.entries(request.stages).map(([stage, ms]) => ({ stage, ms, text: `${STAGES[stage]?.[0] ?? stage} ${millis(ms)}` }))
  parts.sort((a, b) => Object.keys(STAGES).indexOf(a.stage) - Object.keys(STAGES).indexOf(b.stage))
  const notable = parts.filter(({ ms }) => ms >= request.total_ms / 50)
  return [
    h('div', { class: 'bar', role: 'img', 'aria-label': parts.map(({ text }) => text).join(', ') },
      parts.map(({ stage, ms, text }) => h('i', { class: `stage-${stage}`, title: text, style: `width: ${((100 * ms) / slowestMs).toFixed(2)}%` }))),
    h('small', {}, notable.map(({ text }) => text).join(' · ')),
  ]
}

/** @param {SlowRequest} request */
function target({ api, topic, partition, error }) {
  const where = topic !== null && name(partition === null ? topic : `${topic}-${partition}`, `#/topics/${encodeURIComponent(topic)}`)
  return h('span', { class: 'inline' }, h('strong', {}, api), where, error && tag(error, 'bad'))
}

/** @param {SlowRequests['causes']} causes */
function causesCard(causes) {
  const total = causes.reduce((sum, cause) => sum + cause.total_ms, 0)
  return card('What they waited for', null, table(causes.slice(0, CAUSES_MAX), [
    { title: 'Cause', class: 'wrap', cell: ({ cause }) => h('strong', {}, sentence(printable(cause))) },
    { title: 'Time in all', class: 'number', cell: ({ total_ms: ms }) => h('span', { class: 'inline' }, millis(ms), meter(ms / total)) },
    { title: 'Requests', class: 'number', cell: ({ requests }) => count(requests) },
    { title: 'Slowest', class: 'number', cell: ({ slowest_ms: ms }) => millis(ms) },
  ]), causes.length > CAUSES_MAX && h('footer', {}, `The ${CAUSES_MAX} of ${count(causes.length)} causes that cost most time`))
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function slowPage(view) {
  const live = new Live(view)
  const above = h('div', { class: 'stack' })
  const list = h('div', { class: 'dense' })
  const byStage = Object.fromEntries(Object.entries(STAGES).map(([stage, [title]]) => [stage, `Most time in: ${title}`]))
  const tools = [
    menu(view, 'last', 'Window', WINDOWS, WINDOW_DEFAULT), menu(view, 'stage', 'Stage', { '': 'All stages', ...byStage }, ''),
    filter(view, 'topic', 'Topic'), filter(view, 'client_id', 'Client id'), live.button,
  ]
  const last = () => view.query.get('last') ?? WINDOW_DEFAULT

  /** @param {SlowRequests} slow */
  function rows({ requests, omitted }) {
    const slowestMs = Math.max(1, ...requests.map((request) => request.total_ms))
    /** @type {Column<SlowRequest>[]} */
    const columns = [
      { title: 'Request', cell: (request) => [target(request), h('small', { title: time(request.time) }, `${time(request.time).slice(11, 19)} on node ${request.node}`)] },
      { title: 'Client', cell: (request) => clientCell(request.client, request.client_name) },
      { title: 'Total', class: 'number', cell: (request) => h('strong', {}, millis(request.total_ms)) },
      { title: 'Stages', class: 'stages whole', cell: (request) => stages(request, slowestMs) },
      { title: 'Waited for', class: 'cause whole', cell: (request) => sentence(printable(request.cause)) },
    ]
    const legend = Object.entries(STAGES).map(([stage, [title, meaning]]) => h('span', { title: meaning }, h('i', { class: `stage-${stage}` }), title))
    return [
      h('div', { class: 'legend note' }, legend),
      table(requests, columns),
      omitted > 0 && moreFooter(view, `The slowest ${count(requests.length)} of ${count(requests.length + omitted)}`),
    ]
  }

  function nothing() {
    const isByName = view.query.has('topic') || view.query.has('client_id')
    return isByName || view.query.has('stage')
      ? empty('No slow request matches', isByName && 'Type the whole name or id.')
      : empty('No slow requests in this time', 'A wait that the client asked for, such as a long poll, does not count.')
  }

  return {
    title: 'Slow requests',
    command: () => [['cluster', 'slow'], [], [
      '--last', last(), ...option('--topic', view.query.get('topic')), ...option('--client-id', view.query.get('client_id')),
      ...option('--stage', view.query.get('stage')), ...option('--limit', view.query.get('limit') ?? ROWS_DEFAULT),
    ]],
    body: [above, card(null, tools, list)],
    pause: live.pause,
    async load() {
      /** @type {SlowRequests | null} */
      const slow = await live.get('slow', { ...passed(view, 'topic', 'client_id', 'stage', 'limit'), last: last() })
      if (!slow) return
      update(above, incompleteNotice(slow, 'The requests that were served there are not included.'), ownOnlyNotice('requests'), slow.causes.length > 0 && causesCard(slow.causes))
      update(list, slow.requests.length > 0 ? rows(slow) : nothing())
    },
  }
}
