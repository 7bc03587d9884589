// Requests to the node that served the page.

/** @import { Query } from './types' */
import { mayRead } from './caller.js'
import { withQuery } from './format.js'

/** Longer than the server's own limit, which gives the better message. */
const TIMEOUT_MS = 25000
/** The server's limit. */
const BODY_BYTES_MAX = 2 * 1024 * 1024

export class ApiError extends Error {
  /** @param {{ code: string, message: string, next: string }} error */
  constructor({ code, message, next }) {
    super(message)
    this.code = code
    this.next = next
  }
}

export const unreachable = () => new ApiError({
  code: 'unreachable', message: 'this node does not respond', next: 'Every node serves the console; try the admin port of another.',
})

/** A proxy responds with these for a node that it does not reach. */
const GATEWAY_STATUSES = [502, 503, 504]

let heardAt = performance.now()

/** How long ago the node last responded to anything. */
export const silenceMs = () => performance.now() - heardAt

/**
 * Waits for a step of a request, and explains its failure.
 * @template T
 * @param {Promise<T>} step
 * @param {AbortSignal} [signal]
 */
async function reached(step, signal) {
  const result = await step.catch(() => {
    signal?.throwIfAborted()
    throw unreachable()
  })
  signal?.throwIfAborted()
  return result
}

/**
 * The response to a request that succeeded.
 * @param {string} path
 * @param {RequestInit} options
 * @param {AbortSignal} [signal]
 */
async function request(path, options, signal) {
  // Relative to the page, for proxies that add a prefix; without any login in its address.
  const response = await reached(fetch(new URL(`api/v1/${path}`, location.origin + location.pathname), options), signal)
  const isJson = response.headers.get('content-type') === 'application/json'
  if (isJson || !GATEWAY_STATUSES.includes(response.status)) heardAt = performance.now()
  if (response.ok) return response
  const text = await reached(response.text(), signal)
  if (isJson) throw new ApiError(JSON.parse(text).error)
  // Repeating a rejected login would get this address throttled.
  const [code, next] = response.status === 401 ? ['forbidden', 'Reload the page to log in again.'] : ['http', options.method ? '' : 'The page keeps trying.']
  throw new ApiError({ code, message: `HTTP ${response.status}: ${text.trim().slice(0, 200)}`, next })
}

/**
 * @template T
 * @param {string} path
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 * @param {number} [timeoutMs]
 * @returns {Promise<T>}
 */
export async function get(path, query, signal, timeoutMs = TIMEOUT_MS) {
  await mayRead()
  const signals = [AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]
  const response = await request(withQuery(path, query), { signal: AbortSignal.any(signals) }, signal)
  return reached(response.json(), signal)
}

/**
 * The Markdown of a page of the manual.
 * @param {string} path such as `operating/MONITORING`
 * @param {AbortSignal} signal
 */
export async function manualPage(path, signal) {
  const response = await reached(fetch(new URL(`assets/manual/${path}.md`, location.origin + location.pathname), { signal }), signal)
  if (!response.ok) throw new ApiError({ code: 'bad_request', message: `the manual has no page ${path}`, next: '' })
  return reached(response.text(), signal)
}

/** @param {object} fields */
function post(fields) {
  const body = new Blob([JSON.stringify(fields)], { type: 'application/json' })
  if (body.size <= BODY_BYTES_MAX) return { method: 'POST', body }
  throw new ApiError({ code: 'too_large', message: 'the request exceeds 2 MiB', next: 'Use the command line.' })
}

/**
 * Runs an action.
 * @template T
 * @param {string} name
 * @param {object} fields
 * @returns {Promise<T>}
 */
export async function act(name, fields) {
  try {
    const response = await request(`actions/${name}`, { ...post(fields), signal: AbortSignal.timeout(TIMEOUT_MS) })
    return await reached(response.json())
  } catch (error) {
    if (error instanceof ApiError && error.code === 'unreachable') error.next = 'Check whether the change took effect before you repeat it.'
    throw error
  }
}

/**
 * The lines of JSON in a response, as they arrive.
 * @param {string} path
 * @param {object} fields
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<unknown>}
 */
export async function* stream(path, fields, signal) {
  const { body } = await request(path, { ...post(fields), signal }, signal)
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader()
  let rest = ''
  while (reader) {
    const { done, value } = await reached(reader.read(), signal)
    if (done) return
    const lines = (rest + value).split('\n')
    rest = lines.pop() ?? ''
    for (const line of lines) {
      signal.throwIfAborted()
      yield JSON.parse(line)
    }
  }
}
