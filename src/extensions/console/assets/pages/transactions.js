// Transactional ids, the transactions that hold records back, and the search for hanging ones.

/** @import { Command, Hanging, Maybe, Page, Paged, Transaction, View } from '../types' */
import { get } from '../api.js'
import { option, shellLine } from '../caller.js'
import { h, update } from '../dom.js'
import { UNKNOWN, ago, count, counted, duration, exactDuration, printable, sentence, withQuery } from '../format.js'
import { card, checkbox, commandLine, empty, missingNodes, muted, name, notice, pagedTable, passed, searchBox, stat, status, table, topicLink } from '../widgets.js'

/**
 * An open transaction in one partition, at whose first record read_committed consumers stop.
 * @typedef {object} Hold
 * @property {string} topic
 * @property {number} partition
 * @property {number} first_offset
 * @property {number} held_offsets
 * @property {Maybe<number>} producer_id
 * @property {Maybe<string>} transactional_id
 * @property {'tracked' | 'hanging' | 'unknown'} owner
 * @property {Maybe<number>} age_ms
 * @property {Maybe<number>} idle_ms
 * @property {boolean} ordinary
 * @property {string} summary
 * @property {Maybe<string>} command
 */

/**
 * @typedef {object} TransactionDetail
 * @property {string} state
 * @property {number} producer_id
 * @property {number} producer_epoch
 * @property {number} coordinator
 * @property {number} timeout_ms
 * @property {Maybe<number>} started_ms
 * @property {Maybe<number>} open_ms
 * @property {number} topics
 * @property {Maybe<number>} held_offsets
 * @property {Paged<{ topic: string, partition: number, first_offset: Maybe<number>, held_offsets: Maybe<number> }>} partitions
 */

/** The most transactions that one warning names. */
const NAMED_MAX = 5
/** The most topics in a row of the list. A transaction's own page has all of them. */
const ROW_TOPICS_MAX = 3

/** @param {string} id */
const addressOf = (id) => withQuery('#/transaction', { id })

/** @type {(topic: string, partition: number, offset: number) => Command} */
const abortCommand = (topic, partition, offset) =>
  [['txn', 'abort'], [], [...option('--topic', topic), ...option('--partition', partition), ...option('--start-offset', offset)]]

/**
 * Warns of the transactions that hold records back, or returns null if there are none.
 * @param {Hold[]} holds
 */
export function holdNotice(holds) {
  if (holds.length === 0) return null
  /** @type {Map<string, Hold[]>} */
  const transactions = new Map()
  for (const hold of holds) {
    // A hanging transaction has to be aborted in each of its partitions, so each has its own line.
    const key = hold.owner === 'hanging' ? `${hold.topic} ${hold.partition} ${hold.first_offset}` : String(hold.producer_id)
    transactions.set(key, [...(transactions.get(key) ?? []), hold])
  }
  /** @param {Hold[]} places */
  function line([first, ...others]) {
    const more = others.length > 0 && `It also holds back ${counted(others.length, 'other partition')}. `
    return h('div', {}, `${sentence(first.summary)}. `, more,
      first.transactional_id !== null && h('a', { href: addressOf(first.transactional_id) }, 'See the transaction'),
      first.owner === 'hanging' && commandLine(shellLine(abortCommand(first.topic, first.partition, first.first_offset))))
  }
  const unnamed = transactions.size - NAMED_MAX
  return notice('warn', h('strong', {}, 'Later records are hidden from read_committed consumers. '),
    [...transactions.values()].slice(0, NAMED_MAX).map(line),
    unnamed > 0 && h('a', { href: '#/transactions?open=true' }, `See ${counted(unnamed, 'more transaction')}`))
}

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
          { title: 'To abort it', cell: (one) => commandLine(shellLine(abortCommand(one.topic, one.partition, one.start_offset))) },
        ]),
        h('footer', {}, hanging.total > hanging.items.length ? `The first ${count(hanging.items.length)} of ${count(hanging.total)}` : `${count(hanging.total)} found`,
          commandLine(shellLine([['txn', 'list'], [], ['--hanging']]))),
      ])
    } catch (error) {
      if (error instanceof Error) update(result, empty('The search failed', sentence(printable(error.message))))
    }
    button.disabled = false
  }
  return card('Hanging transactions', button, result)
}

