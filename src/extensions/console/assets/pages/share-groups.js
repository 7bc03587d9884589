// Share groups: their backlog, records in flight, oldest record and redeliveries.

/** @import { Column, DeadLetter, DeadLetters, Page, QueueFigures, Rights, ShareGroup, ShareGroupDetail, ShareGroups, View } from '../types' */
import { deleteGroup, redrive } from '../actions/groups.js'
import { ApiError } from '../api.js'
import { Chart } from '../chart.js'
import { actionButton, needs } from '../dialog.js'
import { h, update } from '../dom.js'
import { UNKNOWN, count, counted, duration, printable, sentence, short, time, withQuery } from '../format.js'
import { eventMarks } from '../inspection.js'
import { card, checkbox, empty, memberCard, meter, missingNodes, muted, name, notice, pagedTable, passed, searchBox, some, stat, status, table, tag, topicLink } from '../widgets.js'

/**
 * The columns that groups and partitions share.
 * @param {QueueFigures[]} rows
 * @returns {Column<QueueFigures>[]}
 */
function figures(rows) {
  const largest = Math.max(1, ...rows.map((row) => row.backlog ?? 0))
  return [
    { title: 'In flight', class: 'number', cell: (row) => count(row.in_flight) },
    { title: 'Redeliveries', class: 'number', cell: (row) => count(row.redeliveries) },
    { title: 'Oldest', sort: 'age', class: 'number', cell: (row) => duration(row.oldest_age_ms) },
    {
      title: 'Backlog', sort: 'backlog', class: 'number',
      cell: ({ backlog }) => (backlog === null ? UNKNOWN : h('span', { class: 'inline' }, count(backlog), meter(backlog / largest, 'info'))),
    },
  ]
}

/**
 * How many dead letters wait for a redrive.
 * @param {ShareGroup} group
 */
function letterCount({ dead_letters_to_redrive: exact, dead_letters_at_least: atLeast, dead_letters_unknown: reason }) {
  if (exact !== null) return count(exact)
  if (atLeast !== null) return `at least ${count(atLeast)}`
  return reason === null ? muted('not kept') : h('span', { class: 'muted', title: sentence(reason) }, 'unknown')
}

/**
 * @param {ShareGroup[]} groups
 * @returns {Column<ShareGroup>[]}
 */
export const shareGroupColumns = (groups) => [
  {
    title: 'Group', sort: 'name',
    cell: (group) => h('span', { class: 'inline' }, name(group.id, withQuery('#/share-group', { id: group.id })), group.problem !== null && tag('dead letters blocked', 'warn')),
  },
  { title: 'State', cell: (group) => status(group.state) },
  { title: 'Topics', cell: (group) => some(group.topics.map(topicLink)) },
  { title: 'Members', class: 'number', cell: (group) => count(group.members) },
  { title: 'Dead letters', class: 'number', cell: letterCount },
  ...figures(groups),
]

const LETTERS_PER_PAGE = 25

/** @type {(topic: string, partition: number, at: number) => string} */
const recordAddress = (topic, partition, at) => withQuery(`#/topics/${encodeURIComponent(topic)}/records`, { partition, from: 'offset', at })

/**
 * A letter's job. It has a link only while it is known to be there, because its offset would otherwise lead to another job.
 * @param {DeadLetter} letter
 */
function job({ source_topic: topic, source_partition: partition, source_offset: offset, job_removed: isRemoved }) {
  const text = `${topic}-${partition} at ${offset}`
  // A share group also gets the jobs of open and aborted transactions, which the page of records would skip.
  return isRemoved === false ? name(text, `${recordAddress(topic, partition, offset)}&uncommitted=true`) : h('span', { class: 'inline' }, name(text), isRemoved && tag('deleted'))
}

/**
 * The letters that were not redriven. Without the right to them, the rest of the page still shows.
 * @param {View} view
 * @param {ShareGroup} group
 */
async function letterCard(view, group) {
  const { id, dead_letters_need: right, dead_letters_to_redrive: total } = group
  if (right !== null) return card('Dead letters', null, needs(printable(right)))
  if (group.dead_letter_topic === null && group.dead_letters_unknown === null) return null
  /** @type {(skip: number) => Promise<DeadLetters>} */
  const read = (skip) => view.get('dead-letters', { id, skip, limit: LETTERS_PER_PAGE })
  let skip = Number(view.query.get('letters')) || 0
  let found
  try {
    found = await read(skip)
    // A redrive or retention may have left too few letters for this page.
    if (found.letters.length === 0 && skip > 0) {
      found = await read(skip = 0)
      view.query.delete('letters')
      history.replaceState(null, '', withQuery('#/share-group', Object.fromEntries(view.query)))
    }
  } catch (error) {
    if (!(error instanceof ApiError)) throw error
    return card('Dead letters', null, empty('The dead letters cannot be shown', sentence(printable(error.message))))
  }
  const { topic, letters, has_more: hasMore } = found
  if (topic === null) return null
  /** @type {(label: string, first: number, isAvailable: boolean) => HTMLElement} */
  const turn = (label, first, isAvailable) =>
    h('button', { disabled: !isAvailable, onclick: () => view.set({ letters: first > 0 ? first : null, skip: view.query.get('skip') }) }, label)
  const range = `${count(skip + 1)}–${count(skip + letters.length)}${total === null ? '' : ` of ${count(total)}`}`
  const pager = (hasMore || skip > 0) && h('footer', {}, h('span', {}, range),
    h('div', { class: 'tools' }, turn('Previous', skip - LETTERS_PER_PAGE, skip > 0), turn('Next', skip + LETTERS_PER_PAGE, hasMore)))
  return card('Dead letters', actionButton(view, 'Redrive', null, () => redrive(id)), letters.length === 0 ? empty('No dead letters to redrive') : table(letters, [
    { title: 'Job', cell: job },
    { title: 'Cause', class: 'wrap', cell: (row) => printable(row.cause ?? UNKNOWN) },
    { title: 'Deliveries', class: 'number', cell: (row) => count(row.deliveries) },
    { title: 'Written', cell: (row) => time(row.timestamp) },
    { title: '', class: 'number', cell: (row) => h('a', { href: recordAddress(topic, row.partition, row.offset) }, row.has_copy ? 'Letter and copy' : 'Letter') },
  ]), pager)
}

