// Records and Search leave out no record without saying so, and their commands print what they show.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { click, cluster, command, firstRowIs, look, lookNarrow, main, open, page, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { MARKUP } from './cluster.mjs'

const DAY_MS = 86400000
const upTo = (end, start = 0) => Array.from({ length: end - start }, (_, index) => start + index)
const numbered = (word, end, start) => upTo(end, start).map((number) => ({ value: `${word} ${number}` }))
const inPartitionZero = (offsets) => offsets.map((offset) => `0:${offset}`)
const create = (topic, partitions, ...words) => cluster.run(['topic', 'create', topic, '-p', String(partitions), '-c', 'retention.ms=-1', ...words])
const notices = (text) => main.locator('.notice', { hasText: text }).count()
const clipboard = () => page.evaluate(() => navigator.clipboard.readText())

/** The rows on the page, each as `partition:offset`. */
const rows = () => main.locator('.record').evaluateAll((all) => all.map(({ cells }) => `${cells[1].textContent}:${cells[2].textContent.replaceAll(',', '')}`))

const placesIn = (output) => output.split('\n').filter(Boolean).map((line) => JSON.parse(line)).map(({ partition, offset }) => `${partition}:${offset}`)

/** Checks that the page's command, run in a shell, prints exactly the rows. */
async function commandPrintsRows() {
  assert.deepEqual(placesIn(await runShownCommand()).sort(), (await rows()).sort(), await command())
}

const search = (topic, query) => Promise.all([page.waitForResponse(/\/search$/), open(`topics/${topic}/search?${new URLSearchParams(query)}`)])

/** Checks that a search and its command both find exactly these records. */
async function finds(topic, query, places) {
  await search(topic, query)
  await shows('.pager', /^Done/)
  assert.deepEqual((await rows()).sort(), [...places].sort(), JSON.stringify(query))
  await commandPrintsRows()
}

async function tail() {
  await step('a burst under the tail is shown whole, or is counted and can be reached', async () => {
    await cluster.produce('burst', numbered('entry', 5))
    await open('topics/burst/records?live=true')
    await firstRowIs('entry 4')
    /** Writes the records while an open one pauses the tail, so that they arrive in one response. */
    async function burst(end, start) {
      await main.locator('.record').first().click()
      await shows('.pager', 'Paused')
      await cluster.produce('burst', numbered('entry', end, start))
      await main.locator('.record', { has: page.locator('[aria-expanded=true]') }).click()
      await firstRowIs(`entry ${end - 1}`)
    }
    await burst(85, 5)
    assert.deepEqual(await rows(), inPartitionZero(upTo(85).reverse()))
    assert.equal(await notices('skipped'), 0)
    await burst(315, 85)
    await shows('.notice', 'skipped 30 offsets')
    assert.deepEqual(placesIn(await runShownCommand(`${await command()} -n 200`)), (await rows()).reverse())
    await click('Live tail')
    await shows('.notice', /skipped 30 offsets.*Older leads to them/)
    assert.deepEqual(await rows(), inPartitionZero(upTo(315, 115).reverse()))
    await commandPrintsRows()
    await look('records-skipped')
    await click('Older')
    await firstRowIs('entry 114')
    assert.deepEqual(await rows(), inPartitionZero(upTo(115, 65).reverse()))
    assert.equal(await notices('skipped'), 0)
  })

  await step('a topic that is created again under the tail starts over', async () => {
    await cluster.produce('reborn', numbered('old', 10))
    await open('topics/reborn/records?live=true')
    await firstRowIs('old 9')
    assert.equal(await notices('created again'), 0)
    await cluster.run(['topic', 'delete', 'reborn', '--yes'])
    await create('reborn', 1)
    await cluster.produce('reborn', numbered('new', 12))
    await firstRowIs('new 11')
    assert.deepEqual(await main.locator('.record td:nth-child(6)').allTextContents(), upTo(12).reverse().map((number) => `new ${number}`))
    await shows('.notice', 'deleted and created again')
  })
}

