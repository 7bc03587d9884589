// Three nodes on loopback, with topics, traffic, groups, transactions and a connector.

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { launch, nodeWords } from '../../support/scripts/purlin_node.mjs'

// If any of these became markup, it would leave an element with the id `injected`, or set a global.
export const MARKUP = {
  key: '<img id=injected src=x onerror="globalThis.injected=1">',
  value: '</td></table><script id=injected>globalThis.injected=1</script>&amp;',
  json: '{"<b id=injected>":"</span><svg onload=globalThis.injected=1>","exact":12345678901234567890}',
  header: '<i id=injected>h</i>',
  group: '../<b id=injected>g</b>?a=1&b#\'"$(id) 100%',
  transaction: '<u id=injected>t</u>',
  user: '-<s id=injected>\'$(id)"</s>',
}
export const FIRST_TIMESTAMP = Math.floor(Date.now() / 60000) * 60000 - 3 * 3600000

const pick = (items) => items[Math.floor(Math.random() * items.length)]
let serial = 100000
function order() {
  serial += 1
  const value = { order: serial, customer: pick(['ada', 'grace', 'edsger', 'barbara']), total: (serial * 37 % 20000) / 100, items: [{ sku: `A-${serial % 977}`, quantity: 1 + serial % 3 }], gift: serial % 7 === 0 }
  return { key: `order-${serial}`, value: JSON.stringify(value), headers: [{ key: 'source', value: pick(['web', 'app']) }] }
}
const jsonl = (records) => records.map((record) => `${JSON.stringify(record)}\n`).join('')

export class Cluster {
  nodes = []
  #children = new Set()
  #timers = []

