// Health with reasons and next steps, the main counts, and traffic.

/** @import { ClusterCounts, Health, Maybe, Nodes, Page, Reason, Traffic, View } from '../types' */
import { Chart } from '../chart.js'
import { h, icon, update } from '../dom.js'
import { bytes, count, counted, sentence, short, time, withQuery } from '../format.js'
import { eventMarks } from '../inspection.js'
import { connected, prose } from '../prose.js'
import { card, commandLine, empty, notice, stat, toneOf } from '../widgets.js'
import { nodeTable } from './nodes.js'
import { PROBLEMS } from './replicas.js'

/** A longer time without any sample is drawn as a gap. */
const GAP_MS = 10000

/** @type {Record<string, string>} */
const SUMMARIES = {
  healthy: 'Every partition can be read and written, and all replicas are in sync.',
  degraded: 'Every partition can still be read and written, but the cluster needs attention.',
  impaired: 'Some data cannot be read or written, or the metadata cannot change.',
  unknown: 'This node cannot reach the cluster through its Kafka listeners.',
}

/** The pages that tell more about a reason, by its code. @type {[RegExp, string, (reason: Reason) => string][]} */
const LEADS = [
  [/^(replica_slow|disk_slow|disk_hung|stalled|writes_stalled|memory_short)$/, 'See the slow requests', () => '#/slow'],
  [/^(connections_exhausted|memory_short)$/, 'See the clients', () => '#/clients'],
  [/^(disk_full|disk_crowded|disk_slow)$/, 'Busiest topics', () => '#/top'],
  [/^(node_down|node_fenced|node_replaced|fenced)$/, 'Events of this node', ({ node }) => withQuery('#/events', { node })],
  [/^(no_controller|offline|under_replicated|possible_loss|records_lost|group_records_deleted)$/, 'Recent events', () => '#/events'],
]

/** The problem of the replica map under which the partitions of these findings are. @type {Record<string, string>} */
const LISTED_AS = { election_waiting: 'offline', writes_stalled: 'stalled', recovery_throttled: 'under_replicated' }
/** The pages that list what other findings name. @type {[RegExp, string][]} */
const LISTS = [
  [/^group_/, '#/groups?sort=lag'], [/^(share_|dead_letters_)/, '#/share-groups'], [/^mirror_/, '#/mirrors'], [/^transaction_/, '#/transactions'],
  [/^link_broken$/, '#/nodes'], [/^(rack_|replacement_|node_replacing)/, '#/replicas?internal=true'],
]

/**
 * The page that lists everything which a reason's message names only in part.
 * @param {Reason} reason
 * @returns {Maybe<string>}
 */
function listOf({ code }) {
  const problem = LISTED_AS[code] ?? code
  if (problem in PROBLEMS) return withQuery('#/replicas', { problem, internal: true })
  return LISTS.find(([pattern]) => pattern.test(code))?.[1] ?? null
}

/** @param {Reason} reason */
const toneOfReason = ({ severity }) => (severity === 'impaired' ? 'bad' : severity === 'degraded' ? 'warn' : 'info')

/**
 * The reasons that share a cure, in the order of their first.
 * @param {Reason[]} reasons
 */
function byCure(reasons) {
  /** @type {Map<string, Reason[]>} */
  const groups = new Map()
  for (const reason of reasons) groups.set(reason.next ?? reason.message, [...(groups.get(reason.next ?? reason.message) ?? []), reason])
  return [...groups.values()]
}

/**
 * The reasons, with each cure, command and link only once.
 * @param {Reason[]} reasons
 */
function reasonList(reasons) {
  const shown = new Set()
  /** @param {string} text */
  const isNew = (text) => !shown.has(text) && Boolean(shown.add(text))
  return h('ul', { class: 'reasons' }, byCure(reasons).map((group) => {
    const { next, command, topic } = group[0]
    const [first, ...others] = group.map((reason) => prose(sentence(reason.message), listOf(reason)))
    const line = command && connected(command.replace('TOPIC', topic ?? 'TOPIC'))
    const leads = group.flatMap((reason) => LEADS.filter(([pattern]) => pattern.test(reason.code))
      .map(([, label, href]) => ({ label: label.replace('this node', `node ${reason.node}`), href: href(reason) })))
    const links = leads.filter(({ href }) => isNew(href)).map(({ label, href }) => h('a', { href }, label))
    return h('li', { class: ['bad', 'warn'].find((tone) => group.some((reason) => toneOfReason(reason) === tone)) ?? 'info' },
      h('div', {},
        h('strong', {}, first),
        next && h('p', {}, prose(next)),
        others.map((message) => h('div', { class: 'related' }, message)),
        links.length > 0 && h('p', { class: 'leads' }, links)),
      line && isNew(line) && commandLine(line))
  }))
}

