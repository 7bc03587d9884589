// Health with reasons and next steps, the main counts, and traffic.

/** @import { ClusterCounts, ClusterNode, Health, Nodes, Page, Reason, View } from '../types' */
import { Chart } from '../chart.js'
import { h, icon, update } from '../dom.js'
import { bytes, count, counted, printable, sentence, short } from '../format.js'
import { card, commandLine, stat, toneOf } from '../widgets.js'
import { nodeTable } from './nodes.js'

/** @type {Record<string, string>} */
const SUMMARIES = {
  healthy: 'Every partition can be read and written, and all replicas are in sync.',
  degraded: 'Every partition can still be read and written, but the cluster needs attention.',
  impaired: 'Some data cannot be read or written, or the metadata cannot change.',
  unknown: 'This node cannot reach the cluster through its Kafka listeners.',
}

/** @param {Reason} reason */
function reasonRow({ severity, message, next, command }) {
  return h('li', { class: severity === 'impaired' ? 'bad' : severity === 'degraded' ? 'warn' : 'info' },
    h('div', {}, h('strong', {}, sentence(printable(message))), next && h('p', {}, next)),
    command && commandLine(command))
}

/** @param {Health} health */
function verdict({ status, reasons, works }) {
  const tone = toneOf(status)
  return h('section', { class: 'card verdict' },
    h('div', { class: `summary ${tone}` },
      h('span', { class: 'badge' }, icon(tone === 'good' || tone === 'bad' ? tone : 'warn')),
      h('div', {}, h('h2', {}, sentence(status)), h('p', {}, SUMMARIES[status]))),
    reasons.length > 0 && h('ul', { class: 'reasons' }, reasons.map(reasonRow)),
    status !== 'healthy' && works.length > 0 && h('footer', {}, h('span', {}, h('strong', {}, 'Still works: '), works.join(' · '))))
}

/** @param {ClusterCounts} cluster */
function counts(cluster) {
  const { nodes, nodes_up: up, partitions, readable, writable, under_replicated: behind, quorum, controller } = cluster
  const tolerance = quorum && (quorum.may_fail ? `tolerates ${counted(quorum.may_fail, 'failure')}` : 'tolerates no failure')
  return [
    stat('Nodes up', `${up} of ${nodes}`, up < nodes ? `${nodes - up} not serving` : 'all serving', up < nodes ? 'warn' : 'plain'),
    controller === null
      ? stat('Controller', 'None', 'no quorum', 'bad')
      : stat('Controller', `Node ${controller}`, tolerance),
    stat('Topics', count(cluster.topics), 'including internal ones'),
    writable < partitions
      ? stat('Partitions', count(partitions), `${count(writable)} writable, ${count(readable)} readable`, 'bad')
      : stat('Partitions', count(partitions), 'all writable'),
    stat('Under-replicated', count(behind), behind === 1 ? 'partition' : 'partitions', behind ? 'warn' : 'plain'),
  ]
}

/**
 * @param {Chart[]} charts one for each value of a sample
 * @param {ClusterNode[]} nodes
 */
function showTraffic(charts, nodes) {
  const byTime = nodes.map((node) => new Map(node.samples.map((sample) => [sample[0], sample])))
  const times = [...new Set(byTime.flatMap((samples) => [...samples.keys()]))].sort((a, b) => a - b)
  // Nodes may have been asked on either side of the newest sample.
  const newest = times.at(-1) ?? 0
  if (byTime.some((samples) => samples.size > 0 && !samples.has(newest))) times.pop()
  charts.forEach((chart, column) => chart.show(times, nodes.map((node, index) => ({
    label: `Node ${node.id}`,
    values: times.map((at) => byTime[index].get(at)?.[column + 1] ?? null),
  }))))
}

/**
 * @param {View} view
 * @param {(health: Health) => void} report
 * @returns {Page}
 */
export function overviewPage(view, report) {
  const [top, stats, list] = [h('div'), h('div', { class: 'stats' }), h('div')]
  const charts = [
    new Chart('Produced', (value) => `${bytes(value)}/s`, view.closed),
    new Chart('Consumed', (value) => `${bytes(value)}/s`, view.closed),
    new Chart('Requests', (value) => `${short(value)}/s`, view.closed),
  ]
  const traffic = h('div', { class: 'charts', hidden: true }, charts.map((chart) => chart.element))
  return {
    title: 'Overview',
    command: () => [['cluster', 'health']],
    body: [top, stats, traffic, list],
    async load() {
      /** @type {Health} */
      const health = await view.get('health')
      report(health)
      update(top, verdict(health))
      update(stats, health.cluster && counts(health.cluster))
      traffic.hidden = list.hidden = !health.cluster
      if (!health.cluster) return
      /** @type {Nodes} */
      const { nodes } = await view.get('nodes')
      showTraffic(charts, nodes)
      update(list, card('Nodes', h('a', { href: '#/nodes' }, 'Details'), nodeTable(nodes, false)))
    },
  }
}
