// Situations in which the console could hide why a group is behind, or reset its offsets to something that nobody confirmed.

import assert from 'node:assert/strict'
import { MARKUP } from './cluster.mjs'
import { click, cluster, logIn, look, lookNarrow, main, open, page, runShownCommand, shows, showsRow, step } from './browser.mjs'

const dialog = () => page.getByRole('dialog')
const press = (name) => dialog().getByRole('button', { name, exact: true }).click()
const says = (text) => dialog().getByText(text).first().waitFor()
const purlin = (line) => cluster.run(line.split(' '))
const describe = async (group) => JSON.parse(await purlin(`group describe ${group} -o jsonl`))
const produce = (topic, partition, count) => cluster.run(['produce', topic, '-q', '-p', String(partition)], 'record\n'.repeat(count))

/** Leaves the page, with any dialog that a failed step left open. */
async function visit(path, node) {
  await page.goto('about:blank')
  await open(path, node)
}

async function openReset(group, target) {
  await visit(`group?id=${group}`)
  await click('Reset offsets')
  await dialog().getByLabel('Move to', { exact: true }).selectOption(target)
}

async function uncommittedPartition() {
  await purlin('group seek forgetful --to latest -t events:0')
  cluster.background('consume events -g forgetful -q --commit never'.split(' ')).stdout.resume()
  await visit('group?id=forgetful')
  await shows('.stat', /^Lag0offsets in 2 partitions/)
  await produce('events', 1, 300)
  await shows('.stat', /^Lag300/)
  await showsRow('events', 'None', '300')
  await look('group-uncommitted')
  await visit('groups')
  await showsRow('forgetful', '300')
}

async function olderRecords() {
  cluster.background('consume events -g recent -q --commit never --offset latest'.split(' ')).stdout.resume()
  await visit('group?id=recent')
  await shows('.notice.info', 'The lag in events-1 is unknown')
  await shows('.stat', /^Lag–/)
  assert.equal(await main.locator('.notice.warn').count(), 0)
  await produce('events', 1, 2)
  await shows('.stat', /^Lag≥ 2/)
}

async function resetWithoutCommits() {
  await Promise.all([1, 2, 3].map((partition) => produce('orders', partition, 300)))
  await purlin('group seek billing --to latest -t orders:0')
  await openReset('billing', 'The latest offset')
  await dialog().getByLabel('Topic', { exact: true }).fill('orders')
  await press('Preview')
  await says(/Reset 4 partitions\? The group will skip 900 records; in 3 partitions without a commit/)
  await look('reset-uncommitted')
}

async function doubleClickOnPreview() {
  const resets = []
  page.on('request', (request) => request.url().endsWith('/actions/reset-offsets') && resets.push(request))
  await openReset('billing', 'The earliest offset')
  await press('Preview')
  // The second click comes when the preview is there, and its button is ready.
  await dialog().getByRole('button', { name: 'Reset offsets', exact: true }).click({ trial: true })
  await page.mouse.down({ clickCount: 2 })
  await page.mouse.up({ clickCount: 2 })
  await press('Back')
  await dialog().getByLabel('Move to', { exact: true }).waitFor()
  assert.deepEqual(resets, [])
}

async function outdatedPreview() {
  await purlin('group seek billing --to 100 -t orders:1')
  await openReset('billing', 'Skip records')
  await dialog().getByLabel('Records in each partition', { exact: true }).fill('10')
  await press('Preview')
  await says(/will skip 10 records/)
  await purlin('group seek billing --to 160 -t orders:1')
  const committed = async () => (await describe('billing')).partitions.find((row) => row.partition === 1).committed
  await press('Reset offsets')
  await says('Nothing was reset')
  await dialog().locator('tbody tr', { hasText: /160.*170/ }).waitFor()
  assert.equal(await committed(), 160)
  await press('Reset offsets')
  await page.getByRole('status').getByText('Reset the offsets of 2 partitions').waitFor()
  assert.equal(await committed(), 170)
}

