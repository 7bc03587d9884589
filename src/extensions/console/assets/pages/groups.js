// Consumer groups, their lag and its causes.

/** @import { Column, Group, GroupDetail, Maybe, Page, Paged, Position, Rights, ShareGroups, View } from '../types' */
import { deleteGroup } from '../actions/groups.js'
import { resetOffsets } from '../actions/offsets.js'
import { Chart } from '../chart.js'
import { actionButton } from '../dialog.js'
import { h, update } from '../dom.js'
import { UNKNOWN, count, counted, duration, sentence, short, withQuery } from '../format.js'
import { eventMarks } from '../inspection.js'
import { connected } from '../prose.js'
import { card, commandLine, empty, groupLink, memberCard, meter, missingNodes, muted, name, notice, pagedTable, passed, searchBox, some, stat, status, table, topicLink } from '../widgets.js'
import { shareGroupColumns } from './share-groups.js'
import { topicFrame } from './topics.js'

/** @param {Position} position */
const knownLag = ({ lag, lag_at_least: least }) => lag ?? least ?? null

/** @param {Position} position */
const lagText = (position) => `${position.lag === null && position.lag_at_least ? '≥ ' : ''}${count(knownLag(position))}`

/**
 * A cell with a row's lag, relative to the largest among `rows`.
 * @param {Position[]} rows
 */
function lagCell(rows) {
  const largest = Math.max(1, ...rows.map((row) => knownLag(row) ?? 0))
  return (/** @type {Position} */ row) => {
    const lag = knownLag(row)
    return lag === null ? h('span', { title: 'Unknown' }, UNKNOWN) : h('span', { class: 'inline' }, lagText(row), meter(lag / largest, 'info'))
  }
}

/**
 * One reason why the group is behind, with what to do about it.
 * @param {GroupDetail['causes'][0]} cause
 */
function causeNotice({ kind, message, advice, command, transactional_id: transaction, client }) {
  const link = transaction !== undefined
    ? h('a', { href: withQuery('#/transaction', { id: transaction }) }, 'Show the transaction')
    : kind === 'quota' && h('a', { href: withQuery('#/clients', { client_id: client }) }, 'Show the client')
  return notice('warn', h('p', {}, h('strong', {}, `${sentence(message)}. `), `${advice} `, link), command && commandLine(connected(command)))
}

/**
 * The columns after the lag. That of deleted records is there only if some row has any.
 * @param {Position[]} rows
 * @returns {Column<Position>[]}
 */
