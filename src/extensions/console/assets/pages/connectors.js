// Connector pipelines.

/** @import { Connector, Page, Paged, View } from '../types' */
import { h, update } from '../dom.js'
import { ago, bytes, count, printable } from '../format.js'
import { card, empty, name, pagedTable, passed, searchBox, status, table } from '../widgets.js'

/** @param {Connector} one */
const freshness = (one) => [
  ago(one.last_commit_ms),
  one.newest_record_ms !== null && h('small', {}, 'newest record ', ago(one.newest_record_ms)),
  one.uncommitted > 0 && h('small', {}, count(one.uncommitted), ' uncommitted'),
]

/**
 * @param {View} view
 * @returns {Page}
 */
export function connectorsPage(view) {
  const [list, errors] = [h('div'), h('div')]
  return {
    title: 'Pipelines',
    command: () => [['connect', 'list']],
    body: [card(null, searchBox(view, 'Search pipelines'), list), errors],
    pause: () => 5000,
    async load() {
      /** @type {{ connectors: Paged<Connector> }} */
      const { connectors } = await view.get('connectors', passed(view, 'search', 'skip'))
      update(list, pagedTable(view, connectors, [
        { title: 'Pipeline', cell: (one) => h('strong', {}, name(one.name)) },
        { title: 'State', cell: (one) => status(one.state) },
        { title: 'Source and sink', cell: (one) => [name(one.source), h('small', {}, '→ ', name(one.sink))] },
        { title: 'Instances', class: 'number', cell: (one) => count(one.instances) },
        { title: 'Records', class: 'number', cell: (one) => count(one.records) },
        { title: 'Lag', class: 'number', cell: (one) => (one.lag_unit === 'bytes' ? bytes : count)(one.lag) },
        { title: 'Last commit', class: 'number', cell: freshness },
        { title: 'Updated', class: 'number', cell: (one) => ago(one.updated_ms) },
      ], empty('No pipelines yet', ['Start one with ', h('code', {}, 'purlin connect run FILE')])))
      const failed = connectors.items.filter((one) => one.last_error !== null)
      update(errors, failed.length > 0 && card('Last errors', null, table(failed, [
        { title: 'Pipeline', cell: (one) => h('strong', {}, name(one.name)) },
        { title: 'Error', class: 'wrap', cell: (one) => printable(one.last_error ?? '') },
        { title: 'When', class: 'number', cell: (one) => ago(one.last_error_ms) },
      ])))
    },
  }
}
