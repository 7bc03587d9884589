// Dead letters, and transactions that hold records back: what the pages and their commands say of them.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { copyFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { click, cluster, logIn, look, lookNarrow, main, open, page, replaceCluster, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { MARKUP } from './cluster.mjs'

const DELETE_TOPICS = 20
const ADD_PARTITIONS_TO_TXN = 24
const PASSWORD = 'a password'
const SMALL = ['offsets.topic', 'transaction.state.log', 'share.coordinator.state.topic'].map((topic) => `--set=${topic}.num.partitions=1`)
const PLAIN = [...SMALL, '--set=purlin.console.actions.enable=true', '--set=log.cleaner.backoff.ms=200']

/** The flags with which commands log in. */
let login = []
const purlin = (line, input) => cluster.run([...line.split(' '), ...login], input)
const jobs = (first, count) => Array.from({ length: count }, (_, index) => `job ${first + index}\n`).join('')
const rejectAll = () => purlin('consume jobs --share workers --from-beginning -e -q --drop-unmatched --filter error')
const letterRows = () => main.locator('.card', { has: page.getByRole('heading', { name: 'Dead letters' }) }).locator('tbody tr')

async function createQueue() {
  await purlin('topic create jobs dlq.jobs -p 1 -c errors.deadletterqueue.group.enable=true')
  await purlin('group alter workers -c errors.deadletterqueue.topic.name=dlq.jobs')
}

async function redrive() {
  await click('Redrive')
  await page.getByRole('dialog').getByRole('button', { name: 'Redrive', exact: true }).click()
}

/** Checks the count of waiting letters on the group's page, in the list, and in the command of each. */
async function lettersWait(count) {
  await open('share-group?id=workers')
  await shows('.stat', new RegExp(`^Dead letters${count}to redrive`))
  assert.match(await runShownCommand(), new RegExp(`^${count} dead letters wait for a redrive in dlq.jobs$`, 'm'))
  await open('share-groups')
  const column = main.getByRole('columnheader', { name: 'Dead letters' })
  const index = await column.evaluate((cell) => cell.cellIndex)
  await shows(`tbody td:nth-child(${index + 1})`, new RegExp(`^${count}$`))
  const listed = JSON.parse(await runShownCommand(`${await page.locator('.equivalent code').textContent()} -o json`))
  assert.deepEqual(listed.map((row) => [row.group, row.dead_letters_to_redrive]), [['workers', count]])
  assert.equal(await main.locator('tbody tr').count(), 1)
}

/** Starts a producer whose transaction stays open, and waits until its record is stored. */
async function openTransaction(id, topic) {
  const producer = cluster.piped(['produce', topic, '-p', '0', '--transactional-id', id, '--transaction-timeout', '900', ...login])
  producer.stdin.write('pending\n')
  await purlin(`consume ${topic} --from-beginning -n 1 -q --read-uncommitted`)
  return producer
}

const int = (bytes, value) => Buffer.from(BigInt(value).toString(16).padStart(2 * bytes, '0'), 'hex')
const text = (value) => [int(2, Buffer.byteLength(value)), Buffer.from(value)]
const list = (items) => [int(4, items.length), items]

/** Sends version 1 of a Kafka request, whose response ends with an error code. */
async function sendRequest(apiKey, ...fields) {
  const request = Buffer.concat([int(2, apiKey), int(2, 1), int(4, 1), text('test'), fields].flat(Infinity))
  const [host, port] = cluster.nodes[0].kafka.split(':')
  const socket = connect(Number(port), host)
  socket.write(Buffer.concat([int(4, request.length), request]))
  const [response] = await once(socket, 'data', { signal: AbortSignal.timeout(60000) })
  socket.destroy()
  assert.equal(response.readInt16BE(response.length - 2), 0, 'the last error code')
}

/** Adds partitions to an open transaction, as a client does that writes to several topics. */
async function addPartitions(id, topics, partitions) {
  const { producer_id: producer, producer_epoch: epoch } = JSON.parse(await cluster.run(['txn', 'describe', id, '-o', 'json']))
  const rows = topics.map((topic) => [text(topic), list(partitions.map((partition) => int(4, partition)))])
  await sendRequest(ADD_PARTITIONS_TO_TXN, text(id), int(8, producer), int(2, epoch), list(rows))
}

