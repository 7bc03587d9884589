// Who loads the cluster: the busiest topics, partitions, clients and groups.

/** @import { Column, HotPartition, Page, Rates, Top, TopRow, View } from '../types' */
import { mayOnCluster, option } from '../caller.js'
import { h, update } from '../dom.js'
import { bytes, printable, short, withQuery } from '../format.js'
import { Live, RATE_COLUMNS, ROWS_DEFAULT, clientCell, filter, incompleteNotice, menu, moreFooter, ownOnlyNotice, quotaColumn } from '../inspection.js'
import { card, empty, groupLink, meter, name, notice, passed, table, tag, topicLink } from '../widgets.js'

/** Finding a hot key reads records, so it is not repeated at every refresh. */
const HOT_PAUSE_MS = 15000
const VIEWS = { topics: 'Topics', partitions: 'Partitions', clients: 'Clients', groups: 'Groups' }
const WINDOWS = { '10s': 'Last 10 seconds', '1m': 'Last minute', '5m': 'Last 5 minutes', '15m': 'Last 15 minutes' }
const WINDOW_DEFAULT = '1m'

/** The figure by which each order ranks. @type {Record<string, (rates: Rates) => number>} */
const RANKS = {
  bytes: (rates) => rates.bytes_in + rates.bytes_out,
  records: (rates) => rates.records_in + rates.records_out,
  requests: (rates) => rates.requests,
  errors: (rates) => rates.errors,
  throttling: (rates) => rates.throttled_ms,
}

/**
 * @param {TopRow} row
 * @param {HotPartition[]} hot
 * @param {View} view
 */
function subject(row, hot, view) {
  if (row.kind === 'client') return clientCell(row, row.name)
  if (row.kind === 'group') return groupLink(row.group)
  if (row.kind === 'topic') {
    const partitions = withQuery('#/top', { ...passed(view, 'sort', 'last'), view: 'partitions', topic: row.topic })
    return h('span', { class: 'inline' }, topicLink(row.topic), h('a', { class: 'aside', href: partitions }, 'by partition'))
  }
  const isHot = hot.some(({ topic, partition }) => topic === row.topic && partition === row.partition)
  return h('span', { class: 'inline' }, name(`${row.topic}-${row.partition}`, `#/topics/${row.topic}`), isHot && tag('hot', 'warn'))
}

/**
 * @param {HotPartition} hot
 * @param {Top['keys_hidden']} hidden
 */
function hotNotice({ topic, partition, message, key }, hidden) {
  const records = h('a', { href: withQuery(`#/topics/${topic}/records`, { partition }) }, 'See its records')
  return notice('warn', h('strong', {}, 'Hot partition: '), `${printable(message)}. `, key ? records : hidden && `Here, ${hidden.message}. ${hidden.next}`)
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function topPage(view) {
  const shown = view.query.get('view') ?? 'topics'
  const isByTopic = shown === 'topics' || shown === 'partitions'
  const live = new Live(view)
  const tabs = h('nav', { class: 'tabs', 'aria-label': 'Views' })
  const notices = h('div', { class: 'stack' })
  const list = h('div', { class: 'dense' })
  const tools = [menu(view, 'last', 'Window', WINDOWS, WINDOW_DEFAULT), isByTopic && filter(view, 'topic', 'Topic'), live.button]
  const query = () => ({
    view: shown, ...passed(view, 'sort', 'limit'), last: view.query.get('last') ?? WINDOW_DEFAULT, topic: isByTopic ? view.query.get('topic') : null,
  })
  /** The hot partitions, with the query and the time at which they were found. */
  let hot = { partitions: /** @type {HotPartition[]} */ ([]), query: '', at: 0 }

  /** @param {Top} top */
  function rows({ rows: all, others }) {
    const rank = RANKS[view.query.get('sort') ?? 'bytes']
    const total = all.reduce((sum, row) => sum + rank(row.rates), rank(others))
    /** @param {TopRow} row */
    const share = ({ rates }) => (total > 0 ? rank(rates) / total : 0)
    /** @type {Column<TopRow>[]} */
    const columns = [
      { title: { topics: 'Topic', partitions: 'Partition', clients: 'Client', groups: 'Group' }[shown], cell: (row) => subject(row, hot.partitions, view) },
      { title: 'Share', class: 'share', cell: (row) => h('span', { class: 'inline' }, meter(share(row)), `${Math.round(100 * share(row))} %`) },
      ...Object.values(RATE_COLUMNS),
    ]
    const quota = quotaColumn(view)
    if (shown === 'clients') columns.push({ ...quota, cell: (row) => row.kind === 'client' && quota.cell(row) })
    const rest = `All others: ${bytes(others.bytes_in)}/s in, ${bytes(others.bytes_out)}/s out, ${short(others.requests)} requests/s`
    return [table(all, columns, view), Object.values(others).some((figure) => figure > 0) && moreFooter(view, rest)]
  }

  function nothing() {
    const hint = isByTopic && view.query.get('topic') ? 'Type the whole name of a topic.' : !mayOnCluster('Describe') && shown !== 'clients' && 'Only what you may describe is listed.'
    return empty('No traffic in this time', hint)
  }

  return {
    title: 'Top',
    command() {
      const { last, topic } = query()
      return [['top', shown], [], [
        '--last', last, ...option('--sort', view.query.get('sort')), ...option('--topic', topic),
        ...option('--limit', view.query.get('limit') ?? ROWS_DEFAULT), ...(live.isOn ? [] : ['--once']),
      ]]
    },
    body: [tabs, notices, card(null, tools, list)],
    pause: live.pause,
    async load() {
      update(tabs, Object.entries(VIEWS).map(([id, title]) => {
        const topic = id === 'topics' || id === 'partitions' ? view.query.get('topic') : null
        return h('a', { href: withQuery('#/top', { view: id, ...passed(view, 'sort', 'last'), topic }), 'aria-current': id === shown && 'page' }, title)
      }))
      const asked = withQuery('', query())
      const needsHot = shown === 'partitions' && (hot.query !== asked || performance.now() - hot.at > HOT_PAUSE_MS)
      /** @type {Top | null} */
      const top = await live.get('top', query(), { hot: needsHot })
      if (!top) return
      if (top.hot) hot = { partitions: top.hot, query: asked, at: performance.now() }
      update(notices,
        incompleteNotice(top, 'The traffic there is not included.'), shown === 'clients' && ownOnlyNotice('clients'),
        hot.partitions.map((partition) => hotNotice(partition, top.keys_hidden)))
      update(list, top.rows.length > 0 ? rows(top) : nothing())
    },
  }
}
