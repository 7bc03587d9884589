// Opens every page of the console, as a user would.
/* global document */

import assert from 'node:assert/strict'
import { click, cluster, command, firstRowIs, look, lookNarrow, main, open, page, replaceCluster, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { Cluster, FIRST_TIMESTAMP, MARKUP } from './cluster.mjs'

export async function everyPage() {
  await step('nodes, quorum and replica map', async () => {
    await open('nodes')
    for (const node of cluster.nodes) await showsRow(node.kafka, 'Active', 'free')
    await showsRow('leader')
    await shows('.card', /Term \d+/)
    await look('nodes')
    assert.match(await runShownCommand(), /zone-c/)

    await open('replicas')
    const orders = main.locator('tr', { hasText: 'orders' })
    await orders.locator('.leader').nth(11).waitFor()
    await orders.locator('.follower').nth(23).waitFor()
    await look('replicas')
  })

  await step('topics, partitions and configs', async () => {
    await open('topics')
    await showsRow('audit', 'Healthy', '120')
    await click('Partitions')
    await firstRowIs('page-views')
    await look('topics')
    await main.getByLabel('Internal topics').check()
    await showsRow('__consumer_offsets')
    await main.getByLabel('Search topics').fill('PAGE-')
    await main.locator('tbody tr').nth(1).waitFor({ state: 'detached' })
    await click('page-views', 'link')
    await main.locator('tbody tr').nth(23).waitFor()
    await shows('.chart strong', /^[1-9].*\/s$/)
    await look('topic')
    assert.match(await runShownCommand(), /page-views/)
    await click('Configs', 'link')
    await showsRow('retention.ms', '86400000', '1 d', 'topic')
    await look('configs')
    await open('topics/absent')
    await shows('[role=alert]', "'absent' does not exist")
    await look('unknown-topic')
  })

  await step('records: paging and seeking', async () => {
    await open('topics/audit/records')
    await firstRowIs('entry 119')
    await click('Newer')
    await shows('.pager', /50 records.*no newer ones/)
    await click('Older')
    await firstRowIs('entry 69')
    await click('Older')
    await firstRowIs('entry 19')
    assert.ok(await main.getByRole('button', { name: 'Older' }).isDisabled())
    await click('Newer')
    await firstRowIs('entry 69')
    await main.getByLabel('Start from').selectOption('From offset')
    await main.getByLabel('Offset', { exact: true }).fill('77')
    await click('Seek')
    await firstRowIs('entry 77')
    assert.equal(JSON.parse((await runShownCommand()).split('\n')[0]).value, 'entry 77')
    await main.getByLabel('Start from').selectOption('From time')
    await main.getByLabel('Time', { exact: true }).fill(new Date(FIRST_TIMESTAMP + 30.5 * 60000).toISOString().slice(0, 19))
    await click('Seek')
    await firstRowIs('entry 31')
    await page.reload()
    await firstRowIs('entry 31')
    await look('records-by-time')
    assert.equal(JSON.parse((await runShownCommand()).split('\n')[0]).value, 'entry 31')
  })

  await step('records: live tail and JSON', async () => {
    await click('Live tail')
    await shows('.pager', 'Following')
    await cluster.produce('audit', [{ value: 'written while tailing' }])
    await firstRowIs('written while tailing')
    assert.equal(await main.locator('.record').count(), 51)

    await open('topics/orders/records?live=true')
    await main.locator('.record').nth(60).waitFor()
    await main.locator('.record').nth(2).click()
    await shows('.json-key', '"customer"')
    await shows('.detail dt', 'source')
    await look('records')
  })

  await step('markup stays text', async () => {
    await open('topics/markup/records?from=earliest')
    await showsRow(MARKUP.key, MARKUP.value)
    await showsRow('binary', 'ff 00 01 02')
    await showsRow('tombstone', 'null')
    await showsRow('\\u001b[31m\\u202eevil')
    for (const key of [MARKUP.key, 'json', 'large']) await main.locator('.record', { hasText: key }).click()
    await shows('.detail dt', MARKUP.header)
    await shows('.json-key', '<b id=injected>')
    await shows('.json-literal', '12345678901234567890')
    await click('Load all')
    await shows('pre', 'xxTHE END')
    await look('markup')

    await open('groups')
    await click(MARKUP.group, 'link')
    await shows('h1', MARKUP.group)
    await showsRow('markup', '6')
    await look('markup-group')
    assert.ok((await runShownCommand()).includes(MARKUP.group))
    await click('Copy the command')
    assert.equal(await page.evaluate(() => navigator.clipboard.readText()), await command())
  })

  await step('groups, transactions and connectors', async () => {
    await open('groups')
    await showsRow('billing', 'Stable', 'orders')
    await click('Lag')
    await firstRowIs('nightly-export')
    await look('groups')
    await click('billing', 'link')
    await shows('.stat', /Members2/)
    await shows('.chart strong', /\d/)
    await look('group')

    await open('transactions')
    await showsRow(MARKUP.transaction, 'Ongoing', 'inventory')
    await showsRow('settlement', 'CompleteCommit')
    await click('Search all partitions')
    await shows('.empty', 'No transaction is hanging')
    await look('transactions')
    assert.match(await runShownCommand(), /settlement/)

    await open('connectors')
    await showsRow('archive-payments', 'Running', '400')
    await look('connectors')
    assert.match(await runShownCommand(), /archive-payments/)
  })

  await step('overview, light, dark and narrow', async () => {
    await open('')
    await shows('.verdict h2', 'Healthy')
    await shows('.stat', '3 of 3')
    await shows('.chart strong', 'kB/s')
    assert.equal(await main.locator('canvas').count(), 3)
    await look('overview')
    const brightness = () => page.evaluate(() => Number(globalThis.getComputedStyle(document.body).backgroundColor.match(/\d+/)[0]))
    assert.ok(await brightness() > 200)
    await page.emulateMedia({ colorScheme: 'dark' })
    assert.ok(await brightness() < 50)
    await look('overview-dark')
    await page.getByLabel('Switch theme').click()
    await page.reload()
    await shows('.verdict h2', 'Healthy')
    assert.ok(await brightness() > 200, 'the choice outlasts a reload')
    await lookNarrow('overview')
  })

  await step('lag, keys and values on a phone', async () => {
    for (const path of ['groups', 'group?id=billing', `group?id=${encodeURIComponent(MARKUP.group)}`, 'topics/orders/consumers', 'topics/markup/consumers']) {
      await open(path)
      await shows('td .inline', /\d/)
      await lookNarrow(path.replace(/\W+/g, '-').slice(0, 24), 'td:has(.meter)')
    }
    await open('topics/orders/records')
    await main.locator('.record').nth(1).click()
    await lookNarrow('records', '.record td:nth-child(5)', '.record td:nth-child(6)', '.detail pre', '.detail dl')
    await open('topics')
    await showsRow('orders')
    await lookNarrow('topics', 'td:last-child')
  })

  await step("a topic's consumers, and broker configs", async () => {
    await open('topics/orders/consumers')
    await firstRowIs('nightly-export')
    await showsRow('billing', /Stable2/)
    assert.equal(await main.locator('tbody tr').count(), 2)
    await look('consumers')
    await open('configs')
    await main.getByLabel('Node').selectOption('Node 3')
    await main.getByLabel('Only those that are set').check()
    await showsRow('broker.rack', 'zone-c')
    await showsRow('broker.session.timeout.ms', '4000', 'static')
    await look('broker-configs')
    await lookNarrow('broker-configs', 'td:nth-child(2)')
    assert.match(await runShownCommand(), /broker.session.timeout.ms/)
  })
}

export async function failures() {
  await step('one node down', async () => {
    await open('')
    await shows('.verdict h2', 'Healthy')
    await cluster.kill(3)
    await shows('.reasons li', /Node 3 is down.*Restart the node/)
    await shows('.verdict h2', 'Degraded')
    await showsRow('Node 3', 'Down')
    await look('down-overview')
    await open('nodes')
    await showsRow('Node 3', 'voter', 'Unreachable')
    await shows('.notice', 'Cluster degraded')
    await look('down-nodes')
    await open('replicas')
    await main.locator('tr', { hasText: 'orders' }).locator('.lost').nth(11).waitFor()
    await look('down-replicas')
    await open('topics')
    await showsRow('audit', 'Under-replicated', '121')
    await open('topics/orders')
    await shows('.chips .lost', '3')
    await look('down-topic')
    for (const [path, ...texts] of [
      ['topics/orders/configs', 'retention.ms'], ['topics/audit/records', 'written while tailing'], ['groups', 'nightly-export', 'orders'],
      ['topics/audit/search?text=tailing', 'written while tailing'], ['group?id=nightly-export', 'orders'],
      ['transactions', 'settlement'], ['connectors', 'archive-payments'],
    ]) {
      await open(path)
      await showsRow(...texts)
      await look(`down-${path.replace(/\W+/g, '-')}`)
    }
  })

  await step('no quorum', async () => {
    cluster.unload()
    await cluster.kill(2)
    await open('')
    await shows('.reasons li', /No controller.*Start a majority/)
    await showsRow('Node 1', 'Read-only')
    await look('no-quorum-overview')
    await open('topics')
    await showsRow('audit', 'Read-only')
    await open('topics/audit/records')
    await firstRowIs('written while tailing')
    await shows('.notice', 'Newer records may exist')
    await look('no-quorum-records')
    await open('topics/audit/search?text=tailing')
    await shows('.pager', /Done.*1 match/)
    await shows('.notice', 'Newer records may exist')
    await open('groups')
    await shows('.notice', 'This list may be incomplete')
    await look('no-quorum-groups')
    await open('nodes')
    await shows('.empty', 'No controller responds')
  })

  await step('the serving node restarts', async () => {
    await cluster.kill(1)
    await shows('[role=alert]', /This node does not respond.*outdated/)
    await look('unreachable')
    await Promise.all([1, 2, 3].map((id) => cluster.startNode(id)))
    await showsRow('Node 3', 'Active', 'free')
    await page.locator('main[data-state=ready]').waitFor()
  })
}

export async function emptyCluster() {
  await step('an empty cluster, at the address that purlin dev prints', async () => {
    await replaceCluster()
    await page.goto(await cluster.startDev())
    await shows('.verdict h2', 'Healthy')
    for (const [path, text] of [['topics', 'No topics'], ['groups', 'No consumer groups'], ['transactions', 'No transactions'], ['connectors', 'No pipelines'], ['mirrors', 'No mirrored topics'],
      ['schemas', 'No subjects'], ['share-groups', 'No share groups'], ['users', 'No users'], ['acls', 'No ACLs'], ['quotas', 'No quotas']]) {
      await open(path)
      await shows('.empty', text)
      await look(`empty-${path}`)
    }
  })

  await step('a mirror, and why it fails', async () => {
    const source = new Cluster(cluster.binary)
    await source.startNode(1)
    await source.produce('payments', [{ value: 'one' }], '--create')
    await cluster.run(['topic', 'create', 'payments'])
    await cluster.run(['mirror', 'create', 'standby', '--from', source.bootstrap])
    await open('mirrors')
    await showsRow('standby', 'topic:payments', 'Left-out')
    await showsRow('standby', 'Not-ready')
    await cluster.run(['topic', 'delete', 'payments'])
    await showsRow('standby', 'Ready')
    await showsRow('payments', 'standby', 'Mirroring')
    await source.kill(1)
    await showsRow('payments', 'standby', 'Failing')
    await shows('.card', 'Problems')
    await look('mirrors')
    await cluster.run(['mirror', 'delete', 'standby'])
    await cluster.run(['topic', 'delete', 'payments'])
  })
}

export async function largeCluster() {
  await step('10,000 partitions', async () => {
    const small = Array.from({ length: 60 }, (_, index) => `small-${String(index).padStart(3, '0')}`)
    // In steps, so that no request outlasts its timeout on a busy machine.
    await cluster.run(['topic', 'create', 'wide', '-p', '500', '-r', '1'])
    for (let count = 1000; count <= 4000; count += 500) await cluster.run(['topic', 'alter', 'wide', '--partitions', String(count)])
    await cluster.run(['topic', 'create', ...small, '-p', '100', '-r', '1'])
    await cluster.produce('wide', [{ value: 'in the last partition' }], '-p', '3999')
    for (const [path, selector, text] of [
      ['overview', '.stat', /Partitions10,0\d\d/],
      ['topics', 'footer', /1–50 of 6\d/],
      ['replicas', 'footer', /1–25 of 6\d/],
      ['replicas?search=wide', 'td', /1,33\d leader/],
      ['topics/wide/records?partition=3999', 'td', 'in the last partition'],
      ['topics/wide', 'footer', '1–50 of 4,000'],
    ]) {
      const began = Date.now()
      await open(path)
      await shows(selector, text)
      const elements = await page.evaluate(() => document.querySelectorAll('*').length)
      console.log(`  ${path}: ${Date.now() - began} ms, ${elements} elements`)
      assert.ok(elements < 3000, 'the size of a page does not grow with the cluster')
      await look(`large-${path.replace(/\W+/g, '-')}`)
    }
    await click('Last')
    await shows('footer', '3,951–4,000 of 4,000')
  })
}