async function deadLetters() {
  await step('40 dead letters wait, and none after their redrive', async () => {
    await createQueue()
    await purlin('produce jobs -q', jobs(0, 40))
    await rejectAll()
    await lettersWait(40)
    await open('share-group?id=workers')
    await redrive()
    await shows('.empty', 'No dead letters')
    await lettersWait(0)
  })

  await step('the lists have the groups of a redrive only on request', async () => {
    await open('share-groups')
    await main.getByLabel('Groups that track redrives').check()
    await showsRow('purlin-redrive-workers')
    assert.match(await runShownCommand(), /^purlin-redrive-workers /m)
    await open('groups')
    await shows('.empty', 'No consumer groups')
  })

  await step('107 dead letters still wait after a restart', async () => {
    await purlin('produce jobs -q', jobs(40, 67))
    await rejectAll()
    await purlin('consume dlq.jobs --from-beginning -n 147 -q')
    await page.goto('about:blank')
    await cluster.kill(1)
    await cluster.startNode(1, PLAIN)
    // No leader has loaded the group yet, but its first page already has the stored partition.
    await open('share-group?id=workers')
    await shows('.stat', /^Backlog/)
    assert.match(await main.locator('.stat').first().textContent(), /records in 1 partition$/)
    await lettersWait(107)
    await lookNarrow('queue-list', 'td:last-child')
  })

  await step('a letter links to its job, but not once the job is deleted', async () => {
    await purlin('topic delete-records jobs --before 45')
    await open('share-group?id=workers')
    await showsRow('jobs-0 at 44', 'deleted')
    assert.equal(await main.getByRole('link', { name: 'jobs-0 at 44' }).count(), 0)
    await look('deleted-jobs')
    await click('jobs-0 at 45', 'link')
    await main.locator('tbody tr:first-child').getByText('job 5', { exact: true }).waitFor()
  })

  await step('a redrive from the second page shows the five letters that are left', async () => {
    await open('share-group?id=workers&letters=25')
    await showsRow('jobs-0 at 65')
    await redrive()
    await page.getByRole('dialog').getByText('Skipped 5 letters').waitFor()
    await page.keyboard.press('Escape')
    await showsRow('jobs-0 at 40')
    assert.equal(await letterRows().count(), 5)
    await shows('.stat', /^Dead letters5to redrive/)
  })

  await step('a letter does not link to the job at its offset in a new topic of the same name', async () => {
    await purlin('topic delete jobs')
    await purlin('topic create jobs -p 1')
    await purlin('produce jobs -q', jobs(1000, 50))
    await open('share-groups')
    await open('share-group?id=workers')
    await showsRow('jobs-0 at 40', 'deleted')
    assert.equal(await letterRows().getByRole('link', { name: /^jobs-0/ }).count(), 0)
  })

  await step('a letter links to an aborted job, but not to one that compaction has removed', async () => {
    await purlin('topic create edits -p 1')
    await purlin('group alter editors -c errors.deadletterqueue.topic.name=dlq.jobs')
    await purlin('produce edits -q -K: --batch-bytes 1', 'a:first\nb:replaced\nb:latest\n')
    const producer = cluster.piped(['produce', 'edits', '-K:', '--transactional-id', 'undone'])
    producer.stdin.write('c:aborted\n')
    await purlin('consume edits --from-beginning -n 4 -q --read-uncommitted')
    await purlin('consume edits --share editors --from-beginning -e -q --drop-unmatched --filter error')
    await purlin('txn abort undone')
    producer.kill('SIGKILL')
    await purlin('produce edits -q -K:', 'd:last\n')
    await open('share-group?id=editors')
    await click('edits-0 at 3', 'link')
    await main.locator('tbody tr:first-child').getByText('aborted', { exact: true }).first().waitFor()

    await purlin('topic alter edits -c cleanup.policy=compact -c max.compaction.lag.ms=100')
    await open('share-group?id=editors')
    await showsRow('edits-0 at 1', 'deleted')
    assert.equal(await main.getByRole('link', { name: 'edits-0 at 1' }).count(), 0)
    await click('edits-0 at 2', 'link')
    await main.locator('tbody tr:first-child').getByText('latest', { exact: true }).waitFor()
  })
}

