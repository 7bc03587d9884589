// Searches the topics of the loaded cluster.

import assert from 'node:assert/strict'
import { click, look, lookNarrow, main, open, page, shows, showsRow, step, tryShownCommand } from './browser.mjs'
import { FIRST_TIMESTAMP, MARKUP } from './cluster.mjs'

/** Fills in these fields, empties the other criteria, and searches. */
async function find(fields) {
  for (const [label, value] of Object.entries({ Text: '', Key: '', Header: '', 'jq filter': '', ...fields })) {
    await main.getByLabel(label, { exact: true }).fill(value)
  }
  await Promise.all([page.waitForResponse(/\/search$/), click('Search')])
}

/** Waits for a search to end with these offsets, which its command must print too. */
async function finds(...offsets) {
  await shows('.pager', new RegExp(`^Done${offsets.length} match`))
  assert.deepEqual((await main.locator('.record td:nth-child(3)').allTextContents()).map(Number), offsets)
  // The command fails exactly if the page warns of records that made the filter fail.
  const warnings = await main.locator('.notice', { hasText: 'made the filter fail' }).count()
  const { status, stdout } = await tryShownCommand()
  assert.equal(status, warnings ? 1 : 0)
  assert.deepEqual(stdout.split('\n').filter(Boolean).map((line) => JSON.parse(line).offset), offsets)
}

export async function search() {
  await step('search: text, key, header and jq, all with markup', async () => {
    await open('topics/markup')
    await click('Search', 'link')
    await main.getByLabel('jq filter').waitFor()
    await look('search-empty')
    await find({ Text: '<SCRIPT id=injected>' })
    await finds(0)
    await find({ Key: MARKUP.key, Header: '<i id' })
    await finds()
    await shows('.empty', 'No record matches')
    await find({ Key: MARKUP.key, Text: MARKUP.header, 'jq filter': `.headers | has(${JSON.stringify(MARKUP.header)})` })
    await finds(0)
    await find({ 'jq filter': '.value["<b id=injected>"] | strings | contains("<svg")' })
    await finds(1)
    await shows('.notice', /Skipped 4 records.*markup-0 at offset 0.*<script id=injected>/)
    await main.locator('.record').click()
    await shows('.json-key', '<b id=injected>')
    await look('search-markup')
    await find({ 'jq filter': MARKUP.key })
    await shows('[role=alert]', /does not compile.*</)
    await look('search-invalid')
  })

  await step('search: ranges, the limit of matches, and the address', async () => {
    await open('topics/audit/search')
    await main.getByLabel('Range').selectOption('By offset')
    await find({ Text: 'entry 1', From: '15', Before: '101' })
    await finds(15, 16, 17, 18, 19, 100)
    await main.getByLabel('Range').selectOption('By time')
    const minute = (number) => new Date(FIRST_TIMESTAMP + number * 60000).toISOString().slice(0, 16)
    await find({ From: minute(30), Before: minute(33) })
    await finds(30, 31, 32)
    await page.reload()
    await finds(30, 31, 32)
    assert.equal(await main.getByLabel('From').inputValue(), minute(30))
    await look('search-by-time')
    await main.getByLabel('Range').selectOption('Whole topic')
    await find({ Text: 'entry' })
    await shows('.pager', /Paused at the limit.*100 matches in 100 of 121/)
    await click('Continue')
    await finds(...Array(120).keys())

    await open('topics/orders/search')
    // The topic keeps growing, so a slow run would reach the limit of matches without a bound on the orders.
    await find({ Header: 'source=web', 'jq filter': '.value.order < 103000 and .value.total > 195 and .value.gift == false' })
    await shows('.pager', 'Done')
    await showsRow('order-', /"total":19[5-9]/)
    assert.equal(await main.locator('.record', { hasText: '"gift":true' }).count(), 0)
    await look('search')
    await lookNarrow('search', '.record td:nth-child(5)', '.record td:nth-child(6)')
    await open('topics/inventory/search?key=pending')
    await shows('.empty', 'No record matches')
    await main.getByLabel('Include aborted and open').check()
    await click('Search')
    await showsRow('pending', 'open')
  })

  await step('search: matches stream, and it can be cancelled', async () => {
    await open('topics/audit/search')
    await find({ 'jq filter': '.offset < 2 or last(repeat(1))' })
    await showsRow('entry 1')
    await shows('.pager', /Searching.*2 matches in [2-9] of 121/)
    await look('search-running')
    await Promise.all([page.waitForEvent('requestfailed', (request) => request.url().endsWith('/search')), click('Cancel')])
    await shows('.pager', /Cancelled.*2 matches.*Continue/)
    await find({ Text: 'entry 77' })
    await finds(77)
  })
}
