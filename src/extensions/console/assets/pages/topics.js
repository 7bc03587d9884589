// The topic list, a topic's partitions, and what the pages of a topic share.

/** @import { Column, Maybe, Page, Paged, Partition, Rights, Topic, TopicDetail, View } from '../types' */
/** @import { Hold } from './transactions.js' */
import { addPartitions, createTopic, deleteTopic, produce } from '../actions/topics.js'
import { caller, mayOnCluster } from '../caller.js'
import { Chart } from '../chart.js'
import { actionButton } from '../dialog.js'
import { h, update } from '../dom.js'
import { bytes, count, short, withQuery } from '../format.js'
import { eventMarks } from '../inspection.js'
import { card, checkbox, empty, muted, pagedTable, passed, searchBox, stat, status, table, tag, toneOf, topicLink } from '../widgets.js'
import { holdNotice } from './transactions.js'

const isTiered = (/** @type {Topic} */ topic) => topic.remote_bytes !== null

function none() {
  if (caller.info?.user && !mayOnCluster('Describe')) return empty('No topics that you may see', 'Ask an administrator for an ACL on the topics that you need.')
  return empty('No topics yet', ['Create one with ', h('code', {}, 'purlin topic create NAME')])
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function topicsPage(view) {
  const list = h('div')
  return {
    title: 'Topics',
    command: () => [['topic', 'list', ...(view.query.has('internal') ? ['--internal'] : [])]],
    actions: async () => actionButton(view, 'Create topic', caller.info?.may.create_topics ? null : 'Create on the topic or the cluster', createTopic),
    body: card(null, [searchBox(view, 'Search topics'), checkbox(view, 'internal', 'Internal topics')], list),
    async load() {
      /** @type {{ topics: Paged<Topic> }} */
      const { topics } = await view.get('topics', passed(view, 'search', 'internal', 'sort', 'skip'))
      const hasTiers = topics.items.some(isTiered)
      update(list, pagedTable(view, topics, [
        { title: 'Topic', sort: 'name', cell: (topic) => h('span', { class: 'inline' }, topicLink(topic.name), topic.internal && tag('internal'), isTiered(topic) && tag('tiered')) },
        { title: 'State', sort: 'state', cell: (topic) => status(topic.state) },
        { title: 'Partitions', sort: 'partitions', class: 'number', cell: (topic) => count(topic.partitions) },
        { title: 'Replication', class: 'number', cell: (topic) => topic.replication_factor },
        { title: 'Records', class: 'number', cell: (topic) => count(topic.records) },
        { title: hasTiers ? 'Local size' : 'Size', sort: 'bytes', class: 'number', cell: (topic) => bytes(topic.bytes) },
        ...(hasTiers ? [{ title: 'Remote size', class: 'number', cell: (/** @type {Topic} */ topic) => bytes(topic.remote_bytes) }] : []),
        { title: '', class: 'number', cell: (topic) => h('a', { href: `#/topics/${topic.name}/records` }, 'Browse') },
      ], none()))
    },
  }
}

const TABS = [['', 'Partitions'], ['/records', 'Records'], ['/search', 'Search'], ['/consumers', 'Consumers'], ['/configs', 'Configs']]

/**
 * What the pages of a topic share. `missing` names an operation on the topic, if the caller lacks it.
 * @param {View} view
 * @param {string} topic
 * @param {string} current
 */
export function topicFrame(view, topic, current) {
  const tabs = TABS.map(([path, title]) => h('a', { href: `#/topics/${topic}${path}`, 'aria-current': title === current && 'page' }, title))
  /** @type {Rights} */
  let rights = { operations: [] }
  const missing = (/** @type {string} */ operation) => (rights.operations.includes(operation) ? null : `${operation} on the topic`)
  async function actions() {
    rights = await view.get('permissions', { topic })
    return [
      actionButton(view, 'Produce', missing('Write'), () => produce(topic)),
      actionButton(view, 'Delete topic', mayOnCluster('Delete') ? null : missing('Delete'), () => deleteTopic(topic)),
    ]
  }
  return { heading: { title: topic, parent: { title: 'Topics', href: '#/topics' }, actions }, tabs: h('nav', { class: 'tabs' }, tabs), missing }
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
    stat('Records', count(topic.records), topic.records === null ? 'not every partition has reported' : 'offsets retained'),
    stat(isTiered(topic) ? 'Local size' : 'Size', bytes(topic.bytes), topic.bytes !== null ? 'of one copy' : mayOnCluster('Describe') ? 'not every partition has reported' : 'needs Describe on the cluster'),
    isTiered(topic) && stat('Remote size', bytes(topic.remote_bytes), 'in the object store'),
    isTiered(topic) && stat('Pending', bytes(topic.pending_bytes), 'not uploaded yet'),
  ]
}

