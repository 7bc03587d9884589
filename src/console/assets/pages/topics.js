// The topic list, and a topic's partitions and configs.

/** @import { Config, Maybe, Page, Paged, Partition, Topic, TopicDetail, View } from '../types' */
import { Chart } from '../chart.js'
import { h, update } from '../dom.js'
import { UNKNOWN, bytes, count, duration, printable, short, withQuery } from '../format.js'
import { card, checkbox, empty, muted, pagedTable, passed, searchBox, stat, status, table, tag, toneOf, topicLink } from '../widgets.js'

/**
 * @param {View} view
 * @returns {Page}
 */
export function topicsPage(view) {
  const list = h('div')
  return {
    title: 'Topics',
    command: () => [['topic', 'list', ...(view.query.has('internal') ? ['--internal'] : [])]],
    body: card(null, [searchBox(view, 'Search topics'), checkbox(view, 'internal', 'Internal topics')], list),
    async load() {
      /** @type {{ topics: Paged<Topic> }} */
      const { topics } = await view.get('topics', passed(view, 'search', 'internal', 'sort', 'skip'))
      update(list, pagedTable(view, topics, [
        { title: 'Topic', sort: 'name', cell: (topic) => h('span', { class: 'inline' }, topicLink(topic.name), topic.internal && tag('internal')) },
        { title: 'State', sort: 'state', cell: (topic) => status(topic.state) },
        { title: 'Partitions', sort: 'partitions', class: 'number', cell: (topic) => count(topic.partitions) },
        { title: 'Replication', class: 'number', cell: (topic) => topic.replication_factor },
        { title: 'Records', class: 'number', cell: (topic) => count(topic.records) },
        { title: 'Size', sort: 'bytes', class: 'number', cell: (topic) => bytes(topic.bytes) },
        { title: '', class: 'number', cell: (topic) => h('a', { href: `#/topics/${topic.name}/records` }, 'Browse') },
      ], empty('No topics yet', ['Create one with ', h('code', {}, 'purlin topic create NAME')])))
    },
  }
}

/**
 * What the three pages of a topic share.
 * @param {string} topic
 * @param {string} current
 */
export function topicFrame(topic, current) {
  const tabs = [['', 'Partitions'], ['/records', 'Records'], ['/configs', 'Configs']].map(([path, title]) =>
    h('a', { href: `#/topics/${topic}${path}`, 'aria-current': title === current && 'page' }, title))
  return { heading: { title: topic, parent: { title: 'Topics', href: '#/topics' } }, tabs: h('nav', { class: 'tabs' }, tabs) }
}

/** @param {Partition} partition */
function replicas({ replicas, leader, isr, offline, state }) {
  return h('span', { class: 'chips' }, replicas.map((node) => {
    const [style, meaning] = node === leader ? (state === 'read_only' ? ['stand-in', 'read-only'] : ['leader', 'leader'])
      : offline.includes(node) ? ['lost', 'offline']
      : isr.includes(node) ? ['follower', 'in sync'] : ['behind', 'out of sync']
    return h('span', { class: style, title: `Node ${node}: ${meaning}` }, node)
  }))
}

/** @param {Topic} topic */
function summary(topic) {
  const affected = topic.unhealthy_partitions
  return [
    stat('Partitions', count(topic.partitions), `replication factor ${topic.replication_factor}`),
    stat('Need attention', count(affected), affected ? `worst: ${topic.state.replace('_', '-')}` : 'all replicas in sync', affected ? toneOf(topic.state) : 'plain'),
    stat('Records', count(topic.records), 'offsets retained'),
    stat('Size', bytes(topic.bytes), 'of one copy'),
  ]
}

/**
 * @param {View} view
 * @param {string} name
 * @returns {Page}
 */
export function topicPage(view, name) {
  const { heading, tabs } = topicFrame(name, 'Partitions')
  const [stats, list] = [h('div', { class: 'stats' }), h('div')]
  const chart = new Chart('Records written', (value) => `${short(value)}/s`, view.closed)
  /** @type {{ at: number, sum: Maybe<number> }} */
  let last = { at: 0, sum: null }
  return {
    ...heading,
    command: () => [['topic', 'describe'], [name]],
    body: [tabs, h('div', { class: 'split' }, stats, chart.element), card('Partitions', checkbox(view, 'unhealthy', 'Only those that need attention'), list)],
    async load() {
      /** @type {TopicDetail} */
      const { topic, partitions } = await view.get(`topics/${name}`, passed(view, 'unhealthy', 'skip'))
      const now = { at: performance.now(), sum: topic.end_offset_sum }
      if (now.at - last.at > 1000 || last.sum === null) {
        chart.append(now.sum === null || last.sum === null ? null : (1000 * Math.max(0, now.sum - last.sum)) / (now.at - last.at))
        last = now
      }
      update(stats, summary(topic))
      update(list, pagedTable(view, partitions, [
        { title: 'Partition', cell: (one) => h('strong', {}, one.partition) },
        { title: 'State', cell: (one) => status(one.state) },
        { title: 'Leader', cell: (one) => (one.leader === null ? muted('None') : `Node ${one.leader}`) },
        { title: 'Replicas', cell: replicas },
        { title: 'Leader epoch', class: 'number', cell: (one) => count(one.leader_epoch) },
        { title: 'Start offset', class: 'number', cell: (one) => count(one.start_offset) },
        { title: 'End offset', class: 'number', cell: (one) => count(one.end_offset) },
        { title: 'Size', class: 'number', cell: (one) => bytes(one.bytes) },
        { title: '', class: 'number', cell: ({ partition }) => h('a', { href: withQuery(`#/topics/${name}/records`, { partition }) }, 'Browse') },
      ], empty('Every partition is healthy')))
    },
  }
}

/**
 * A time or size in readable units.
 * @param {Config} config
 */
function inUnits({ name, value }) {
  const number = Number(value)
  const isLimit = /\.(ms|bytes|messages)$/.test(name)
  if (isLimit && (number === -1 || number > Number.MAX_SAFE_INTEGER)) return 'unlimited'
  if (!(number >= 1000)) return null
  return name.endsWith('.ms') ? duration(number) : name.endsWith('.bytes') ? bytes(number) : null
}

/**
 * @param {View} view
 * @param {string} name
 * @returns {Page}
 */
export function configsPage(view, name) {
  const { heading, tabs } = topicFrame(name, 'Configs')
  const list = h('div')
  return {
    ...heading,
    command: () => [['topic', 'describe'], [name], ['--all']],
    body: [tabs, card(null, searchBox(view, 'Search configs'), list)],
    pause: () => 10000,
    async load() {
      /** @type {{ configs: Config[] }} */
      const { configs } = await view.get(`topics/${name}/configs`)
      const search = (view.query.get('search') ?? '').trim().toLowerCase()
      const shown = configs.filter((one) => one.name.includes(search))
      shown.sort((a, b) => Number(a.source === 'default') - Number(b.source === 'default'))
      update(list, shown.length === 0 ? empty('Nothing matches the search') : table(shown, [
        { title: 'Config', class: 'wrap', cell: (one) => [h('strong', { class: 'mono' }, one.name), h('small', {}, one.documentation)] },
        { title: 'Value', cell: (one) => [h('span', { class: 'mono name' }, printable(one.value || UNKNOWN)), h('small', {}, inUnits(one))] },
        { title: 'Source', cell: (one) => tag(one.source, one.source === 'default' ? 'plain' : 'info') },
      ]))
    },
  }
}
