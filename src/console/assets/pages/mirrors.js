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
      const problems = mirrors.flatMap((one) => one.problems.map((text) => ({ mirror: one.name, text })))
      update(overview, mirrors.length > 0 && card(null, null, table(mirrors, [
        { title: 'Mirror', cell: (one) => h('strong', {}, name(one.name)) },
        { title: 'Source', cell: (one) => name(one.from) },
        ...PROGRESS,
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
