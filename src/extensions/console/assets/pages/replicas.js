// The replica map: which node holds which partition, and in what state.

/** @import { Column, Page, ReplicaRow, Replicas, View } from '../types' */
import { h, update } from '../dom.js'
import { count, counted, withQuery } from '../format.js'
import { menu } from '../inspection.js'
import { card, checkbox, empty, notice, pagedTable, passed, searchBox, topicLink } from '../widgets.js'

/** Larger topics get a bar per node instead of a square per replica. */
const SQUARES_MAX = 64
/** The most runs of partition numbers that a row spells out. */
const RUNS_MAX = 40

/** The problems by which the map can be filtered. @type {Record<string, string>} */
export const PROBLEMS = {
  offline: 'Offline',
  leader_unreachable: 'Leader does not respond',
  read_only: 'Read-only',
  below_min_isr: 'Below min.insync.replicas',
  stalled: 'Writes stalled',
  disk_blocked: 'On a hung or full disk',
  under_replicated: 'Under-replicated',
  single_replica: 'Single replica',
}

/** The style and meaning of each mark. The API sends all but `U`. @type {Record<string, string[]>} */
const MARKS = {
  U: ['unreadable', 'Unreadable'],
  L: ['leader', 'Leader'],
  F: ['follower', 'In sync'],
  B: ['behind', 'Out of sync'],
  R: ['stand-in', 'Read-only'],
  O: ['lost', 'Copy offline'],
}

/**
 * One node's replicas of a topic. Those of unreadable partitions come first, and have the mark `U`.
 * @param {ReplicaRow} row
 * @param {number} column
 */
function replicasOn({ replicas, unreadable }, column) {
  const lost = new Set(unreadable)
  const all = [...replicas[column]].map((mark, partition) => ({ partition, mark: mark !== '.' && lost.has(partition) ? 'U' : mark }))
  return all.sort((a, b) => Number(lost.has(b.partition)) - Number(lost.has(a.partition)))
}

/** @param {ReturnType<typeof replicasOn>} replicas */
function squares(replicas) {
  return h('div', { class: 'squares' }, replicas.map(({ mark, partition }) => {
    const [style, meaning] = MARKS[mark] ?? ['none', 'No replica']
    return h('i', { class: style, title: `Partition ${partition}: ${meaning}` })
  }))
}

/** @param {ReturnType<typeof replicasOn>} replicas */
function bar(replicas) {
  const parts = Object.entries(MARKS)
    .map(([mark, [style, meaning]]) => ({ style, meaning, size: replicas.filter((replica) => replica.mark === mark).length }))
    .filter((part) => part.size > 0)
  return [
    h('div', { class: 'bar' }, parts.map(({ style, size }) => h('i', { class: style, style: `width: ${(100 * size) / replicas.length}%` }))),
    h('small', {}, parts.map(({ meaning, size }) => `${count(size)} ${meaning.toLowerCase()}`).join(' · ') || 'No replicas'),
  ]
}

/**
 * Rising numbers, as `0–3, 7`.
 * @param {number[]} numbers
 */
function ranges(numbers) {
  /** @type {number[][]} */
  const runs = []
  for (const number of numbers) {
    const run = runs.at(-1)
    if (run?.[1] === number - 1) run[1] = number
    else runs.push([number, number])
  }
  const shown = runs.slice(0, RUNS_MAX).map(([first, last]) => (first === last ? String(first) : `${first}–${last}`))
  return shown.join(', ') + (runs.length > RUNS_MAX ? `, … (${count(numbers.length)} in all)` : '')
}

/**
 * @param {ReplicaRow} row
 * @param {string | null} problem
 */
function topicCell({ topic, replicas, unreadable, unwritable, affected }, problem) {
  /** @type {(tone: string, label: string, numbers: number[]) => HTMLElement | false} */
  const line = (tone, label, numbers) => numbers.length > 0 && h('small', { class: `problem ${tone}` }, `${label}: ${numbers.length === 1 ? 'partition' : 'partitions'} ${ranges(numbers)}`)
  return [
    topicLink(topic), h('small', {}, counted(replicas[0]?.length ?? 0, 'partition')),
    line('bad', 'Unreadable', unreadable), line('warn', 'Not writable', unwritable), problem && affected && line('info', PROBLEMS[problem], affected),
  ]
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function replicasPage(view) {
  const map = h('div', { class: 'map' })
  const hidden = h('div')
  const legend = h('div', { class: 'legend push' }, Object.values(MARKS).map(([style, meaning]) => h('span', {}, h('i', { class: style }), meaning)))
  const tools = [searchBox(view, 'Search topics'), menu(view, 'problem', 'Problem', { '': 'All topics', ...PROBLEMS }, ''), checkbox(view, 'internal', 'Internal topics'), legend]
  let first = 'TOPIC'
  return {
    title: 'Replica map',
    command: () => [['topic', 'describe'], [first]],
    body: [hidden, card(null, tools, map)],
    async load() {
      /** @type {Replicas} */
      const { nodes, topics, unreadable_internal: internal } = await view.get('replicas', { ...passed(view, 'search', 'internal', 'problem', 'skip'), limit: 25 })
      first = topics.items[0]?.topic ?? 'TOPIC'
      const problem = view.query.get('problem')
      /** @type {Column<ReplicaRow>[]} */
      const columns = [{ title: 'Topic', cell: (row) => topicCell(row, problem) }]
      nodes.forEach((node, index) => columns.push({
        title: `Node ${node}`, class: 'whole',
        cell: (row) => (row.replicas[index].length > SQUARES_MAX ? bar : squares)(replicasOn(row, index)),
      }))
      update(hidden, internal > 0 && notice('bad', h('strong', {}, `${counted(internal, 'partition')} of internal topics cannot be read. `),
        h('a', { href: withQuery('#/replicas', { internal: true }) }, 'Show internal topics')))
      update(map, pagedTable(view, topics, columns, empty(problem ? 'No partition has this problem now' : 'No topics yet')))
    },
  }
}