/** @param {ShareGroup} group */
function letterStat(group) {
  const { dead_letter_topic: topic, dead_letters_unknown: reason, dead_letters_to_redrive: total } = group
  const note = reason ?? (topic === null ? 'no dead-letter topic is set' : ['to redrive, in ', topicLink(topic)])
  const element = stat('Dead letters', letterCount(group), note, total ? 'warn' : 'plain')
  element.style.gridColumn = '1 / -1'
  return element
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function shareGroupsPage(view) {
  const [gaps, list] = [h('div'), h('div')]
  return {
    title: 'Share groups',
    command: () => [['group', 'list', ...(view.query.has('internal') ? ['--internal'] : [])]],
    body: [gaps, card(null, [searchBox(view, 'Search share groups'), checkbox(view, 'internal', 'Groups that track redrives')], list)],
    async load() {
      /** @type {ShareGroups} */
      const { groups, missing_nodes: missing } = await view.get('share-groups', passed(view, 'search', 'internal', 'sort', 'skip'))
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
  const marks = eventMarks(view, [chart], { group: id })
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
      marks()
      /** @type {ShareGroupDetail} */
      const { group, configs, members, partitions, missing_nodes: missing } = await view.get('share-group', passed(view, 'id', 'sort', 'skip'))
      chart.append(group.backlog)
      update(notices, missingNodes(missing, 'partitions'), group.problem !== null && notice('warn',
        h('strong', {}, `${counted(group.dead_letters_waiting ?? 0, 'dead letter')} cannot be written. `), `${sentence(printable(group.problem))}.`),
      group.retention_risk !== null && notice('warn', h('strong', {}, 'Retention may delete unfinished jobs. '), `${sentence(group.retention_risk)}.`),
      Boolean(group.expired) && notice('warn', `Retention or DeleteRecords removed ${counted(group.expired ?? 0, 'unfinished record')}.`))
      update(stats,
        stat('Backlog', count(group.backlog), `records in ${counted(partitions.total, 'partition')}`),
        stat('In flight', count(group.in_flight), group.in_flight === null ? 'no leader reports this yet' : `${count(group.backing_off)} waiting for a retry, ${count(group.delayed)} for their time, ${count(group.behind_key)} for their key`),
        stat('Oldest record', duration(group.oldest_age_ms), group.backlog === 0 ? 'all are finished' : 'not yet finished'),
        stat('Redeliveries', count(group.redeliveries), 'since each leader took over'),
        letterStat(group))
      /** @param {ShareGroupDetail['partitions']['items'][0]} row */
      const oldest = ({ topic, partition, start_offset: at }) =>
        h('a', { href: recordAddress(topic, partition, at) }, 'Next records')
      const settings = Object.entries(configs ?? {})
      const letters = await letterCard(view, group)
      update(lists,
        card('Partitions', [h('a', { href: withQuery('#/events', { group: id }) }, 'Events'), status(group.state)], pagedTable(view, partitions, [
          { title: 'Topic', sort: 'partition', cell: (row) => topicLink(row.topic) },
          { title: 'Partition', class: 'number', cell: (row) => row.partition },
          { title: 'Start offset', class: 'number', cell: (row) => count(row.start_offset) },
          ...figures(partitions.items),
          { title: '', class: 'number', cell: oldest },
        ], empty('The group has not started on any partition'))),
        letters,
        memberCard(members),
        configs === null && card('Configs', null, group.dead_letter_topic === null && group.dead_letters_need !== null
          ? needs('DescribeConfigs on this group') : empty('The configs cannot be shown', 'The cluster did not respond in time.')),
        settings.length > 0 && card('Configs', null, table(settings, [
          { title: 'Name', class: 'wrap', cell: ([key]) => h('span', { class: 'mono' }, printable(key)) },
          { title: 'Value', class: 'wrap', cell: ([, value]) => h('span', { class: 'mono' }, printable(value ?? '')) },
        ])))
    },
  }
}
