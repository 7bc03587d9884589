// Share groups: their backlog, records in flight, oldest record and redeliveries.

/** @import { Column, DeadLetters, Page, QueueFigures, Rights, ShareGroup, ShareGroupDetail, ShareGroups, View } from '../types' */
import { deleteGroup, redrive } from '../actions/groups.js'
import { Chart } from '../chart.js'
import { actionButton } from '../dialog.js'
import { h, update } from '../dom.js'
import { UNKNOWN, count, counted, duration, printable, sentence, short, time, withQuery } from '../format.js'
import { card, empty, memberCard, meter, missingNodes, name, notice, pagedTable, passed, searchBox, some, stat, status, table, tag, topicLink } from '../widgets.js'

/**
 * The columns that groups and partitions share.
 * @param {QueueFigures[]} rows
 * @returns {Column<QueueFigures>[]}
 */
function figures(rows) {
  const largest = Math.max(1, ...rows.map((row) => row.backlog ?? 0))
  return [
    { title: 'In flight', class: 'number minor', cell: (row) => count(row.in_flight) },
    { title: 'Redeliveries', class: 'number minor', cell: (row) => count(row.redeliveries) },
    { title: 'Oldest', sort: 'age', class: 'number', cell: (row) => duration(row.oldest_age_ms) },
    {
      title: 'Backlog', sort: 'backlog', class: 'number',
      cell: ({ backlog }) => (backlog === null ? UNKNOWN : h('span', { class: 'inline' }, count(backlog), meter(backlog / largest, 'info'))),
    },
  ]
}

/**
 * @param {ShareGroup[]} groups
 * @returns {Column<ShareGroup>[]}
 */
export const shareGroupColumns = (groups) => [
  {
    title: 'Group', sort: 'name',
    cell: (group) => h('span', { class: 'inline' }, name(group.id, withQuery('#/share-group', { id: group.id })), group.problem !== null && tag('dead letters wait', 'warn')),
  },
  { title: 'State', class: 'minor', cell: (group) => status(group.state) },
  { title: 'Topics', class: 'minor', cell: (group) => some(group.topics.map(topicLink)) },
  { title: 'Members', class: 'number minor', cell: (group) => count(group.members) },
  ...figures(groups),
]

const LETTERS_PER_PAGE = 25

/**
 * The letters that were not redriven. Without the right to them, the rest of the page still shows.
 * @param {View} view
 * @param {string} id
 */
