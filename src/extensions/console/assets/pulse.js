// Notices within seconds that the serving node has died or hangs, and knows where else to look.

/** @import { Child, Health } from './types' */
import { ApiError, get, silenceMs } from './api.js'
import { caller } from './caller.js'
import { h } from './dom.js'

const CHECK_MS = 500
/** A page that refreshes itself is heard from more often, and so needs no probe. */
const QUIET_MS = 2500
const PROBE_TIMEOUT_MS = 2500

/** The last known address of each node's admin port. @type {Map<number, { host: string, port: number }>} */
const adminPorts = new Map()

/** @param {Health} health */
export function rememberAdminPorts(health) {
  for (const { node, host, port } of health.admin_ports) adminPorts.set(node, { host, port })
}

/**
 * Calls `onChange` when the node stops responding, and when it responds again.
 * @param {(responds: boolean) => void} onChange
 */
export function watchNode(onChange) {
  let responds = true
  async function check() {
    let respondsNow = responds || silenceMs() < QUIET_MS
    if (!document.hidden && silenceMs() >= QUIET_MS) {
      const error = await get('info', {}, undefined, PROBE_TIMEOUT_MS).then(() => null, (failure) => failure)
      // Repeating a rejected login would get this address throttled.
      if (error instanceof ApiError && error.code === 'forbidden') return onChange(true)
      // Another request may have been answered meanwhile.
      respondsNow = silenceMs() < QUIET_MS
    }
    if (respondsNow !== responds) onChange((responds = respondsNow))
    setTimeout(check, CHECK_MS)
  }
  check()
}

/** @param {string} host */
const isLoopback = (host) => /^(localhost|127\.[\d.]+|::1)$/.test(host)

/**
 * Where another node's console is.
 * @param {{ node: number, host: string }} peer with the host that it advertises to Kafka clients
 * @returns {Child}
 */
function whereIs({ node, host }) {
  const bound = adminPorts.get(node)
  if (!bound) return `node ${node} on ${host}`
  if (isLoopback(bound.host) && !isLoopback(host)) return `node ${node} through a tunnel to port ${bound.port} on ${host}`
  // The advertised name is the one in the node's certificate.
  const name = isLoopback(host) && !['0.0.0.0', '::'].includes(bound.host) ? bound.host : host
  const address = `${name.includes(':') ? `[${name}]` : name}:${bound.port}`
  return [`node ${node} at `, h('a', { href: `${location.protocol}//${address}/${location.hash}` }, address)]
}

/** A sentence with the other nodes' addresses. */
export function otherConsoles() {
  const others = caller.info?.hosts.filter(({ node }) => node !== caller.info?.node) ?? []
  if (others.length === 0) return 'The page keeps trying.'
  return ['Every node serves this console on its admin port: ', others.map((peer, index) => [index > 0 && ', ', whereIs(peer)]), '.']
}