async function transactions() {
  const topics = ['orders', 'payments', 'refunds', 'stock', 'taxes', 'vouchers']
  await step("a topic's page names the transaction that holds its records back", async () => {
    await purlin(`topic create ${topics.join(' ')} -p 2`)
    await purlin('produce payments -q --transactional-id finished', 'committed\n')
    await openTransaction(MARKUP.transaction, 'orders')
    await purlin('produce orders -q -p 0', jobs(0, 9))
    await open('topics/payments')
    await shows('.stat', /^Records[1-9]/)
    assert.equal(await main.locator('.notice', { hasText: 'holds back' }).count(), 0, 'a committed transaction holds nothing back')
    await open('topics/orders')
    await shows('.notice', new RegExp(`The transaction '${MARKUP.transaction}', open for \\d+ s, holds back orders-0 from offset 0`))
    await look('topic-held-back')
    assert.match(await runShownCommand(), new RegExp(`^0 +0 +10 +${MARKUP.transaction} `, 'm'))
    await click('See the transaction', 'link')
    await shows('h1', MARKUP.transaction)
  })

  await step('a transaction has a page with all its topics and partitions', async () => {
    await addPartitions(MARKUP.transaction, topics.slice(1), [0, 1])
    await open('transactions')
    await click('All 6 topics', 'link')
    await shows('.stat', /^Partitions11in 6 topics/)
    await shows('.stat', /^Held back10offsets/)
    await shows('.stat', 'the timeout is 15 min')
    const rows = await main.locator('tbody tr').evaluateAll((all) => all.map((row) => [...row.cells].map((cell) => cell.textContent).join(' ')))
    assert.deepEqual(rows, ['orders 0 0 10', ...topics.slice(1).flatMap((topic) => [`${topic} 0 – 0`, `${topic} 1 – 0`])])
    const printed = await runShownCommand()
    assert.match(printed, /^orders +0 +0 +10$/m)
    assert.match(printed, /^vouchers +1 +- +0$/m)
    await look('transaction')
    await lookNarrow('transaction', '.stat', 'td:last-child')

    await runShownCommand(main.locator('.notice code').textContent())
    await shows('.empty', 'No transaction is open')
    await open('transaction?id=nobody')
    await shows('.notice', 'There is no such transactional id')
  })

  await step('a hanging transaction is named, found, and aborted by the command that is shown', async () => {
    const producer = await openTransaction('lost', 'stock')
    producer.kill('SIGKILL')
    await purlin('produce stock -q -p 0', 'blocked\n')
    await open('transactions')
    await click('Search all partitions')
    await shows('.empty', 'No transaction is hanging')

    // The coordinator loses the transaction together with its topic.
    await sendRequest(DELETE_TOPICS, list([text('__transaction_state')]), int(4, 30000))
    await open('topics/stock')
    await shows('.notice', /A hanging transaction of producer \d+ holds back stock-0 from offset 1/)
    const abort = await main.locator('.notice code').textContent()
    await look('topic-hanging')
    await open('transactions')
    await click('Search all partitions')
    await showsRow('stock', abort)
    await look('hanging')
    await runShownCommand(abort)
    assert.equal(await purlin('consume stock --from-beginning -n 1 -q'), 'blocked\n')
    await click('Search all partitions')
    await shows('.empty', 'No transaction is hanging')
  })
}

