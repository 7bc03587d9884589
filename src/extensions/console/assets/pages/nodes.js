// The nodes and the metadata quorum.

/** @import { ClusterNode, Column, Nodes, Page, Quorum, View } from '../types' */
import { mayOnCluster } from '../caller.js'
import { h, update } from '../dom.js'
import { UNKNOWN, ago, bytes, count, duration, sentence } from '../format.js'
import { prose } from '../prose.js'
import { card, empty, meter, muted, name, status, table, tag } from '../widgets.js'

/** @param {ClusterNode} node */
function disk({ disk_free_bytes: free, disk_total_bytes: total }) {
  if (free === null || !total) return muted(UNKNOWN)
  const used = 1 - free / total
  return h('span', { class: 'inline', title: `${bytes(free)} of ${bytes(total)} free` },
    meter(used, used > 0.95 ? 'bad' : used > 0.85 ? 'warn' : 'plain'), muted(`${bytes(free)} free`))
}

/**
 * @param {ClusterNode[]} nodes
 * @param {boolean} isDetailed
 */
export function nodeTable(nodes, isDetailed) {
  /** @type {Column<ClusterNode>[]} */
  const columns = [
    { title: 'Node', cell: (node) => h('span', { class: 'inline' }, h('strong', {}, `Node ${node.id}`), node.controller && tag('controller', 'info')) },
    { title: 'State', cell: (node) => status(node.state) },
    { title: 'Address', cell: (node) => [h('span', { class: 'mono' }, name(node.address)), node.rack && h('small', {}, 'Rack ', name(node.rack))] },
    // Without a controller, the metadata still names a dead node as the leader.
    { title: 'Leaders', class: 'number', cell: (node) => count(node.state === 'unreachable' ? null : node.leaders) },
    { title: 'Replicas', class: 'number', cell: (node) => count(node.replicas) },
    { title: 'Log size', class: 'number', cell: (node) => bytes(node.log_bytes) },
    { title: 'Disk', cell: disk },
  ]
  if (isDetailed) {
    columns.push(
      { title: 'Clients', class: 'number', cell: (node) => count(node.connections) },
      { title: 'Uptime', class: 'number', cell: (node) => duration(node.uptime_ms) },
      { title: 'Version', cell: (node) => node.version ?? UNKNOWN },
    )
  }
  return table(nodes, columns)
}

/** @param {Quorum | null} quorum */
function quorumCard(quorum) {
  if (!quorum || quorum.leader === null) {
    const hint = 'Start a majority of the voters. Until then, nodes serve the records that they know to be committed.'
    return card('Metadata quorum', null, empty('No controller responds', hint))
  }
  const facts = [`term ${quorum.term}`, `${count(quorum.high_watermark)} entries committed`, `metadata version ${quorum.metadata_version ?? UNKNOWN}`]
  return card('Metadata quorum', muted(sentence(facts.join(' · '))), table(quorum.members, [
    { title: 'Member', cell: (member) => h('strong', {}, `Node ${member.id}`) },
    { title: 'Role', cell: (member) => tag(member.role, member.role === 'leader' ? 'info' : 'plain') },
    { title: 'State', cell: (member) => status(member.reachable ? 'active' : 'unreachable') },
    { title: 'Log end', class: 'number', cell: (member) => count(member.log_end) },
    { title: 'Entries behind', class: 'number', cell: (member) => count(member.lag) },
    { title: 'Last heard', class: 'number', cell: (member) => ago(member.heard_at_ms) },
  ]))
}

/** @param {ClusterNode[]} nodes */
function findingsCard(nodes) {
  const findings = nodes.flatMap((node) => node.findings.map((finding) => ({ node: node.id, ...finding })))
  return card('Findings', null, findings.length === 0 ? empty('No node reports a problem of its own') : table(findings, [
    { title: 'Node', cell: (one) => h('strong', {}, `Node ${one.node}`) },
    { title: 'Code', cell: (one) => tag(one.code, one.impact === 'notice' ? 'info' : one.impact === 'degraded' ? 'warn' : 'bad') },
    { title: 'Message', class: 'wrap whole', cell: (one) => prose(sentence(one.message)) },
  ]))
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function nodesPage(view) {
  const body = h('div', { class: 'stack' })
  return {
    title: 'Nodes',
    command: () => [['node', 'list']],
    body,
    async load() {
      /** @type {Nodes} */
      const { nodes, quorum } = await view.get('nodes')
      update(body, card(null, null, nodeTable(nodes, true), !mayOnCluster('DescribeConfigs') && h('footer', {}, 'Versions and drains need DescribeConfigs on the cluster.')), quorumCard(quorum), findingsCard(nodes))
    },
  }
}