/** @type {Column<Partition>[]} */
const TIER_COLUMNS = [
  { title: 'Partition', cell: (one) => h('strong', {}, one.partition) },
  { title: 'Local start', class: 'number', cell: (one) => count(one.local_start_offset) },
  { title: 'Uploaded up to', class: 'number', cell: (one) => count(one.remote_end_offset) },
  { title: 'Local size', class: 'number', cell: (one) => bytes(one.bytes) },
  { title: 'Remote size', class: 'number', cell: (one) => bytes(one.remote_bytes) },
  { title: 'Pending', class: 'number', cell: (one) => bytes(one.pending_bytes) },
]

/**
 * @param {View} view
 * @param {string} name
 * @returns {Page}
 */
export function topicPage(view, name) {
  const { heading, tabs, missing } = topicFrame(view, name, 'Partitions')
  const [stats, list, grow, tiers] = [h('div', { class: 'stats' }), h('div'), h('span'), h('div')]
  const notices = h('div', { class: 'stack' })
  const tierCard = card('Tiered storage', null, tiers)
  const chart = new Chart('Records written', (value) => `${short(value)}/s`, view.closed)
  const marks = eventMarks(view, [chart], { topic: name })
  const links = [
    h('a', { href: withQuery('#/top', { view: 'partitions', topic: name }) }, 'Load'),
    h('a', { href: withQuery('#/events', { topic: name }) }, 'Events'),
  ]
  /** @type {{ at: number, sum: Maybe<number> }} */
  let last = { at: 0, sum: null }
  return {
    ...heading,
    command: () => [['topic', 'describe'], [name]],
    body: [tabs, notices, h('div', { class: 'split' }, stats, chart.element), card('Partitions', [links, checkbox(view, 'unhealthy', 'Only those that need attention'), grow], list), tierCard],
    async load() {
      marks()
      /** @type {TopicDetail & { holds: Hold[] }} */
      const { topic, partitions, holds } = await view.get(`topics/${name}`, passed(view, 'unhealthy', 'skip'))
      const now = { at: performance.now(), sum: topic.end_offset_sum }
      if (now.at - last.at > 1000 || last.sum === null) {
        chart.append(now.sum === null || last.sum === null ? null : (1000 * Math.max(0, now.sum - last.sum)) / (now.at - last.at))
        last = now
      }
      update(notices, holdNotice(holds))
      notices.hidden = holds.length === 0
      update(stats, summary(topic))
      update(grow, actionButton(view, 'Add partitions', missing('Alter'), () => addPartitions(name, topic.partitions)))
      update(list, pagedTable(view, partitions, [
        { title: 'Partition', cell: (one) => h('strong', {}, one.partition) },
        { title: 'State', cell: (one) => status(one.state) },
        { title: 'Leader', cell: (one) => (one.leader === null ? muted('None') : `Node ${one.leader}`) },
        { title: 'Replicas', cell: replicas },
        { title: 'Leader epoch', class: 'number', cell: (one) => count(one.leader_epoch) },
        { title: 'Start offset', class: 'number', cell: (one) => count(one.start_offset) },
        { title: 'End offset', class: 'number', cell: (one) => count(one.end_offset) },
        { title: isTiered(topic) ? 'Local size' : 'Size', class: 'number', cell: (one) => bytes(one.bytes) },
        { title: '', class: 'number', cell: ({ partition }) => h('a', { href: withQuery(`#/topics/${name}/records`, { partition }) }, 'Browse') },
      ], empty('Every partition is healthy')))
      tierCard.hidden = !isTiered(topic) || !partitions.items.length
      update(tiers, !tierCard.hidden && table(partitions.items, TIER_COLUMNS))
    },
  }
}
