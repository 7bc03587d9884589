// Subjects, differences and decoded records, on a secure node.

import assert from 'node:assert/strict'
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { click, cluster, logIn, look, lookNarrow, main, open, page, replaceCluster, runShownCommand, shows, showsRow, step, tryShownCommand } from './browser.mjs'
import { MARKUP } from './cluster.mjs'

const SUBJECT = '../<b id=injected>s</b>?a=1&b#\'"$(id) 100%'
const PASSWORD = 'a password'

export const admin = (...words) => [...words, '--command-config', 'client.properties']
export const run = (words, input) => cluster.run(admin(...words), input)
const register = (subject, type, text) => run(['schema', 'register', subject, '-', '--type', type], text)

const order = (...more) => JSON.stringify({
  type: 'record', name: 'Order', namespace: 'shop', doc: MARKUP.value,
  fields: [
    { name: 'id', type: 'long' },
    { name: 'total', type: { type: 'bytes', logicalType: 'decimal', precision: 10, scale: 2 } },
    { name: 'customer', type: 'string' },
    ...more,
  ],
})

export async function schemasAreOff() {
  await step('schemas: without a registry', async () => {
    await open('schemas')
    await shows('.empty', 'The schema registry is off')
    await look('schemas-off')
  })
}

export async function secureNode() {
  await step('a secure node with a registry', async () => {
    await replaceCluster()
    const tiering = [`--set=purlin.remote.url=file://${cluster.folder}/bucket`, '--set=purlin.remote.upload.interval.ms=100']
    await cluster.startNode(1, ['--secure', '--schema-registry', '127.0.0.1:0', '--set', 'offsets.topic.num.partitions=1', ...tiering])
    copyFileSync(join(cluster.folder, 'node-1/admin.properties'), join(cluster.folder, 'client.properties'))
    await Promise.all(['olga', 'ann'].map((user) => run(['user', 'create', user, '--password-file', '-'], PASSWORD)))
    await Promise.all([
      'topic create orders jobs -p 1',
      'acl add --user olga --operation all --cluster --topic * --group * --subject *',
      'acl add --user ann --operation read --topic orders --subject orders-key',
    ].map((line) => run(line.split(' '))))
    await logIn('olga', PASSWORD)
  })
}