async function pages() {
  await step('a page of six partitions and its command have the same 50 records', async () => {
    const now = Date.now()
    await cluster.produce('wide', upTo(300).map((number) => ({ partition: number % 6, timestamp: now - 300 + number, value: `entry ${number}` })))
    for (const [query, first] of [['from=earliest', 0], [`from=time&at=${now - 200}`, 100], ['from=offset&at=20', 120], ['partition=2', 296], ['', 299]]) {
      await open(`topics/wide/records?${query}`)
      await firstRowIs(new RegExp(`entry ${first}\\d+ B$`))
      assert.equal((await rows()).length, 50)
      await commandPrintsRows()
    }
  })

  await step('the position after Older survives a reload', async () => {
    await open('topics/wide/records')
    await firstRowIs('entry 299')
    for (const first of [249, 199]) {
      await click('Older')
      await firstRowIs(`entry ${first}`)
    }
    const before = await rows()
    await page.reload()
    await main.locator('.record').first().waitFor()
    assert.deepEqual(await rows(), before)
    await commandPrintsRows()
    for (const first of [249, 299]) {
      await click('Newer')
      await firstRowIs(`entry ${first}`)
    }
    await click('Newer')
    await shows('.pager', /50 records.*no newer ones/)
    await page.reload()
    await firstRowIs('entry 299')
  })

  await step('partitions that are added while Records is open are listed', async () => {
    await open('topics/wide/records')
    await firstRowIs('entry 299')
    await cluster.run(['topic', 'alter', 'wide', '--partitions', '8', '--yes'])
    await cluster.produce('wide', [{ partition: 7, value: 'in the new partition' }])
    await main.getByLabel('Partition', { exact: true }).locator('option', { hasText: 'Partition 7' }).waitFor({ state: 'attached' })
    await click('Newer')
    await firstRowIs('in the new partition')
  })

  await step('a link to a deleted record says that it is gone', async () => {
    await cluster.run(['topic', 'delete-records', 'wide:0', '--before', '10', '--yes'])
    await open('topics/wide/records?partition=0&from=offset&at=3')
    await shows('.notice', 'Offset 3 of partition 0 was deleted')
    await commandPrintsRows()
    await open('topics/wide/records?partition=0&from=offset&at=11')
    await firstRowIs('entry 66')
    assert.equal(await notices('Offset'), 0)
  })

  await step('a long header is shown whole or marked, and a copy is whole', async () => {
    const [header, value] = [`${'h'.repeat(422)}END`, `${'v'.repeat(39997)}END`]
    await cluster.produce('long', [
      { key: 'header', value: 'short', headers: [{ key: 'trace', value: header }] },
      { key: 'both', value, headers: [{ key: 'stack', value }] },
    ])
    await open('topics/long/records')
    const toggle = (key) => main.locator('.record', { hasText: key }).click()
    await toggle('header')
    assert.equal(await main.locator('.detail dd').textContent(), header)
    await toggle('header')
    await toggle('both')
    await shows('.detail header', /^Headers.*truncated.*Load all/)
    assert.match(await main.locator('.detail dd').textContent(), /v…$/)
    await page.evaluate(() => navigator.clipboard.writeText('nothing yet'))
    await click('Copy the value')
    while (await clipboard() === 'nothing yet') await page.waitForResponse(/\/api\//)
    assert.equal(await clipboard(), value)
    assert.equal(await main.locator('.detail dd').textContent(), value)
  })
}

async function searches() {
  await step('a search and its command find the same records', async () => {
    const awkward = ['it\'s "quoted" \\ `id`', '$HOME $(id) !x *', '--from-beginning', 'Müller 東京 🙂']
    await cluster.produce('same', [
      { key: '1', value: '{"id": 31337}' },
      { key: '1.0', value: '{"id":4711}', headers: [{ key: 'n', value: '1.0' }] },
      { key: ' 1', value: '{"name":"M\\u00fcller 東京 🙂"}', headers: [{ key: 'n', value: '1' }, { key: 'n', value: '2' }] },
      ...awkward.map((text) => ({ key: text, value: 'plain', headers: [{ key: text, value: text }] })),
    ])
    for (const [query, offsets] of [
      [{ text: '"id": 31337' }, [0]], [{ text: '"id":31337' }, []], [{ key: '1' }, [0]], [{ header: 'n=1' }, [2]], [{ text: 'MüLLER' }, [2, 6]],
      ...awkward.map((text, index) => [{ text, key: text, header: `${text}=${text}` }, [3 + index]]),
    ]) await finds('same', query, inPartitionZero(offsets))
    // The offset is deleted in partition 0, and beyond the end of the two that were added.
    await finds('wide', { range: 'offset', from: 9, until: 11 }, ['0:10', ...upTo(6, 1).flatMap((partition) => [`${partition}:9`, `${partition}:10`])])
  })

  await step('a search by time judges each record by its own timestamp', async () => {
    const today = Date.now() - DAY_MS
    const old = today - 5 * DAY_MS
    await cluster.produce('late', upTo(9).map((number) => ({ value: `entry ${number}`, timestamp: (number === 4 ? old : today) + number })))
    await finds('late', { range: 'time', from: old - DAY_MS, until: old + DAY_MS }, ['0:4'])
    await finds('late', { range: 'time', from: today + 2, until: today + 7 }, inPartitionZero([2, 3, 5, 6]))
    await finds('late', { range: 'time', from: today + 3 }, inPartitionZero([3, 5, 6, 7, 8]))
  })

  await step('a search does not continue in a topic that was created again', async () => {
    await search('burst', { text: 'entry' })
    await shows('.pager', /^Paused at the limit/)
    await cluster.run(['topic', 'delete', 'burst', '--yes'])
    await create('burst', 1)
    await cluster.produce('burst', numbered('entry', 10))
    await click('Continue')
    await shows('.notice', /deleted and created again.*Search again/)
    assert.deepEqual(await rows(), [])
    await click('Search')
    await shows('.pager', /^Done10 matches/)
  })

  await step('Records and Search name the transaction that holds records back', async () => {
    await cluster.produce('held', [{ value: 'committed' }])
    const producer = cluster.piped(['produce', 'held', '--transactional-id', MARKUP.transaction, '--transaction-timeout', '900'])
    producer.stdin.write('pending\n')
    await open('topics/held/records?uncommitted=true&live=true')
    await firstRowIs('pending')
    await cluster.produce('held', [{ value: 'behind' }])
    await firstRowIs('behind')
    assert.equal(await notices('transaction'), 0)

    await search('held', { text: 'behind' })
    await shows('.notice', MARKUP.transaction)
    await shows('.pager', /0 matches.*open transaction holds back were not searched/)
    await look('search-held-back')
    assert.match(await runShownCommand(`${await command()} 2>&1`), /open transaction hides the later records of held-0 at offset 1.*<u id=injected>/)
    await finds('held', { range: 'offset', until: 1 }, ['0:0'])
    assert.equal(await notices('transaction'), 0)

    await open('topics/held/records?from=offset&at=2')
    await shows('.notice', MARKUP.transaction)
    await shows('.empty', 'open transaction')
    await look('records-held-back')
    await lookNarrow('records-held-back', '.notice')
    producer.stdin.end()
    await main.locator('.notice', { hasText: MARKUP.transaction }).waitFor({ state: 'detached' })
    await click('Newer')
    await showsRow('behind')
  })
}

async function longSearches() {
  const old = Date.now() - DAY_MS
  const bulk = (count) => upTo(count).map(() => ({ partition: 1, value: randomBytes(40000).toString('hex') }))

  await step('a search pauses soon after its range of times, and goes on if asked', async () => {
    // Partition 0 ends with the marker of a transaction, and the last record of partition 1 is out of order.
    await cluster.produce('vast', [{ partition: 0, timestamp: old, value: 'early' }], '--transactional-id', 'vast')
    await cluster.produce('vast', [...bulk(120), { partition: 1, timestamp: old, value: 'late' }])
    await cluster.run(['quota', 'set', '--client-id', 'purlin-console', 'consumer_byte_rate=300000'])
    await search('vast', { range: 'time', from: old, until: old + 1000 })
    await shows('.pager', /^Searching1 match.*past the range/)
    await shows('.pager', /^Paused1 match.*past the range/)
    await cluster.run(['quota', 'remove', '--client-id', 'purlin-console'])
    await click('Continue')
    await shows('.pager', /^Done2 matches in [^;]*$/)
    assert.deepEqual((await rows()).sort(), ['0:0', '1:120'])
  })

  await step('a range that ends before it starts is refused', async () => {
    await finds('late', { range: 'offset', from: 5, until: 6 }, ['0:5'])
    const before = main.getByLabel('Before', { exact: true })
    await before.fill('4')
    await click('Search')
    assert.match(await before.evaluate((input) => input.validationMessage), /before it starts/)
    await main.getByLabel('From', { exact: true }).fill('2')
    await click('Search')
    await shows('.pager', /^Done2 matches/)
  })

  await step('a search ends when its topic is created again, or deleted', async () => {
    await search('vast', { filter: 'last(range(20000)) > 0 and .offset % 2 == 0' })
    for (const fate of ['deleted and created again', 'deleted']) {
      if (fate === 'deleted') await click('Search')
      await shows('.pager', /^Searching[1-9]/)
      await cluster.run(['topic', 'delete', 'vast', '--yes'])
      if (fate !== 'deleted') await create('vast', 2).then(() => cluster.produce('vast', bulk(120)))
      await shows('.notice', `The topic was ${fate} during the search`)
      assert.deepEqual(await rows(), [])
    }
  })
}

async function failover() {
  // Each partition is larger than what a search fetches ahead, and the filter takes its time.
  const RECORDS = 60
  const filter = 'last(range(20000)) > 0 and .offset % 2 == 0'

  await step('a leader that fails during a search costs no match, and repeats none', async () => {
    await cluster.produce('large', upTo(3 * RECORDS).map((number) => ({ partition: number % 3, value: randomBytes(40000).toString('hex') })))
    await cluster.produce('single', upTo(3).map((partition) => ({ partition, value: 'one copy' })))
    for (const [partition, node] of [[0, '1'], [1, '3']]) await cluster.run(['partition', 'reassign', `gap:${partition}`, '--to', node, '--yes'])
    await cluster.produce('gap', numbered('entry', 60).map((record) => ({ ...record, partition: 0 })))
    await cluster.produce('gap', [{ partition: 1, value: 'out of reach' }])
    const leaders = await (await page.request.get(`http://${cluster.nodes[0].admin}/api/v1/topics/large`)).json()
    assert.ok(leaders.partitions.items.some(({ leader }) => leader === 3))
    await search('large', { filter })
    await main.locator('.record').first().waitFor()
    await cluster.kill(3)
    assert.match(await main.locator('.pager').textContent(), /^Searching/)
    await shows('.pager', /^Done/)
    const expected = upTo(3).flatMap((partition) => upTo(RECORDS / 2).map((half) => `${partition}:${2 * half}`))
    assert.deepEqual((await rows()).sort(), expected.sort())
  })

  await step('Search and Records name the partition that has no leader, and read it once it has one', async () => {
    await search('single', { text: 'one copy' })
    await shows('.pager', /^Incomplete2 matches/)
    const found = await rows()
    const missing = upTo(3).find((partition) => !found.includes(`${partition}:0`))
    await shows('.notice', `Partition ${missing} has no leader`)
    const other = await page.context().newPage()
    await other.goto(page.url().replace(/#.*/, '#/topics/gap/records'))
    await other.getByText('1 partition could not be read').waitFor()
    await other.getByRole('button', { name: 'Older', exact: true }).click()
    await other.locator('.pager', { hasText: /^10 records/ }).waitFor()
    await cluster.startNode(3)
    await other.getByText('out of reach').waitFor()
    await other.close()
    await cluster.produce('single', [{ partition: missing, value: 'led again' }])
    await click('Continue')
    await shows('.pager', /^Done3 matches/)
    await commandPrintsRows()
  })
}

export async function run() {
  await step('three nodes', async () => {
    await cluster.start()
    await Promise.all([
      cluster.run(['topic', 'create', 'burst', 'reborn', 'long', 'same', 'late', 'held', '-p', '1', '-c', 'retention.ms=-1']),
      create('wide', 6), create('vast', 2), create('large', 3), create('single', 3, '-r', '1'), create('gap', 2, '-r', '1'),
    ])
  })
  for (const part of [tail, pages, searches, longSearches, failover]) await part()
}