async function fewRights() {
  let log = ''
  const denials = () => log.split('\n').filter((line) => /denied/i.test(line))
  const asAnn = (line) => cluster.run([...line.split(' '), ...login, '-X', 'sasl.username=ann', '-X', `sasl.password=${PASSWORD}`])
  await step('a user with few rights is told what is missing, and no request is denied', async () => {
    await replaceCluster()
    await cluster.startNode(1, ['--secure', ...SMALL])
    cluster.nodes[0].child.stderr.on('data', (text) => (log += text))
    copyFileSync(join(cluster.folder, 'node-1/admin.properties'), join(cluster.folder, 'client.properties'))
    login = ['--command-config', 'client.properties']
    await Promise.all([
      purlin('user create ann --password-file -', PASSWORD),
      purlin('acl add --user ann --operation describe --topic payments --topic jobs --group workers --transactional-id mine'),
      purlin('acl add --user ann --operation read --topic orders'),
      purlin('topic create orders payments -p 1').then(() => Promise.all([openTransaction('secret', 'orders'), openTransaction('mine', 'payments')])),
      createQueue().then(() => purlin('produce jobs -q', jobs(0, 3))).then(rejectAll),
    ])
    await logIn('ann', PASSWORD)

    await open('topics/payments')
    await shows('.notice', 'An open transaction holds back payments-0 from offset 0; naming it needs Read on the topic')
    await open('transaction?id=mine')
    await shows('.stat', /^Held back–needs Read/)
    await showsRow('payments')
    await open('topics/orders')
    await shows('.notice', 'naming it needs Describe on its transactional id')
    assert.doesNotMatch(await main.innerText(), /secret|hanging/)

    await open('share-group?id=workers')
    await shows('.stat', /^Dead lettersunknown/)
    await shows('.empty', 'This needs DescribeConfigs on this group')
    await purlin('acl add --user ann --operation describe-configs --group workers')
    await shows('.empty', 'This needs Read on the topic dlq.jobs')
    await look('few-rights')
    await purlin('acl add --user ann --operation read --topic dlq.jobs')
    await purlin('acl add --user ann --operation describe --prefix --group purlin-redriv')
    await shows('.stat', /^Dead letters3to redrive/)
    await showsRow('jobs-0 at 2')
    assert.deepEqual(denials(), [])
  })

  await step('a user without Read is not warned of a transaction that ends soon', async () => {
    await purlin('topic create refunds -p 1')
    await purlin('acl add --user ann --operation describe --topic refunds')
    const producer = await openTransaction('brief', 'refunds')
    const asked = page.waitForRequest('**/api/v1/topics/refunds')
    const response = page.evaluate(async () => (await fetch('/api/v1/topics/refunds')).json())
    await asked
    // The transaction is still open at the node's first look.
    await pause(500)
    producer.stdin.end()
    assert.deepEqual((await response).holds, [])
  })

  await step('the commands look for holds and count dead letters without a denial', async () => {
    // A refresh of the open page would be denied if a right were removed just after its check.
    await page.goto('about:blank')
    await purlin('acl add --user ann --operation describe-configs --topic payments --topic orders')
    await purlin('acl remove --user ann --operation read --topic dlq.jobs')
    await purlin('acl add --user ann --operation describe --topic dlq.jobs')
    const [payments, orders, mine, withoutRead] = await Promise.all(
      ['topic describe payments', 'topic describe orders', 'txn describe mine', 'group list'].map((line) => asAnn(`${line} -o json`)))
    assert.match(payments, /naming it needs Read on the topic/)
    assert.match(orders, /naming it needs Describe on its transactional id/)
    assert.equal(JSON.parse(mine).partitions[0].held_offsets, null)
    assert.match(withoutRead, /that needs Read on the topic dlq.jobs/)
    await purlin('acl remove --user ann --operation describe-configs --group workers')
    assert.match(await asAnn('group list -o json'), /that needs DescribeConfigs on this group/)

    // A real denial ends the log, and shows that denials reach it.
    await assert.rejects(asAnn('txn describe secret'))
    while (!denials().some((line) => line.includes('secret'))) await once(cluster.nodes[0].child.stderr, 'data', { signal: AbortSignal.timeout(60000) })
    // `topic describe` also asks for sizes and moves, which need Describe on the cluster.
    const others = denials().filter((line) => !/request="(DescribeLogDirs|ListPartitionReassignments)"/.test(line))
    assert.equal(others.length, 1, others.join('\n'))
  })

  await step('a transaction whose id the user may not describe is not called hanging', async () => {
    await purlin('acl add --user ann --operation read --topic *')
    await open('transactions')
    await click('Search all partitions')
    await shows('.empty', /The search failed.*needs Describe on its transactional id/)
  })
}

export async function run() {
  await step('one node', () => cluster.startNode(1, PLAIN))
  await deadLetters()
  await transactions()
  await fewRights()
}
