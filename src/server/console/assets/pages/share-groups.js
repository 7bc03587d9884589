// Share groups: their backlog, records in flight, oldest record and redeliveries.

/** @import { Column, Page, QueueFigures, ShareGroup, ShareGroupDetail, ShareGroups, View } from '../types' */
import { Chart } from '../chart.js'
import { h, update } from '../dom.js'
import { UNKNOWN, count, counted, duration, printable, sentence, short, withQuery } from '../format.js'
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
    body: [notices, h('div', { class: 'split' }, stats, chart.element), lists],
    async load() {
      /** @type {ShareGroupDetail} */
      const { group, configs, members, partitions, missing_nodes: missing } = await view.get('share-group', passed(view, 'id', 'sort', 'skip'))
      chart.append(group.backlog)
      update(notices, missingNodes(missing, 'partitions'), group.problem !== null && notice('warn',
        h('strong', {}, `${counted(group.dead_letters_waiting ?? 0, 'dead letter')} cannot be written. `), `${sentence(printable(group.problem))}.`))
      update(stats,
        stat('Backlog', count(group.backlog), `records in ${counted(partitions.total, 'partition')}`),
        stat('In flight', count(group.in_flight), `${count(group.backing_off)} waiting for a retry`),
        stat('Oldest record', duration(group.oldest_age_ms), group.backlog === 0 ? 'all are finished' : 'not yet finished'),
        stat('Redeliveries', count(group.redeliveries), group.dead_letters !== null && counted(group.dead_letters, 'dead letter')))
      /** @param {ShareGroupDetail['partitions']['items'][0]} row */
      const oldest = ({ topic, partition, start_offset: at }) =>
        h('a', { href: withQuery(`#/topics/${topic}/records`, { partition, from: 'offset', at }) }, 'Next records')
      const settings = Object.entries(configs ?? {})
      update(lists,
        card('Partitions', status(group.state), pagedTable(view, partitions, [
          { title: 'Topic', sort: 'partition', cell: (row) => topicLink(row.topic) },
          { title: 'Partition', class: 'number', cell: (row) => row.partition },
          { title: 'Start offset', class: 'number minor', cell: (row) => count(row.start_offset) },
          { title: 'Dead letters', class: 'number minor', cell: (row) => count(row.dead_letters) },
          ...figures(partitions.items),
          { title: '', class: 'number minor', cell: oldest },
        ], empty('The group has not started on any partition'))),
        memberCard(members),
        settings.length > 0 && card('Configs', null, table(settings, [
          { title: 'Name', class: 'wrap', cell: ([key]) => h('span', { class: 'mono' }, printable(key)) },
          { title: 'Value', class: 'wrap', cell: ([, value]) => h('span', { class: 'mono' }, printable(value ?? '')) },
        ])))
    },
  }
}