function positionColumns(rows) {
  /** @type {Column<Position>[]} */
  const columns = [{ title: 'Age', class: 'number', cell: (row) => duration(row.age_ms) }]
  if (rows.some((row) => row.deleted_unread)) columns.push({ title: 'Deleted unread', class: 'number', cell: (row) => count(row.deleted_unread) })
  return columns
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function groupsPage(view) {
  const [gaps, list] = [h('div'), h('div')]
  return {
    title: 'Consumer groups',
    command: () => [['group', 'list']],
    body: [gaps, card(null, searchBox(view, 'Search groups'), list)],
    async load() {
      /** @type {{ groups: Paged<Group>, missing_nodes: number[] }} */
      const { groups, missing_nodes: missing } = await view.get('groups', passed(view, 'search', 'sort', 'skip'))
      update(gaps, missingNodes(missing, 'groups'))
      const none = missing.length > 0
        ? empty('No groups to show', 'Groups need a running coordinator, and the cluster needs a quorum.')
        : empty('No consumer groups yet', ['Start one with ', h('code', {}, 'purlin consume TOPIC --group NAME')])
      update(list, pagedTable(view, groups, [
        { title: 'Group', sort: 'name', cell: (group) => groupLink(group.id) },
        { title: 'State', cell: (group) => status(group.state) },
        { title: 'Topics', cell: (group) => some(group.topics.map(topicLink)) },
        { title: 'Members', class: 'number', cell: (group) => count(group.members) },
        { title: 'Coordinator', class: 'number', cell: (group) => `Node ${group.coordinator}` },
        { title: 'Lag', sort: 'lag', class: 'number', cell: lagCell(groups.items) },
        ...positionColumns(groups.items),
      ], none))
    },
  }
}

/**
 * The groups that read a topic.
 * @param {View} view
 * @param {string} topic
 * @returns {Page}
 */
export function consumersPage(view, topic) {
  const { heading, tabs } = topicFrame(view, topic, 'Consumers')
  const [gaps, list, shared] = [h('div'), h('div'), h('div')]
  return {
    ...heading,
    command: () => [['group', 'list']],
    body: [tabs, gaps, card(null, searchBox(view, 'Search groups'), list), shared],
    // This reads the offsets of every group.
    pause: () => 5000,
    async load() {
      /** @type {{ groups: Paged<Group>, missing_nodes: number[] }} */
      const { groups, missing_nodes: missing } = await view.get(`topics/${topic}/groups`, passed(view, 'search', 'skip'))
      /** @type {ShareGroups} */
      const { groups: queues } = await view.get('share-groups', { topic, sort: 'backlog', limit: 500, ...passed(view, 'search') })
      update(gaps, missingNodes(missing, 'groups'))
      update(list, pagedTable(view, groups, [
        { title: 'Group', cell: (group) => groupLink(group.id) },
        { title: 'State', cell: (group) => status(group.state) },
        { title: 'Members on this topic', class: 'number', cell: (group) => count(group.members) },
        { title: 'Lag', class: 'number', cell: lagCell(groups.items) },
        ...positionColumns(groups.items),
      ], empty(queues.total > 0 ? 'No consumer group reads this topic' : 'No group reads this topic', 'Consumers without a group are not listed.')))
      const columns = shareGroupColumns(queues.items).filter(({ title }) => title !== 'Topics').map((column) => ({ ...column, sort: undefined }))
      update(shared, queues.total > 0 && card('Share groups', null, table(queues.items, columns)))
    },
  }
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function groupPage(view) {
  const id = view.query.get('id') ?? ''
  const [stats, lists] = [h('div', { class: 'stats' }), h('div', { class: 'stack' })]
  const why = h('div', { class: 'stack', hidden: true })
  const chart = new Chart('Lag', short, view.closed)
  const marks = eventMarks(view, [chart], { group: id })
  /** @type {string[]} */
  let topics = []
  return {
    title: id,
    parent: { title: 'Consumer groups', href: '#/groups' },
    command: () => [['group', 'describe'], [id]],
    async actions() {
      /** @type {Rights} */
      const { operations } = await view.get('permissions', { group: id })
      return [
        actionButton(view, 'Reset offsets', operations.includes('Read') ? null : 'Read on the group and its topics', () => resetOffsets(id, topics)),
        actionButton(view, 'Delete group', operations.includes('Delete') ? null : 'Delete on the group', () => deleteGroup(id, '#/groups')),
      ]
    },
    body: [why, h('div', { class: 'split' }, stats, chart.element), lists],
    async load() {
      /** @type {GroupDetail} */
      const { group, assignor, members, partitions, causes, notes } = await view.get('group', passed(view, 'id', 'sort', 'skip'))
      topics = group.topics
      chart.append(knownLag(group))
      marks()
      update(why, causes.map(causeNotice), notes.map((note) => notice('info', `${sentence(note)}.`)))
      why.hidden = causes.length + notes.length === 0
      update(stats,
        stat('State', group.state ?? UNKNOWN, `${group.type ?? 'classic'} protocol`),
        stat('Lag', lagText(group), `offsets in ${counted(partitions.total, 'partition')}`),
        stat('Age', duration(group.age_ms), 'of the oldest next record'),
        stat('Deleted unread', count(group.deleted_unread), 'offsets in all'),
        stat('Members', count(group.members), assignor ? name(`${assignor} assignor`) : 'no assignor'),
        stat('Coordinator', `Node ${group.coordinator}`, counted(group.topics.length, 'topic')))
      /** @param {GroupDetail['partitions']['items'][0]} row */
      const nextRecords = ({ topic, partition, committed }) => committed !== null
        && h('a', { href: withQuery(`#/topics/${topic}/records`, { partition, from: 'offset', at: committed }) }, 'Next records')
      update(lists, card('Partitions', h('a', { href: withQuery('#/events', { group: id }) }, 'Events'), pagedTable(view, partitions, [
        { title: 'Topic', sort: 'partition', cell: (row) => topicLink(row.topic) },
        { title: 'Partition', class: 'number', cell: (row) => row.partition },
        { title: 'Member', cell: (row) => (row.member === null ? muted('None') : h('span', { class: 'mono' }, name(row.member))) },
        { title: 'Committed', class: 'number', cell: (row) => (row.committed === null ? muted('None') : count(row.committed)) },
        { title: 'End offset', class: 'number', cell: (row) => count(row.end_offset) },
        { title: 'Lag', sort: 'lag', class: 'number', cell: lagCell(partitions.items) },
        ...positionColumns(partitions.items),
        { title: '', class: 'number', cell: nextRecords },
      ], empty('No offsets are committed'))), memberCard(members))
    },
  }
}
