// Requests to the node that served the page.

/** @import { Query } from './types' */
import { withQuery } from './format.js'

/** Longer than the server's own limit, which gives the better message. */
const TIMEOUT_MS = 25000

export class ApiError extends Error {
  /** @param {{ code: string, message: string, next: string }} error */
  constructor({ code, message, next }) {
    super(message)
    this.code = code
    this.next = next
  }
}

/**
 * @template T
 * @param {string} path
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 * @returns {Promise<T>}
 */
export async function get(path, query, signal) {
  // Relative to the page, for proxies that add a prefix; without any login in its address.
  const url = new URL(withQuery(`api/v1/${path}`, query), location.origin + location.pathname)
  const signals = [AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])]
  let response, text
  try {
    response = await fetch(url, { signal: AbortSignal.any(signals) })
    text = await response.text()
  } catch {
    signal?.throwIfAborted()
    const next = 'Every node serves the console; try the admin port of another.'
    throw new ApiError({ code: 'unreachable', message: 'this node does not respond', next })
  }
  signal?.throwIfAborted()
  if (response.ok) return JSON.parse(text)
  if (response.headers.get('content-type') === 'application/json') throw new ApiError(JSON.parse(text).error)
  // Repeating a rejected login would get this address throttled.
  const [code, next] = response.status === 401 ? ['forbidden', 'Reload the page to log in again.'] : ['http', 'The page keeps trying.']
  throw new ApiError({ code, message: `HTTP ${response.status}: ${text.trim().slice(0, 200)}`, next })
}