async function resetToATime() {
  await logIn(undefined, undefined, { timezoneId: 'Asia/Tokyo' })
  await openReset('billing', 'A time')
  const when = dialog().getByLabel('Time (Asia/Tokyo)', { exact: true })
  await when.fill('2020-01-01T09:00')
  await press('Preview')
  await says('The time is 2020-01-01 09:00:00 (Asia/Tokyo, UTC+09:00).')
  assert.match(await dialog().locator('.command code').textContent(), new RegExp(`@${Date.UTC(2020, 0, 1)}`))
  assert.doesNotMatch(await dialog().innerText(), /future/)
  await press('Back')
  await when.fill('2099-01-01T09:00')
  await press('Preview')
  await says(/That time is \d+ d in the future/)
}

async function ageOnAPhone() {
  await visit('groups?search=billing')
  await showsRow('billing', /\d s/)
  const titles = await main.locator('thead th').allTextContents()
  await lookNarrow('groups-age', `main tbody td:nth-child(${titles.indexOf('Age') + 1})`)
  await visit('group?id=billing')
  await shows('.notice.warn', 'The group has no members')
  const columns = await main.locator('thead').first().locator('th').allTextContents()
  await lookNarrow('group-age', `main tbody td:nth-child(${columns.indexOf('Age') + 1})`)
}

async function blockingTransaction() {
  await visit('group?id=blocked')
  await shows('.notice.warn', `The transaction '${MARKUP.transaction}', open for`)
  await look('group-blocked')
  await lookNarrow('group-blocked', '.notice.warn .command')
  const abort = await main.locator('.notice.warn .command code').textContent()
  await click('Show the transaction', 'link')
  await shows('h1', MARKUP.transaction)
  await page.goBack()
  await shows('.notice.warn', 'holds back held-0')
  await runShownCommand(abort)
  await main.locator('.notice.warn').waitFor({ state: 'detached' })
}

/** The offsets have one replica, so a group is gone for as long as its coordinator is. */
async function coordinatorDown() {
  await purlin('topic create spread -p 3 -r 1')
  await Promise.all([0, 1, 2].map((partition) => produce('spread', partition, 5)))
  const names = [...'abcdef'].map((letter) => `spread-${letter}`)
  await Promise.all(names.map((name) => purlin(`group seek ${name} --to earliest -t spread`)))
  const groups = await Promise.all(names.map(describe))
  const lost = groups.find((group) => group.coordinator !== 1)
  const kept = groups.find((group) => group.coordinator !== lost.coordinator)
  cluster.unload()
  await visit(`group?id=${lost.group}`)
  await shows('.stat', /^Lag15/)
  await cluster.kill(lost.coordinator)
  await shows('.notice.bad', new RegExp(`state is unknown, because node ${lost.coordinator} does not list its groups`))
  await look('group-coordinator-down')
  await visit('groups?search=spread')
  await shows('.notice.warn', `Node ${lost.coordinator} does not list groups`)
  await showsRow(kept.group, '≥ 10')
  await visit(`group?id=${kept.group}`)
  await shows('.notice.info', /The lag in spread-\d is unknown: no leader/)
  await shows('.stat', /^Lag≥ 10/)
  await shows('.stat', /^Age–/)
}

export async function run() {
  await cluster.start(['--set', 'purlin.console.actions.enable=true', '--set', 'offsets.topic.replication.factor=1'])
  await Promise.all(['held -p 1', 'events -p 2', 'orders -p 4'].map((words) => purlin(`topic create ${words}`)))
  // The transaction begins first, because it is a cause only after it has been open for a while.
  await purlin('group seek blocked --to earliest -t held')
  cluster.piped(['produce', 'held', '--transactional-id', MARKUP.transaction, '--transaction-timeout', '900']).stdin.write('open\n')
  cluster.background('consume held -g blocked -q'.split(' '))
  await step('a partition without a commit counts', uncommittedPartition)
  await step('records from before the assignment make the lag unknown, without an alarm', olderRecords)
  await step('a reset counts partitions without a commit', resetWithoutCommits)
  await step('a double click on Preview resets nothing', doubleClickOnPreview)
  await step('an outdated preview is renewed', outdatedPreview)
  await step('a time names its zone, and a future one warns', resetToATime)
  await step("a group's age shows on a phone", ageOnAPhone)
  await step("a group's page names the transaction that blocks it", blockingTransaction)
  await step('with a coordinator down, the pages say what is unknown', coordinatorDown)
}