  constructor(binary) {
    this.binary = binary
    this.folder = mkdtempSync(join(tmpdir(), 'purlin-console-'))
    process.on('exit', () => this.stop())
    for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))
  }

  #spawn(words, stdio) {
    const env = { ...process.env, TMPDIR: this.folder, PURLIN_BOOTSTRAP: this.bootstrap }
    const child = spawn(this.binary, words, { stdio, env, cwd: this.folder })
    this.#children.add(child)
    child.stdin?.on('error', () => {})
    return child
  }

  get bootstrap() {
    return this.nodes.map((node) => node.kafka).join()
  }

  /** Starts a node, or restarts it on its ports. */
  async startNode(id, extra = []) {
    const known = this.nodes[id - 1]
    const how = known ? ['start'] : id === 1 ? ['init'] : ['join', '--seed', this.nodes[0].rpc]
    const words = nodeWords({ how, data: `node-${id}`, rack: `zone-${'abc'[id - 1]}`, addresses: known, flags: extra })
    await this.#launch(id, words, 'ready ')
  }

  /** Starts `purlin dev` instead, and returns the console's address as printed. */
  startDev() {
    return this.#launch(1, ['dev', '-n', '1'], 'console: ')
  }

  /** Runs `purlin WORDS` as node `id` until a line starts with `last`, and returns the rest of that line. */
  async #launch(id, words, last) {
    const { child, started } = launch({ binary: this.binary, words, folder: this.folder, until: last })
    this.#children.add(child)
    const { ready, rest } = await started
    if (ready) this.nodes[id - 1] = { ...ready, child }
    return rest
  }

  async kill(id) {
    const { child } = this.nodes[id - 1]
    child.kill('SIGKILL')
    await once(child, 'exit')
  }

  /** Makes a node hang, with its connections open. */
  freeze(id) {
    this.nodes[id - 1].child.kill('SIGSTOP')
  }

  thaw(id) {
    this.nodes[id - 1].child.kill('SIGCONT')
  }

  /** Runs `purlin WORDS` to its end, and returns its output. */
  async run(words, input = '') {
    const env = { ...process.env, PURLIN_BOOTSTRAP: this.bootstrap }
    const running = promisify(execFile)(this.binary, words, { env, cwd: this.folder, timeout: 180000, maxBuffer: 1 << 26 })
    running.child.stdin.on('error', () => {}).end(input)
    return (await running).stdout
  }

  /** Starts `purlin WORDS`, whose output nobody reads. */
  background(words) {
    return this.#spawn(words, ['ignore', 'pipe', 'inherit'])
  }

  /** Starts `purlin WORDS`, which reads what the caller writes to its `stdin`. */
  piped(words) {
    return this.#spawn(words, ['pipe', 'ignore', 'ignore'])
  }

  produce(topic, records, ...words) {
    return this.run(['produce', topic, '-q', '-i', 'jsonl', ...words], jsonl(records))
  }

  /** Produces the records of `burst()` twice a second, until `unload`. */
  steadily(topic, burst, ...words) {
    const { stdin } = this.piped(['produce', topic, '-q', '-i', 'jsonl', ...words])
    this.#timers.push(setInterval(() => stdin.writableNeedDrain || stdin.write(jsonl(burst())), 500))
  }

  /** Starts three nodes, each also with `flags`. */
  async start(flags = []) {
    // Long sessions keep a busy test machine from fencing nodes.
    const settings = ['broker.session.timeout.ms=4000', 'offsets.topic.num.partitions=6', 'transaction.state.log.num.partitions=6', 'purlin.disk.timeout.ms=60000']
    for (const id of [1, 2, 3]) await this.startNode(id, [...settings.flatMap((setting) => ['--set', setting]), ...flags])
  }

  async load() {
    const topics = { orders: [12], payments: [6], 'page-views': [24, '-c', 'retention.ms=86400000'], inventory: [3, '-c', 'cleanup.policy=compact'], audit: [1], markup: [1] }
    await Promise.all(Object.entries(topics).map(([name, [partitions, ...rest]]) =>
      this.run(['topic', 'create', name, '-p', String(partitions), '-r', '3', ...rest])))
    await Promise.all([
      this.produce('orders', Array.from({ length: 2000 }, order)),
      this.produce('inventory', Array.from({ length: 300 }, (_, index) => ({ key: `A-${index}`, value: `{"stock":${index * 7 % 90}}` }))),
      this.produce('audit', Array.from({ length: 120 }, (_, index) => ({ value: `entry ${index}`, timestamp: FIRST_TIMESTAMP + index * 60000 }))),
      this.produce('markup', [
        { key: MARKUP.key, value: MARKUP.value, headers: [{ key: MARKUP.header, value: MARKUP.header }] },
        { key: 'json', value: MARKUP.json },
        { key: 'binary', value: '/wABAg==', value_encoding: 'base64' },
        { key: 'tombstone', value: null },
        { key: 'escapes', value: '\u001b[31m\u202eevil' },
        { key: 'large', value: `${'x'.repeat(100000)}THE END` },
      ]),
    ])
    await Promise.all([
      this.run(['group', 'seek', MARKUP.group, '--to', 'earliest', '-t', 'markup']),
      this.run(['group', 'seek', 'nightly-export', '--to', 'earliest', '-t', 'orders']),
      this.produce('payments', Array.from({ length: 400 }, order), '--transactional-id', 'settlement'),
    ])
    this.#spawn(['produce', 'inventory', '-k', 'pending', '--transactional-id', MARKUP.transaction, '--transaction-timeout', '900'], ['pipe', 'ignore', 'ignore']).stdin.write('open\n')
    for (const [group, topic] of [['billing', 'orders'], ['billing', 'orders'], ['analytics', 'page-views']]) {
      this.#spawn(['consume', topic, '--group', group, '-q'], 'ignore')
    }
    for (const [topic, size] of [['orders', 12], ['page-views', 40]]) {
      this.steadily(topic, () => Array.from({ length: Math.round(size * (1.3 + Math.sin(Date.now() / 9000 + size) / 2 + Math.random() / 3)) }, order))
    }
    writeFileSync(join(this.folder, 'archive.toml'), 'name = "archive-payments"\n[source]\ntype = "topic"\ntopic = "payments"\n[sink]\ntype = "file"\npath = "archive.jsonl"\n')
    this.#spawn(['connect', 'run', 'archive.toml'], ['ignore', 'ignore', 'inherit'])
  }

  /** Ends the producers and consumers. */
  unload() {
    this.#timers.splice(0).forEach(clearInterval)
    for (const child of this.#children) {
      if (!this.nodes.some((node) => node.child === child)) child.kill('SIGKILL')
    }
  }

  stop() {
    this.#timers.forEach(clearInterval)
    for (const child of this.#children) child.kill('SIGKILL')
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 20 })
  }
}