async function letterCard(view, id) {
  const skip = Number(view.query.get('letters')) || 0
  /** @type {DeadLetters | Error} */
  const found = await view.get('dead-letters', { id, skip, limit: LETTERS_PER_PAGE }).catch((/** @type {Error} */ error) => error)
  if (found instanceof Error) return card('Dead letters', null, empty('The dead letters cannot be shown', sentence(printable(found.message))))
  const { topic, letters, has_more: hasMore } = found
  if (topic === null) return null
  /** @type {(label: string, first: number) => HTMLElement} */
  const page = (label, first) => h('a', { href: withQuery('#/share-group', { id, letters: Math.max(0, first) }) }, label)
  /** @type {(topic: string, partition: number, at: number) => string} */
  const record = (topic, partition, at) => withQuery(`#/topics/${encodeURIComponent(topic)}/records`, { partition, from: 'offset', at })
  const controls = h('span', { class: 'inline' }, skip > 0 && page('Previous', skip - LETTERS_PER_PAGE), hasMore && page('Next', skip + LETTERS_PER_PAGE),
    actionButton(view, 'Redrive', null, () => redrive(id)))
  return card('Dead letters', controls, letters.length === 0 ? empty('No dead letters to redrive') : table(letters, [
    { title: 'Job', cell: (row) => name(`${row.source_topic}-${row.source_partition} at ${row.source_offset}`, record(row.source_topic, row.source_partition, row.source_offset)) },
    { title: 'Cause', class: 'wrap', cell: (row) => printable(row.cause ?? UNKNOWN) },
    { title: 'Deliveries', class: 'number minor', cell: (row) => count(row.deliveries) },
    { title: 'Written', class: 'minor', cell: (row) => time(row.timestamp) },
    { title: '', class: 'number minor', cell: (row) => h('a', { href: record(topic, row.partition, row.offset) }, row.has_copy ? 'Letter and copy' : 'Letter') },
  ]))
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function shareGroupsPage(view) {
  const [gaps, list] = [h('div'), h('div')]
  return {
    title: 'Share groups',
    command: () => [['group', 'list']],
    body: [gaps, card(null, searchBox(view, 'Search share groups'), list)],
    async load() {
      /** @type {ShareGroups} */
      const { groups, missing_nodes: missing } = await view.get('share-groups', passed(view, 'search', 'sort', 'skip'))
      update(gaps, missingNodes(missing, 'share groups'))
      const none = missing.length > 0
        ? empty('No share groups to show', 'Groups need a running coordinator, and the cluster needs a quorum.')
        : empty('No share groups yet', ['Work off a topic as a queue with ', h('code', {}, 'purlin consume TOPIC --share NAME')])
      update(list, pagedTable(view, groups, shareGroupColumns(groups.items), none))
    },
  }
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function shareGroupPage(view) {
  const id = view.query.get('id') ?? ''
  const [notices, stats, lists] = [h('div', { class: 'stack' }), h('div', { class: 'stats' }), h('div', { class: 'stack' })]
  const chart = new Chart('Backlog', short, view.closed)
  return {
    title: id,
    parent: { title: 'Share groups', href: '#/share-groups' },
    command: () => [['group', 'describe'], [id]],
    async actions() {
      /** @type {Rights} */
      const { operations } = await view.get('permissions', { group: id })
      return actionButton(view, 'Delete group', operations.includes('Delete') ? null : 'Delete on the group', () => deleteGroup(id, '#/share-groups'))
    },
    body: [notices, h('div', { class: 'split' }, stats, chart.element), lists],
    async load() {
      /** @type {ShareGroupDetail} */
      const { group, configs, members, partitions, missing_nodes: missing } = await view.get('share-group', passed(view, 'id', 'sort', 'skip'))
      chart.append(group.backlog)
      update(notices, missingNodes(missing, 'partitions'), group.problem !== null && notice('warn',
        h('strong', {}, `${counted(group.dead_letters_waiting ?? 0, 'dead letter')} cannot be written. `), `${sentence(printable(group.problem))}.`),
      group.retention_risk !== null && notice('warn', h('strong', {}, 'Retention may delete unfinished jobs. '), `${sentence(group.retention_risk)}.`),
      Boolean(group.expired) && notice('warn', `Retention or DeleteRecords removed ${counted(group.expired ?? 0, 'unfinished record')}.`))
      update(stats,
        stat('Backlog', count(group.backlog), `records in ${counted(partitions.total, 'partition')}`),
        stat('In flight', count(group.in_flight), `${count(group.backing_off)} waiting for a retry, ${count(group.delayed)} for their time, ${count(group.behind_key)} for their key`),
        stat('Oldest record', duration(group.oldest_age_ms), group.backlog === 0 ? 'all are finished' : 'not yet finished'),
        stat('Redeliveries', count(group.redeliveries), group.dead_letters !== null && counted(group.dead_letters, 'dead letter')))
      /** @param {ShareGroupDetail['partitions']['items'][0]} row */
      const oldest = ({ topic, partition, start_offset: at }) =>
        h('a', { href: withQuery(`#/topics/${topic}/records`, { partition, from: 'offset', at }) }, 'Next records')
      const settings = Object.entries(configs ?? {})
      const letters = Boolean(configs?.['errors.deadletterqueue.topic.name']) && await letterCard(view, id)
      update(lists,
        card('Partitions', status(group.state), pagedTable(view, partitions, [
          { title: 'Topic', sort: 'partition', cell: (row) => topicLink(row.topic) },
          { title: 'Partition', class: 'number', cell: (row) => row.partition },
          { title: 'Start offset', class: 'number minor', cell: (row) => count(row.start_offset) },
          { title: 'Dead letters', class: 'number minor', cell: (row) => count(row.dead_letters) },
          ...figures(partitions.items),
          { title: '', class: 'number minor', cell: oldest },
        ], empty('The group has not started on any partition'))),
        letters,
        memberCard(members),
        settings.length > 0 && card('Configs', null, table(settings, [
          { title: 'Name', class: 'wrap', cell: ([key]) => h('span', { class: 'mono' }, printable(key)) },
          { title: 'Value', class: 'wrap', cell: ([, value]) => h('span', { class: 'mono' }, printable(value ?? '')) },
        ])))
    },
  }
}
