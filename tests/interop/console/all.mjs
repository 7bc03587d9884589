// Runs suites side by side, and reports every one that failed. Started by tests/interop/console/run.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { DEFAULT, ON_DEMAND } from './suites.mjs'

// A suite mostly waits for its nodes, so two fit on any machine.
const AT_ONCE = Math.min(4, Math.max(2, availableParallelism()))

const [named, ...settings] = process.argv.slice(2)
const waiting = named ? named.split(' ') : [...DEFAULT]
const unknown = waiting.find((suite) => !DEFAULT.includes(suite) && !ON_DEMAND.includes(suite))
if (unknown) {
  console.error(`There is no suite '${unknown}'. The suites are: ${[...DEFAULT, ...ON_DEMAND].join(', ')}`)
  process.exit(2)
}

const running = new Set()
const failed = []
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.on(signal, () => {
    waiting.length = 0
    for (const child of running) child.kill(signal)
  })
}

async function runSuite(suite) {
  const began = Date.now()
  const child = spawn(process.execPath, [join(import.meta.dirname, 'main.mjs'), suite, ...settings], { stdio: ['ignore', 'pipe', 'pipe'] })
  running.add(child)
  for (const output of [child.stdout, child.stderr]) createInterface(output).on('line', (line) => console.log(`${suite}: ${line}`))
  const [code] = await once(child, 'exit')
  running.delete(child)
  if (code !== 0) failed.push(suite)
  console.log(`${suite}: ${code === 0 ? 'passed' : 'FAILED'} in ${Math.round((Date.now() - began) / 1000)} s`)
}

await Promise.all(Array.from({ length: AT_ONCE }, async () => {
  while (waiting.length > 0) await runSuite(waiting.shift())
}))
if (failed.length > 0) {
  console.error(`These suites failed: ${failed.join(', ')}`)
  process.exitCode = 1
}
