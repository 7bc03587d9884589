// Starts nodes on loopback. Every test in JavaScript starts its nodes through this file.

import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'

const fieldsOf = (line) => Object.fromEntries(line.split(' ').map((word) => word.split('=')))

/** The arguments of `purlin node HOW`. The kernel chooses each port that `addresses` does not name. */
export function nodeWords({ how, data, rack, addresses, flags = [] }) {
  const ports = ['kafka', 'rpc', 'admin', 'http'].flatMap((port) => [`--${port}`, addresses?.[port] ?? '127.0.0.1:0'])
  return ['node', ...how, '--data-dir', data, ...(rack ? ['--rack', rack] : []), ...ports, ...flags]
}

/**
 * Runs `purlin WORDS` in `folder`. Once a line starts with `until`, `started` resolves with the fields of the ready
 * line and the rest of that last line. The caller ends `child`.
 */
export function launch({ binary, words, folder, until = 'ready ' }) {
  const child = spawn(binary, words, { stdio: ['ignore', 'pipe', 'pipe'], env: { ...process.env, TMPDIR: folder }, cwd: folder })
  let log = ''
  child.stderr.on('data', (text) => (log = (log + text).slice(-4000)))
  async function wait() {
    let ready
    for await (const line of createInterface(child.stdout)) {
      if (line.startsWith('ready ')) ready = fieldsOf(line)
      if (line.startsWith(until)) return { ready, rest: line.slice(until.length) }
    }
    throw new Error(`purlin ${words.join(' ')} did not start:\n${log}`)
  }
  return { child, started: wait() }
}
