// Transactional ids, and the search for hanging transactions.

/** @import { Hanging, Page, Paged, Transaction, View } from '../types' */
import { get } from '../api.js'
import { h, update } from '../dom.js'
import { UNKNOWN, ago, count, duration, printable, sentence } from '../format.js'
import { card, checkbox, commandLine, empty, missingNodes, muted, name, pagedTable, passed, searchBox, some, status, table, topicLink } from '../widgets.js'

/** @param {View} view */
function hangingCard(view) {
  const meaning = 'A hanging transaction is open in a partition but unknown to its coordinator. It blocks read_committed consumers until it is aborted.'
  const result = h('div', {}, h('p', { class: 'note' }, meaning))
  const button = h('button', {}, 'Search all partitions')
  button.onclick = async () => {
    button.disabled = true
    try {
      /** @type {{ hanging: Paged<Hanging> }} */
      const { hanging } = await get('transactions/hanging', { limit: 500 }, view.closed)
      update(result, hanging.total === 0 ? empty('No transaction is hanging') : [
        table(hanging.items, [
          { title: 'Topic', cell: (one) => topicLink(one.topic) },
          { title: 'Partition', class: 'number', cell: (one) => one.partition },
          { title: 'First offset', class: 'number', cell: (one) => count(one.start_offset) },
          { title: 'Producer id', class: 'number', cell: (one) => one.producer_id },
          { title: 'Last record', class: 'number', cell: (one) => ago(one.last_timestamp_ms) },
        ]),
        h('footer', {}, `${count(hanging.total)} found`, commandLine('purlin txn abort --help')),
      ])
    } catch (error) {
      if (error instanceof Error) update(result, empty('The search failed', sentence(printable(error.message))))
    }
    button.disabled = false
  }
  return card('Hanging transactions', button, result)
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function transactionsPage(view) {
  const [gaps, list] = [h('div'), h('div')]
  return {
    title: 'Transactions',
    command: () => [['txn', 'list', ...(view.query.has('open') ? ['--state', 'Ongoing,PrepareCommit,PrepareAbort,PrepareEpochFence'] : [])]],
    body: [gaps, card(null, [searchBox(view, 'Search transactional ids'), checkbox(view, 'open', 'Only open transactions')], list), hangingCard(view)],
    async load() {
      /** @type {{ transactions: Paged<Transaction>, missing_nodes: number[] }} */
      const { transactions, missing_nodes: missing } = await view.get('transactions', passed(view, 'search', 'open', 'skip'))
      update(gaps, missingNodes(missing, 'transactions'))
      /** @param {Transaction['topics'][0]} one */
      const places = ({ topic, partitions }) => h('span', { title: `Partitions ${partitions.join(', ')}` }, topicLink(topic), muted(` ×${partitions.length}`))
      update(list, pagedTable(view, transactions, [
        { title: 'Transactional id', cell: (one) => h('strong', {}, name(one.id)) },
        { title: 'State', cell: (one) => status(one.state) },
        { title: 'Partitions', cell: (one) => some(one.topics.map(places)) },
        { title: 'Started', class: 'number', cell: (one) => ago(one.started_ms) },
        { title: 'Timeout', class: 'number', cell: (one) => duration(one.timeout_ms) },
        { title: 'Producer id', class: 'number', cell: (one) => one.producer_id },
        { title: 'Epoch', class: 'number', cell: (one) => one.producer_epoch ?? UNKNOWN },
        { title: 'Coordinator', class: 'number', cell: (one) => `Node ${one.coordinator}` },
      ], empty('No transactions to show', 'Producers with a transactional id appear here.')))
    },
  }
}