export async function schemas() {
  await step('schemas: subjects, versions and differences, with markup', async () => {
    await register('orders-value', 'avro', order())
    await register('orders-value', 'avro', order({ name: 'note', type: ['null', 'string'], default: null, doc: MARKUP.key }))
    await Promise.all([
      register('orders-key', 'avro', '"string"'),
      register(SUBJECT, 'json', JSON.stringify({ type: 'object', title: MARKUP.value, properties: { [MARKUP.key]: { type: 'string' } } })),
      register('money.proto', 'protobuf', 'syntax = "proto3"; message Money { int64 cents = 1; }')
        .then(() => register('refunds-value', 'protobuf', 'syntax = "proto3"; import "money.proto"; message Refund { Money amount = 1; }')),
      register('retired', 'avro', '"int"').then(() => run(['schema', 'delete', 'retired'])),
    ])
    await open('schemas')
    await showsRow('orders-value', 'Avro', '2')
    await showsRow('refunds-value', 'Protobuf')
    assert.equal(await main.locator('tbody tr').count(), 5)
    await main.getByLabel('Deleted subjects').check()
    await showsRow('retired', 'deleted')
    await look('schemas')
    await lookNarrow('schemas', 'td:nth-child(3)')
    assert.match(await runShownCommand(), /retired/)

    await click(SUBJECT, 'link')
    await shows('.listing', '<script id=injected>')
    await look('subject-markup')
    assert.equal(JSON.parse(await runShownCommand()).title, MARKUP.value)

    await open('subject?name=orders-value')
    await shows('.stat', /CompatibilityBackward/)
    await shows('.listing', '"note"')
    await look('subject')
    await main.getByLabel('Compare with').selectOption('1')
    await shows('.listing ins', '<img id=injected')
    await shows('.listing .fold', 'unchanged lines')
    await look('subject-diff')
    await lookNarrow('subject-diff', '.listing ins', 'select[aria-label="Compare with"]')
    assert.match(await runShownCommand(), /^\+.*"note"/m)
    await main.getByLabel('Version', { exact: true }).selectOption('1')
    await main.locator('.listing:not(.diff)').waitFor()
    assert.doesNotMatch(await main.locator('.listing').textContent(), /"note"/)

    await open('subject?name=refunds-value')
    await showsRow('money.proto')
    await look('subject-references')
    await click('money.proto', 'link')
    await shows('.listing', 'int64 cents = 1')
    await open('subject?name=absent')
    await shows('[role=alert]', 'may have been deleted')
  })

  await step('schemas: decoded records, also in a search', async () => {
    const lines = [`ada:{"id":9007199254740993,"total":"12.30","customer":${JSON.stringify(MARKUP.value)}}`, 'grace:{"id":2,"total":"150.00","customer":"Hopper"}']
    await run(['produce', 'orders', '-q', '-K', ':', '--key-schema', 'orders-key', '--schema', 'orders-value'], lines.join('\n'))
    await run(['produce', 'orders', '-q', '-i', 'jsonl'], '{"key":"stray","value":"AAAAA+cB/w==","value_encoding":"base64"}')
    await open('topics/orders/records')
    await showsRow('stray', 'not decoded')
    await main.locator('.record', { hasText: 'stray' }).click()
    await shows('.origin', 'no schema with id 999')
    await main.locator('.record', { hasText: '"ada"' }).click()
    await shows('.json-literal', '9007199254740993')
    await shows('.origin', /Avroorders-valueversion 2/)
    await look('records-decoded')
    await lookNarrow('records-decoded', '.origin')
    assert.match(await runShownCommand(), /"total":"12.30"/)

    for (const query of ['key=grace', 'text=hopper', `filter=${encodeURIComponent('.value.total > 100')}`]) {
      await open('topics')
      await open(`topics/orders/search?${query}`)
      await shows('.pager', /^Done1 match/)
      await showsRow('"grace"', '"150.00"')
      // The filter fails on the record that cannot be decoded, so its command prints the match and exits with 1.
      const { status, stdout } = await tryShownCommand()
      assert.deepEqual([status, JSON.parse(stdout).value.customer], [query.startsWith('filter') ? 1 : 0, 'Hopper'])
    }
    await shows('.notice', '1 record could not be decoded')
    await look('search-decoded')
  })

  await step('schemas: produce with a subject, and binary numbers', async () => {
    const dialog = page.getByRole('dialog')
    const field = (label) => dialog.getByLabel(label, { exact: true })
    await run(['topic', 'create', 'counts', '-p', '1'])
    await register('counts-key', 'avro', '"long"')
    await open('topics/counts/records')
    await click('Produce')
    await field('Subject of the key').waitFor()
    await field('Key').fill('7')
    await field('Value').fill('9007199254740993')
    await field('Format').selectOption('Long')
    await look('produce-typed')
    await runShownCommand(await dialog.locator('.command code').textContent())
    await dialog.locator('[type=submit]').click()
    await dialog.waitFor({ state: 'detached' })
    await main.getByLabel('Values as').selectOption('long')
    await showsRow('9007199254740993')
    await look('records-numbers')
    assert.equal((await runShownCommand()).match(/"key":7,"key_schema_id":\d+,"value":9007199254740993,/g).length, 2)
    await open('topics/counts/search?value_format=long&text=740993')
    await shows('.pager', /^Done2 matches/)
  })
}

export async function schemasWithLogins() {
  await step('schemas: a login sees only its subjects', async () => {
    await logIn('ann', PASSWORD)
    await open('schemas')
    await showsRow('orders-key')
    assert.equal(await main.locator('tbody tr').count(), 1)
    assert.deepEqual(await page.locator('#nav a').allTextContents(), ['Topics', 'Schemas', 'Top', 'Clients', 'Slow requests', 'Events'])
    await open('subject?name=orders-value')
    await shows('[role=alert]', 'User:ann may not read this subject')
    await open('share-group?id=mailers')
    await shows('[role=alert]', 'User:ann may not describe this group')
    await open('topics/orders/records')
    await showsRow('"ada"', 'not decoded')
    assert.doesNotMatch(await main.textContent(), /customer/)
    await look('records-schema-forbidden')

    // The session has this schema cached by now.
    await run('acl remove --user ann --operation read --subject orders-key'.split(' '))
    await page.reload()
    await showsRow('stray')
    assert.doesNotMatch(await main.textContent(), /"ada"/)
  })
}
