// Mirrors of other clusters.

/** @import { Mirror, MirroredTopic, Page, Paged, View } from '../types' */
import { h, update } from '../dom.js'
import { count, printable } from '../format.js'
import { card, empty, name, pagedTable, passed, searchBox, status, table } from '../widgets.js'

/** @typedef {Mirror | MirroredTopic} Row */
const PROGRESS = [
  { title: 'State', cell: (/** @type {Row} */ one) => status(one.state) },
  { title: 'Lag, records', class: 'number', cell: (/** @type {Row} */ one) => count(one.lag_records) },
  { title: 'Lag, seconds', class: 'number', cell: (/** @type {Row} */ one) => count(Math.round(one.lag_seconds)) },
]

/** @param {Mirror} mirror */
const isCutOver = (mirror) => ['promoted', 'failed_over'].includes(mirror.state)

/** @param {Mirror} mirror */
function itemsOf(mirror) {
  const missing = mirror.failover_gaps.map((item) => ({ ...item, state: 'missing' }))
  return [...(isCutOver(mirror) ? [] : mirror.readiness.items), ...missing].map((item) => ({ mirror: mirror.name, ...item }))
}

/** @param {Mirror} mirror */
const equalOf = (mirror) => Object.entries(mirror.readiness.equal)
  .map(([kind, number]) => `${count(number)} ${kind === 'acl' ? 'ACL' : kind}${number === 1 ? '' : 's'}`).join(', ')

/**
 * @param {View} view
 * @returns {Page}
 */
export function mirrorsPage(view) {
  const [overview, list] = [h('div'), h('div')]
  return {
    title: 'Mirrors',
    command: () => [['mirror', 'list']],
    body: [overview, card('Mirrored topics', searchBox(view, 'Search topics'), list)],
    pause: () => 5000,
    async load() {
      /** @type {{ mirrors: Mirror[], topics: Paged<MirroredTopic> }} */
      const { mirrors, topics } = await view.get('mirrors', passed(view, 'search', 'skip'))
      const items = mirrors.flatMap(itemsOf)
      const listed = new Set(items.map((item) => `${item.name}: ${item.cause}`))
      const problems = mirrors.flatMap((one) => one.problems.filter((text) => !listed.has(text)).map((text) => ({ mirror: one.name, text })))
      update(overview, mirrors.length > 0 && card(null, null, table(mirrors, [
        { title: 'Mirror', cell: (one) => h('strong', {}, name(one.name)) },
        { title: 'Source', cell: (one) => name(one.from) },
        ...PROGRESS,
        { title: 'Cut-over', cell: (one) => status(isCutOver(one) ? 'done' : one.readiness.is_ready ? 'ready' : 'not_ready') },
        { title: 'Equal', class: 'wrap', cell: equalOf },
      ])), items.length > 0 && card('Items that differ', null, table(items, [
        { title: 'Mirror', cell: (one) => h('strong', {}, name(one.mirror)) },
        { title: 'Item', cell: (one) => name(one.name) },
        { title: 'State', cell: (one) => status(one.state) },
        { title: 'Cause', class: 'wrap', cell: (one) => printable(one.cause) },
      ])), problems.length > 0 && card('Problems', null, table(problems, [
        { title: 'Mirror', cell: (one) => h('strong', {}, name(one.mirror)) },
        { title: 'Problem', class: 'wrap', cell: (one) => printable(one.text) },
      ])))
      update(list, pagedTable(view, topics, [
        { title: 'Topic', cell: (one) => h('strong', {}, name(one.topic)) },
        { title: 'Mirror', cell: (one) => name(one.mirror) },
        ...PROGRESS,
      ], empty('No mirrored topics yet', ['Start with ', h('code', {}, 'purlin mirror create NAME --from HOST:PORT')])))
    },
  }
}
