// The clients that are connected, and those that left in the last minutes.

/** @import { Client, Clients, Column, Page, View } from '../types' */
import { option } from '../caller.js'
import { h, update } from '../dom.js'
import { ago, count, counted, duration, time } from '../format.js'
import { Live, RATE_COLUMNS, ROWS_DEFAULT, filter, incompleteNotice, menu, moreFooter, ownOnlyNotice, quotaColumn } from '../inspection.js'
import { card, empty, groupLink, muted, name, passed, table } from '../widgets.js'

const WINDOWS = { '1m': 'Last minute', '5m': 'Last 5 minutes', '15m': 'Last 15 minutes' }
const WINDOW_DEFAULT = '5m'

/** @param {Client} client */
function presence({ connections, connected_at: since, left_at: left, nodes }) {
  const where = [nodes.length === 1 ? 'node' : 'nodes', nodes.join(',\u00a0')].join('\u00a0')
  if (left !== null) {
    return [h('span', { class: 'status plain', title: time(left) }, `Left ${ago(left)}`), h('small', {}, `after ${duration(left - since)}, on ${where}`)]
  }
  return [h('span', { class: 'status good', title: `Since ${time(since)}` }, `Connected ${duration(Math.max(0, Date.now() - since))}`), h('small', {}, `${counted(connections, 'connection')}, ${where}`)]
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function clientsPage(view) {
  const live = new Live(view)
  const notices = h('div', { class: 'stack' })
  const list = h('div', { class: 'dense' })
  const tools = [menu(view, 'last', 'Window', WINDOWS, WINDOW_DEFAULT), filter(view, 'client_id', 'Client id'), filter(view, 'user', 'User'), live.button]
  const last = () => view.query.get('last') ?? WINDOW_DEFAULT
  const { bytesIn, bytesOut, requests, errors, throttled } = RATE_COLUMNS
  /** @type {Column<Client>[]} */
  const columns = [
    {
      title: 'Client',
      cell: (client) => [h('strong', {}, name(client.name)), h('small', {}, client.software === null ? 'Unknown software' : name(client.software)),
        client.group !== null && h('small', {}, 'Group ', groupLink(client.group))],
    },
    { title: 'User', cell: (client) => [name(client.user), h('small', {}, name(client.address))] },
    { title: 'State', class: 'presence', cell: presence },
    bytesIn, bytesOut, requests, errors, throttled,
    quotaColumn(view),
  ]
  return {
    title: 'Clients',
    command: () => [['client', 'list'], [], [
      '--last', last(), ...option('--sort', view.query.get('sort')), ...option('--client-id', view.query.get('client_id')),
      ...option('--user', view.query.get('user')), ...option('--limit', view.query.get('limit') ?? ROWS_DEFAULT),
    ]],
    body: [notices, card(null, tools, list)],
    pause: live.pause,
    async load() {
      /** @type {Clients | null} */
      const found = await live.get('clients', { ...passed(view, 'sort', 'client_id', 'user', 'limit'), last: last() })
      if (!found) return
      const { clients, omitted } = found
      const isFiltered = view.query.has('client_id') || view.query.has('user')
      update(notices, incompleteNotice(found, 'The connections there are not included.'), ownOnlyNotice('clients'))
      update(list, clients.length === 0
        ? empty(isFiltered ? 'No client matches' : 'No clients in this time', isFiltered && muted('Type the whole id or name.'))
        : [table(clients, columns, view), omitted > 0 && moreFooter(view, `The first ${count(clients.length)}. At least ${count(omitted)} more match.`)])
    },
  }
}