/** @param {Health} health */
function verdict({ status, reasons, works }) {
  const tone = toneOf(status)
  return h('section', { class: 'card verdict' },
    h('div', { class: `summary ${tone}` },
      h('span', { class: 'badge' }, icon(tone === 'good' || tone === 'bad' ? tone : 'warn')),
      h('div', {}, h('h2', {}, sentence(status)), h('p', {}, SUMMARIES[status]),
        status !== 'healthy' && works.length > 0 && h('p', { class: 'works' }, h('strong', {}, 'Still works: '), works.join(' · ')))),
    reasons.length > 0 && reasonList(reasons))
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
 * What the legend says about a node whose line does not span the chart.
 * @param {Traffic['nodes'][number]} node
 * @param {number} startMs the time of the chart's first sample
 */
function gapNote({ responds, samples }, startMs) {
  /** @param {number[]} sample */
  const clock = ([at]) => time(at).slice(11, 19)
  if (samples.length === 0) return responds ? null : 'no response'
  if (!responds) return `no response; unknown after ${clock(samples[samples.length - 1])}`
  return samples[0][0] - startMs > GAP_MS ? `unknown before ${clock(samples[0])}` : null
}

/**
 * Names the nodes that failed before the serving node had fetched any of their traffic.
 * @param {Traffic['nodes']} nodes
 */
function missingTraffic(nodes) {
  const ids = nodes.filter(({ responds, samples }) => !responds && samples.length === 0).map(({ id }) => id)
  return ids.length > 0 && notice('info', h('strong', {}, `The charts lack the traffic of ${ids.length === 1 ? 'node' : 'nodes'} ${ids.join(', ')}, also from before the failure. `),
    'Each node keeps its own in memory, and this node fetches a copy only while its console is open.')
}

/**
 * @param {Chart[]} charts one for each value of a sample
 * @param {Traffic['nodes']} nodes
 */
function showTraffic(charts, nodes) {
  const byTime = nodes.map((node) => new Map(node.samples.map((sample) => [sample[0], sample])))
  const sampled = [...new Set(byTime.flatMap((samples) => [...samples.keys()]))].sort((a, b) => a - b)
  // Nodes may have been asked on either side of the newest sample.
  const newest = sampled.at(-1) ?? 0
  if (byTime.some((samples, index) => nodes[index].responds && samples.size > 0 && !samples.has(newest))) sampled.pop()
  const times = sampled.flatMap((at, index) => (at - (sampled[index - 1] ?? at) > GAP_MS ? [at - 1, at] : [at]))
  charts.forEach((chart, column) => chart.show(times, nodes.map((node, index) => ({
    label: `Node ${node.id}`,
    note: gapNote(node, times[0]),
    values: times.map((at) => byTime[index].get(at)?.[column + 1] ?? null),
  }))))
}

/**
 * @param {View} view
 * @param {(health: Health) => void} report
 * @returns {Page}
 */
export function overviewPage(view, report) {
  const top = h('div')
  const stats = h('div', { class: 'stats' })
  const gaps = h('div')
  const list = h('div')
  const charts = [
    new Chart('Produced', (value) => `${bytes(value)}/s`, view.closed),
    new Chart('Consumed', (value) => `${bytes(value)}/s`, view.closed),
    new Chart('Requests', (value) => `${short(value)}/s`, view.closed),
  ]
  const marks = eventMarks(view, charts)
  const traffic = h('div', { class: 'charts', hidden: true }, charts.map((chart) => chart.element))
  return {
    title: 'Overview',
    command: () => [['cluster', 'health']],
    body: [top, stats, gaps, traffic, list],
    async load() {
      /** @type {Health} */
      const health = await view.get('health')
      report(health)
      update(top, verdict(health))
      update(stats, health.cluster && counts(health.cluster))
      traffic.hidden = !health.cluster
      if (!health.cluster) {
        update(gaps)
        return update(list, card('Counts, traffic and nodes', null, empty('These are unknown', 'They come from the Kafka listeners, which this node does not reach.')))
      }
      /** @type {[Traffic, Nodes]} */
      const [history, { nodes }] = await Promise.all([view.get('traffic'), view.get('nodes')])
      showTraffic(charts, history.nodes)
      update(gaps, missingTraffic(history.nodes))
      marks()
      update(list, card('Nodes', h('a', { href: '#/nodes' }, 'Details'), nodeTable(nodes, false)))
    },
  }
}
