// Top, Clients, Slow requests and Events, the events on charts, and what a user with few rights sees of them.
/* global document */

import assert from 'node:assert/strict'
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { click, cluster, command, firstRowIs, logIn, look, lookNarrow, main, open, page, replaceCluster, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { MARKUP } from './cluster.mjs'

const FLOODER = '-<img id=injected src=x onerror=injected=1>\u001b[31m\u202e\'$(id)'
/** How the console shows that id. */
const FLOODER_SHOWN = '-<img id=injected src=x onerror=injected=1>\\u001b[31m\\u202e\'$(id)'
const HOT_KEY = '<b id=injected>whale</b>'
/** How long a follower stays frozen. It is far less than its session lasts. */
const FREEZE_MS = 1200
const PAGES = ['top', 'clients', 'slow', 'events']

const api = (path, headers = {}) => page.evaluate(async ([address, sent]) => (await fetch(address, { headers: sent })).json(), [`api/v1/${path}`, headers])
const shownJson = async () => JSON.parse(await runShownCommand(`${await command()} -o json`))
const rowTexts = () => main.locator('.card:last-child tbody tr').allTextContents()

/** Looks at the page in both themes and on a phone. */
async function lookEverywhere(name, ...selectors) {
  await look(name)
  assert.ok(await main.locator('.scroll').evaluateAll((tables) => tables.every((table) => table.scrollWidth <= table.clientWidth)), `${name} has a table that scrolls`)
  await page.emulateMedia({ colorScheme: 'dark' })
  await look(`${name}-dark`)
  await page.emulateMedia({ colorScheme: 'light' })
  await lookNarrow(name, ...selectors)
}

async function top() {
  await step('Top: the busiest topic, client and group, in any order', async () => {
    await open('top?last=10s')
    await firstRowIs('clicks')
    await showsRow('orders', /B\/s/)
    await lookEverywhere('top', 'tbody td:last-child', 'th button')
    assert.match(await runShownCommand(), /clicks[^]*orders/)
    await click('Records in')
    await firstRowIs('orders')
    await main.getByLabel('Window').selectOption('Last 5 minutes')
    await shows('.equivalent code', 'top topics --last 5m --sort records')

    await click('Groups', 'link')
    await firstRowIs(MARKUP.group)
    await open('top?view=clients')
    await firstRowIs(FLOODER_SHOWN)
    await lookEverywhere('top-clients', 'td.buttons button')
  })

  await step('Top: a hot partition and its key, which is record content', async () => {
    await open('top')
    await main.locator('tr', { hasText: 'clicks' }).getByRole('link', { name: 'by partition' }).click()
    await shows('.notice', new RegExp(`Hot partition: clicks-\\d takes \\d+ %.*'${HOT_KEY}'`))
    await firstRowIs(/^clicks-\dhot/)
    await lookEverywhere('top-hot')
    assert.ok((await runShownCommand()).includes(HOT_KEY))
    const remote = await api('top?view=partitions&hot=true', { 'x-forwarded-for': '192.0.2.1' })
    assert.equal(remote.keys_hidden.code, 'records_hidden')
    assert.ok(remote.rows.length > 0 && !JSON.stringify(remote).includes('whale'))
    assert.deepEqual((await api('top?view=partitions&topic=orders&hot=true')).hot, [], 'evenly spread keys are not hot')
  })

  await step('Top: a pause keeps the rows, and Live goes on', async () => {
    await click('Live')
    await shows('.equivalent code', '--once')
    const paused = await rowTexts()
    // The frame probes its node only after a silence that is longer than the time between two refreshes.
    assert.match((await page.waitForRequest(/api\/v1\/(top|info)/)).url(), /\/info$/)
    assert.deepEqual(await rowTexts(), paused)
    await Promise.all([page.waitForResponse(/api\/v1\/top/), click('Live')])
    for (const bad of ['top?last=16m', 'top?view=clients&topic=a', 'slow?last=0', 'slow?stage=nonsense', 'events?kind=nonsense', 'events?topic=a&node=1']) {
      assert.equal((await api(bad)).error.code, 'bad_request', bad)
    }
  })
}

async function clients() {
  await step('Clients: those that are connected and those that left, and a quota from a row', async () => {
    await open('clients')
    await firstRowIs(FLOODER_SHOWN)
    await showsRow(FLOODER_SHOWN, 'purlin', 'ANONYMOUS', '127.0.0.1:', 'Connected')
    await showsRow('visitor', 'Left')
    await lookEverywhere('clients', 'td.buttons button', 'tbody .status')
    await main.getByLabel('Client id').fill(FLOODER)
    await main.locator('tbody tr').nth(1).waitFor({ state: 'detached' })
    assert.deepEqual((await shownJson()).clients.map((client) => client.client_id), [FLOODER])

    await open('clients?client_id=visitor')
    await firstRowIs('visitor')
    await click('Set quota')
    const dialog = page.getByRole('dialog')
    assert.equal(await dialog.getByLabel('Client id', { exact: true }).inputValue(), 'visitor')
    assert.equal(await dialog.getByLabel('User', { exact: true }).inputValue(), 'ANONYMOUS')
    await dialog.getByLabel('Limit', { exact: true }).fill('1M')
    await dialog.getByRole('button', { name: 'Save', exact: true }).click()
    await dialog.waitFor({ state: 'detached' })
    assert.match(await cluster.run(['quota', 'list']), /visitor/)
  })
}

async function slow() {
  await step('Slow requests: the stages, and the follower that was frozen', async () => {
    await open('slow?topic=absent')
    await shows('.empty', /No slow request matches.*whole name/)
    cluster.freeze(3)
    await sleep(FREEZE_MS)
    cluster.thaw(3)
    await open('slow?client_id=shop')
    await shows('.card', /What they waited for.*The follower on node/)
    const row = main.locator('tbody tr', { hasText: 'The follower on node 3' }).filter({ hasText: 'Produce' }).first()
    assert.match(await row.textContent(), /Followers [\d,]+ ms/)
    const widths = await row.locator('.bar i').evaluateAll((parts) => parts.map((part) => [part.className, part.clientWidth]))
    assert.equal(widths.sort((a, b) => b[1] - a[1])[0][0], 'stage-followers')
    await lookEverywhere('slow', 'td .bar', 'td.cause')
    assert.match(await runShownCommand(), /the follower on node 3/)

    await main.getByLabel('Stage').selectOption('throttle')
    await shows('.empty', 'No slow request matches')
    await main.getByLabel('Stage').selectOption('followers')
    await showsRow('The follower on node 3', 'Produce')
    assert.match(await command(), /--stage followers/)
    assert.match(await runShownCommand(), /the follower on node 3/)
  })
}

async function events() {
  await step('Events: live, filtered, and linked to their subjects', async () => {
    await open('events')
    await showsRow('Topic created', 'topic orders')
    await cluster.run(['topic', 'alter', 'orders', '-c', 'retention.ms=9000000000', '-X', `client.id=${FLOODER}`])
    await showsRow('Config changed', 'topic orders', 'retention.ms: default → 9000000000', 'ANONYMOUS at 127.0.0.1', FLOODER_SHOWN)
    await lookEverywhere('events', 'td.wrap', 'tbody td:last-child')
    await main.getByLabel('Kind', { exact: true }).selectOption('Config changed')
    await main.locator('tbody tr', { hasText: 'Topic created' }).first().waitFor({ state: 'detached' })
    await main.getByLabel('Name or id').fill('orders')
    await shows('.equivalent code', '--kind config_changed --topic orders')
    assert.match(await runShownCommand(), /retention.ms: default -> 9000000000/)
    await main.getByLabel('By user').fill('nobody')
    await shows('.empty', 'No event matches')

    await open(`events?group=${encodeURIComponent(MARKUP.group)}`)
    await showsRow('Offsets reset')
    await click(`group ${MARKUP.group}`, 'link')
    await shows('h1', MARKUP.group)
  })

  await step('charts mark events, with their text on hover and on focus', async () => {
    await open('')
    const chart = main.locator('.chart').first()
    const tips = chart.locator('.tip:visible')
    await chart.locator('.mark button').last().waitFor()
    assert.equal(await tips.count(), 0)
    // The marks move with each refresh, so the pointer can miss one.
    while (await tips.count() === 0) await chart.locator('.mark button').last().hover()
    assert.match(await tips.innerText(), /\d\d:\d\d:\d\d.*\w+: /)
    const hovered = () => chart.locator('.mark:hover button').getAttribute('style')
    const position = await hovered()
    for (let refresh = 0; refresh < 3; refresh++) await page.waitForResponse(/api\/v1\/traffic/)
    assert.equal(await hovered(), position, 'the mark stays under the pointer')
    await look('chart-marks')
    await page.mouse.move(0, 0)
    assert.equal(await tips.count(), 0)
    await chart.locator('.mark button').last().focus()
    await page.keyboard.press('Tab')
    assert.equal(await page.evaluate(() => document.activeElement.closest('.tip')?.role), 'tooltip')
    await page.keyboard.press('Enter')
    await shows('h1', 'Events')
    assert.match(await command(), /--since \S+ --until \S+/)
    await main.locator('tbody tr').first().waitFor()

    await open('topics/orders')
    await main.locator('canvas').waitFor()
    await cluster.run(['topic', 'alter', 'orders', '-c', 'retention.ms=9100000000'])
    await main.locator('.mark', { hasText: 'Config changed: topic orders' }).locator('button').last().focus()
    assert.match(await main.locator('.tip:visible').innerText(), /retention.ms/)
  })

  await step('Events: pages', async () => {
    for (let index = 0; index < 60; index++) {
      const data = { entity: { 'client-id': `t${index}` }, quota: 'producer_byte_rate', value: '1M' }
      assert.ok((await page.request.post(`http://${cluster.nodes[0].admin}/api/v1/actions/set-quota`, { data })).ok())
    }
    await open('events?kind=quota_changed')
    await firstRowIs('t59')
    await click('Older')
    await firstRowIs(/t9\D/)
    await showsRow('visitor')
    assert.ok(await main.getByRole('button', { name: 'Older' }).isDisabled())
    assert.doesNotMatch(await runShownCommand(), /t59/)
    await page.reload()
    await firstRowIs(/t9\D/)
    await click('Newer')
    await firstRowIs('t59')
  })
}

async function missingNode() {
  await step('each page names a node that does not respond', async () => {
    await cluster.kill(3)
    for (const path of PAGES) {
      await open(path)
      await shows('.notice', /^Node 3 is down/)
      await main.locator('tbody tr').first().waitFor()
      await look(`missing-${path}`)
    }
  })
}

async function fewRights() {
  await step('a user with few rights sees their own clients, and no other topic', async () => {
    const run = (line, input) => cluster.run([...line.split(' '), '--command-config', 'client.properties'], input)
    await replaceCluster()
    await cluster.startNode(1, ['--secure'])
    copyFileSync(join(cluster.folder, 'node-1/admin.properties'), join(cluster.folder, 'client.properties'))
    await run('user create ann --password-file -', 'a password')
    await run('topic create allowed secret')
    await run('acl add --user ann --operation describe --topic allowed')
    await Promise.all(['allowed', 'secret'].map((topic) => run(`produce ${topic} -X client.id=backoffice`, 'a record\n')))
    await logIn('ann', 'a password')
    for (const [path, row, note] of [
      ['top', 'allowed'], ['top?view=partitions', 'allowed-0'], ['top?view=clients', 'purlin-console', 'only your own clients'],
      ['clients', 'ann', 'only your own clients'], ['slow', null, 'only your own requests'], ['events', 'topic allowed', 'only the events of what you may describe'],
    ]) {
      await open(path)
      if (row) await showsRow(row)
      if (note) await shows('.notice', note)
      await look(`few-rights-${path.replace(/\W+/g, '-')}`)
      assert.doesNotMatch(await main.innerText(), /secret|backoffice|_FAILED/, path)
      assert.match(await command(), /--command-config/)
    }
    await open('clients')
    await click('Set quota')
    await page.getByRole('dialog').getByText('This needs AlterConfigs on the cluster').waitFor()
    await page.keyboard.press('Escape')
  })
}

export async function run() {
  await step('three nodes, a flooding client with a hot key, and a group', async () => {
    await cluster.start(['--set', 'purlin.console.actions.enable=true'])
    await cluster.run(['topic', 'create', 'clicks', 'orders', '-p', '6', '-r', '3'])
    await cluster.run(['group', 'seek', MARKUP.group, '--to', 'earliest', '-t', 'orders'])
    await cluster.produce('orders', [{ value: 'once' }], '-X', 'client.id=visitor')
    cluster.piped(['consume', 'orders', '--group', MARKUP.group, '-X', 'client.id=reader', '-q'])
    let serial = 0
    // The flooder sends the most bytes, and the shop the most records.
    cluster.steadily('clicks', () => Array.from({ length: 100 }, () => ({ key: HOT_KEY, value: 'x'.repeat(600) })), '-X', `client.id=${FLOODER}`, '--compression', 'none')
    cluster.steadily('orders', () => Array.from({ length: 200 }, () => ({ key: String(serial++), value: 'x' })), '-X', 'client.id=shop')
  })
  for (const part of [top, clients, slow, events, missingNode, fewRights]) await part()
}
