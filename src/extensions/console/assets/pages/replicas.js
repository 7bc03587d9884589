// The replica map: which node holds which partition, and in what state.

/** @import { Column, Page, Replicas, View } from '../types' */
import { h, update } from '../dom.js'
import { count, counted } from '../format.js'
import { card, checkbox, empty, muted, pagedTable, passed, searchBox, topicLink } from '../widgets.js'

/** Larger topics get a bar per node instead of a square per replica. */
const SQUARES_MAX = 64

/** The marks of the API, each with its style and meaning. @type {Record<string, string[]>} */
const MARKS = {
  L: ['leader', 'Leader'],
  F: ['follower', 'In sync'],
  B: ['behind', 'Out of sync'],
  R: ['stand-in', 'Read-only'],
  O: ['lost', 'Offline'],
}

/** @param {string} marks */
function squares(marks) {
  return h('div', { class: 'squares' }, [...marks].map((mark, partition) => {
    const [style, meaning] = MARKS[mark] ?? ['none', 'No replica']
    return h('i', { class: style, title: `Partition ${partition}: ${meaning}` })
  }))
}

/** @param {string} marks */
function bar(marks) {
  const parts = Object.entries(MARKS)
    .map(([mark, [style, meaning]]) => ({ style, meaning, size: marks.split(mark).length - 1 }))
    .filter((part) => part.size > 0)
  return [
    h('div', { class: 'bar' }, parts.map(({ style, size }) => h('i', { class: style, style: `width: ${(100 * size) / marks.length}%` }))),
    h('small', {}, parts.map(({ meaning, size }) => `${count(size)} ${meaning.toLowerCase()}`).join(' · ') || 'No replicas'),
  ]
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function replicasPage(view) {
  const map = h('div', { class: 'map' })
  const legend = h('div', { class: 'legend push' }, Object.values(MARKS).map(([style, meaning]) => h('span', {}, h('i', { class: style }), meaning)))
  let first = 'TOPIC'
  return {
    title: 'Replica map',
    command: () => [['topic', 'describe'], [first]],
    body: card(null, [searchBox(view, 'Search topics'), checkbox(view, 'internal', 'Internal topics'), legend], map),
    async load() {
      /** @type {Replicas} */
      const { nodes, topics } = await view.get('replicas', { ...passed(view, 'search', 'internal', 'skip'), limit: 25 })
      first = topics.items[0]?.topic ?? 'TOPIC'
      /** @type {Column<Replicas['topics']['items'][0]>[]} */
      const columns = [
        { title: 'Topic', cell: (row) => [topicLink(row.topic), h('small', {}, muted(counted(row.replicas[0]?.length ?? 0, 'partition')))] },
      ]
      nodes.forEach((node, index) => columns.push({
        title: `Node ${node}`,
        cell: ({ replicas }) => (replicas[index].length > SQUARES_MAX ? bar : squares)(replicas[index]),
      }))
      update(map, pagedTable(view, topics, columns, empty('No topics yet')))
    },
  }
}