/** @param {Transaction} transaction */
function topicsOf({ id, topics }) {
  if (topics.length === 0) return muted(UNKNOWN)
  const shown = topics.slice(0, ROW_TOPICS_MAX).map(({ topic, partitions }) => h('span', {}, topicLink(topic), muted(` ×${partitions.length}`)))
  return h('span', { class: 'inline' }, shown, topics.length > shown.length && h('a', { href: addressOf(id) }, `All ${count(topics.length)} topics`))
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
      update(list, pagedTable(view, transactions, [
        { title: 'Transactional id', cell: (one) => h('strong', {}, name(one.id, addressOf(one.id))) },
        { title: 'State', cell: (one) => status(one.state) },
        { title: 'Partitions', cell: topicsOf },
        { title: 'Started', class: 'number', cell: (one) => ago(one.started_ms) },
        { title: 'Timeout', class: 'number', cell: (one) => (one.timeout_ms === null ? UNKNOWN : exactDuration(one.timeout_ms)) },
        { title: 'Producer id', class: 'number', cell: (one) => one.producer_id },
        { title: 'Epoch', class: 'number', cell: (one) => one.producer_epoch ?? UNKNOWN },
        { title: 'Coordinator', class: 'number', cell: (one) => `Node ${one.coordinator}` },
      ], empty('No transactions to show', 'Producers with a transactional id appear here.')))
    },
  }
}

/**
 * What ends a transaction in this state.
 * @param {string} id
 * @param {TransactionDetail} transaction
 */
function outlook(id, { state, open_ms: openMs, timeout_ms: timeoutMs }) {
  if (state.startsWith('Prepare')) {
    return notice('info', h('strong', {}, 'This transaction is decided. '), 'It ends once each of its partitions has taken its marker. If it stays, one of them cannot be written.')
  }
  return state === 'Ongoing' && openMs !== null && notice('info',
    `It ends when its producer commits, aborts or restarts, or else times out in ${duration(Math.max(0, timeoutMs - openMs))}. `,
    'If the producer is gone for good, this command aborts the transaction, which discards its records:', commandLine(shellLine([['txn', 'abort'], [id]])))
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function transactionPage(view) {
  const id = view.query.get('id') ?? ''
  const [stats, notices, list] = [h('div', { class: 'stats' }), h('div', { class: 'stack' }), h('div')]
  return {
    title: id,
    parent: { title: 'Transactions', href: '#/transactions' },
    command: () => [['txn', 'describe'], [id]],
    body: [stats, card('Partitions', null, list), notices],
    async load() {
      /** @type {TransactionDetail} */
      const one = await view.get('transaction', passed(view, 'id', 'skip'))
      const timeout = `the timeout is ${exactDuration(one.timeout_ms)}`
      update(stats,
        stat('State', status(one.state), `node ${one.coordinator} coordinates it`),
        one.open_ms === null ? stat('Last started', ago(one.started_ms), timeout) : stat('Open for', duration(one.open_ms), timeout),
        stat('Partitions', count(one.partitions.total), `in ${counted(one.topics, 'topic')}`),
        stat('Held back', count(one.held_offsets), one.held_offsets === null ? 'needs Read on each topic, and each leader' : 'offsets that consumers wait for'))
      update(list, pagedTable(view, one.partitions, [
        { title: 'Topic', cell: (row) => topicLink(row.topic) },
        { title: 'Partition', class: 'number', cell: (row) => row.partition },
        { title: 'First offset', class: 'number', cell: (row) => count(row.first_offset) },
        { title: 'Held back', class: 'number', cell: (row) => count(row.held_offsets) },
      ], one.state === 'Ongoing' ? empty('No partitions that you may see', 'A partition is listed for users with Describe on its topic.') : empty('No transaction is open')),
      h('p', { class: 'note' }, `The producer has the id ${one.producer_id} and the epoch ${one.producer_epoch}.`))
      update(notices, outlook(id, one))
    },
  }
}
