// Consumer groups and their lag.

/** @import { Group, GroupDetail, Maybe, Page, Paged, View } from '../types' */
import { Chart } from '../chart.js'
import { h, update } from '../dom.js'
import { UNKNOWN, count, counted, short, withQuery } from '../format.js'
import { card, empty, groupLink, meter, missingNodes, muted, name, pagedTable, passed, searchBox, some, stat, status, table, topicLink } from '../widgets.js'

/** Members shown of one group. */
const MEMBERS_MAX = 500

/**
 * A cell with a row's lag, relative to the largest among `rows`.
 * @param {{ lag: Maybe<number> }[]} rows
 */
function lagCell(rows) {
  const largest = Math.max(1, ...rows.map((row) => row.lag ?? 0))
  return (/** @type {{ lag: Maybe<number> }} */ { lag }) =>
    (lag === null ? UNKNOWN : h('span', { class: 'inline' }, count(lag), meter(lag / largest, 'info')))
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
      ], none))
    },
  }
}

/** @param {GroupDetail['members']} members */
function memberCard(members) {
  const note = members.length > MEMBERS_MAX && muted(`The first ${MEMBERS_MAX} of ${count(members.length)}`)
  return card('Members', note, members.length === 0 ? empty('No consumer is connected') : table(members.slice(0, MEMBERS_MAX), [
    { title: 'Member', cell: (member) => [h('span', { class: 'mono' }, name(member.id)), member.instance_id && h('small', {}, 'Instance ', name(member.instance_id))] },
    { title: 'Client', cell: (member) => name(member.client_id) },
    { title: 'Host', cell: (member) => h('span', { class: 'mono' }, name(member.host)) },
    { title: 'Partitions', class: 'number', cell: (member) => count(member.partitions) },
  ]))
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function groupPage(view) {
  const id = view.query.get('id') ?? ''
  const [stats, lists] = [h('div', { class: 'stats' }), h('div', { class: 'stack' })]
  const chart = new Chart('Lag', short, view.closed)
  return {
    title: id,
    parent: { title: 'Consumer groups', href: '#/groups' },
    command: () => [['group', 'describe'], [id]],
    body: [h('div', { class: 'split' }, stats, chart.element), lists],
    async load() {
      /** @type {GroupDetail} */
      const { group, assignor, members, partitions } = await view.get('group', passed(view, 'id', 'sort', 'skip'))
      chart.append(group.lag)
      update(stats,
        stat('State', group.state ?? UNKNOWN, `${group.type ?? 'classic'} protocol`),
        stat('Lag', count(group.lag), `records in ${counted(partitions.total, 'partition')}`),
        stat('Members', count(group.members), assignor ? name(`${assignor} assignor`) : 'no assignor'),
        stat('Coordinator', `Node ${group.coordinator}`, counted(group.topics.length, 'topic')))
      /** @param {GroupDetail['partitions']['items'][0]} row */
      const nextRecords = ({ topic, partition, committed }) => committed !== null
        && h('a', { href: withQuery(`#/topics/${topic}/records`, { partition, from: 'offset', at: committed }) }, 'Next records')
      update(lists, card('Partitions', null, pagedTable(view, partitions, [
        { title: 'Topic', sort: 'partition', cell: (row) => topicLink(row.topic) },
        { title: 'Partition', class: 'number', cell: (row) => row.partition },
        { title: 'Member', cell: (row) => (row.member === null ? muted('None') : h('span', { class: 'mono' }, name(row.member))) },
        { title: 'Committed', class: 'number', cell: (row) => count(row.committed) },
        { title: 'End offset', class: 'number', cell: (row) => count(row.end_offset) },
        { title: 'Lag', sort: 'lag', class: 'number', cell: lagCell(partitions.items) },
        { title: '', class: 'number', cell: nextRecords },
      ], empty('No offsets are committed'))), memberCard(members))
    },
  }
}
