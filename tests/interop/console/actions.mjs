// Runs every action: where they are off, in `purlin dev`, and with logins that have and lack the rights.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { copyFileSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { join } from 'node:path'
import { click, cluster, command, firstRowIs, logIn, look, lookNarrow, main, open, page, replaceCluster, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { MARKUP } from './cluster.mjs'

const dialog = () => page.getByRole('dialog')
const field = (label) => dialog().getByLabel(label, { exact: true })
const press = (name) => dialog().getByRole('button', { name, exact: true }).click()
const says = (text) => dialog().getByText(text).first().waitFor()
const dialogCommand = () => dialog().locator('.command code').textContent()
const inRow = (text, name) => main.locator('tbody tr', { hasText: text }).getByRole('button', { name, exact: true }).first().click()
const isGone = (text) => main.locator('tbody tr', { hasText: text }).first().waitFor({ state: 'detached' })
const lines = (text) => text.split('\n').filter(Boolean).map((line) => JSON.parse(line))

async function fill(fields) {
  for (const [label, value] of Object.entries(fields)) await field(label).fill(value)
}

/** Presses the last button of an action, and waits for its report. */
async function finish(name, report) {
  await press(name)
  await dialog().waitFor({ state: 'detached' })
  await page.getByRole('status').getByText(report).first().waitFor()
}

/** The open dialog explains why it cannot run, and still shows its command. */
async function isRefused(reason) {
  await says(reason)
  assert.ok(await dialog().locator('[type=submit]').isDisabled())
  assert.match(await dialogCommand(), /purlin /)
  await press('Cancel')
}

/** Sends an action from the page, whatever its buttons allow. Returns the code of the error. */
const errorOf = (name, fields) => page.evaluate(async ([name, body]) => {
  const response = await fetch(`api/v1/actions/${name}`, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
  return (await response.json()).error?.code
}, [name, JSON.stringify(fields)])

export async function actionsAreOff() {
  await step('actions are off without security', async () => {
    await open('topics/audit')
    await click('Delete topic')
    await look('action-off')
    await isRefused('Actions are turned off')
    assert.equal(await errorOf('delete-topic', { topic: 'audit' }), 'actions_disabled')
  })
}

async function topicActions(run) {
  await open('topics')
  await click('Create topic')
  await fill({ Name: MARKUP.key })
  await press('Create')
  await dialog().getByRole('alert').getByText(/name/).waitFor()
  await fill({ Name: 'made', Partitions: '2', Configs: `${MARKUP.header}` })
  await press('Create')
  await dialog().getByRole('alert').getByText('<i id').waitFor()
  await look('create-topic-refused')
  await fill({ Configs: 'retention.ms = 2d' })
  assert.match(await dialogCommand(), /^purlin topic create made -p 2 --config 'retention.ms=2d'/)
  await finish('Create', 'Created topic')
  await shows('.stat', 'Partitions2')

  await click('Add partitions')
  await fill({ 'Partitions in total': '3' })
  await press('Add partitions')
  await says('Partitions cannot be removed')
  await finish('Add partitions', 'now has 3 partitions')
  await shows('.stat', 'Partitions3')

  await click('Configs', 'link')
  await showsRow('retention.ms', '172800000')
  await inRow(/^retention\.ms/, 'Edit')
  await fill({ 'retention.ms': MARKUP.value })
  await press('Save')
  await dialog().getByRole('alert').getByText('<script').waitFor()
  await fill({ 'retention.ms': '1h' })
  await press('Save')
  await says('cannot be restored')
  await look('configure-topic')
  assert.match(await run(['topic', 'describe', 'made']), /172800000/, 'nothing changes before the answer')
  await finish('Save', 'Changed retention.ms')
  await showsRow(/^retention\.ms/, '3600000', 'topic')
  await look('topic-configs')
  await inRow(/^retention\.ms/, 'Edit')
  await field('Restore the default').check()
  assert.match(await dialogCommand(), /--delete-config retention.ms/)
  await finish('Save', 'Changed retention.ms')
  await showsRow(/^retention\.ms/, '604800000', 'default')
}

async function produce(run) {
  await open('topics/made/records')
  await click('Produce')
  await fill({ Key: MARKUP.key, Value: `${MARKUP.value}\n'$(id)' é`, Partition: '1', Headers: `<b>=${MARKUP.header}` })
  await look('produce')
  await lookNarrow('produce', 'dialog [type=submit]')
  const shown = await dialogCommand()
  await finish('Produce', 'partition 1 at offset 0')
  await showsRow(MARKUP.key, MARKUP.value)
  await look('produced')
  await runShownCommand(shown)
  await click('Produce')
  await fill({ Value: '/wAB', Partition: '1' })
  await field('Format').selectOption('Base64')
  await finish('Produce', 'at offset 2')
  await click('Produce')
  await fill({ Key: 'gone', Partition: '1' })
  await field('Format').selectOption('Null (tombstone)')
  await press('Produce')
  await says('deletes the earlier records')
  await finish('Produce', 'at offset 3')
  const typed = [MARKUP.key, `${MARKUP.value}\n'$(id)' é`, [{ key: '<b>', value: MARKUP.header }]]
  const stored = lines(await run(['consume', 'made', '-e', '-o', 'jsonl'])).map(({ key, value, headers }) => [key, value, headers])
  assert.deepEqual(stored, [typed, typed, [null, '/wAB', []], ['gone', null, []]])
}

async function resetOffsets(run) {
  await run(['group', 'seek', MARKUP.group, '--to', 'latest', '-t', 'made'])
  const lag = async () => lines(await run(['group', 'list', '-o', 'jsonl'])).find((row) => row.group === MARKUP.group).lag
  await open('topics/made/consumers')
  await click(MARKUP.group, 'link')
  await showsRow('made')
  await click('Reset offsets')
  await fill({ Topic: MARKUP.header })
  await press('Preview')
  await dialog().getByRole('alert').getByText(/name/).waitFor()
  await fill({ Topic: '' })
  await press('Preview')
  await says(/Reset 3 partitions\? The group will read 4 records again/)
  await look('reset-offsets')
  await lookNarrow('reset-offsets', 'dialog td:last-child')
  assert.equal(await lag(), 0, 'a preview changes nothing')
  await finish('Reset offsets', 'Reset the offsets of 3 partitions')
  assert.equal(await lag(), 4)

  await click('Reset offsets')
  await fill({ Topic: 'made', Partitions: '1' })
  await field('Move to').selectOption('Skip records')
  await fill({ 'Records in each partition': '1' })
  await look('reset-offsets-form')
  await press('Preview')
  await says(/Reset 1 partition\? The group will skip 1 record/)
  const shown = await dialogCommand()
  await finish('Reset offsets', 'of 1 partition')
  await shows('.stat', /^Lag3/)
  await runShownCommand(shown)
  assert.equal(await lag(), 2)
}

async function deleteTopic(run) {
  await open('topics/made')
  await click('Delete topic')
  await says(/its \d+ records?/)
  await fill({ 'Type the name of the topic': MARKUP.key })
  await press('Delete')
  await look('delete-topic')
  assert.match(await run(['topic', 'list']), /made/, 'another name deletes nothing')
  await fill({ 'Type the name of the topic': 'made' })
  await finish('Delete', 'Deleted topic')
  await shows('h1', /^Topics$/)
  assert.doesNotMatch(await run(['topic', 'list']), /made/)
}

export async function actionsWithoutSecurity() {
  const { admin } = cluster.nodes[0]
  await step('purlin dev takes actions, but none from another site', async () => {
    await open('topics')
    await click('Create topic')
    await fill({ Name: 'made' })
    await finish('Create', 'Created topic')

    const url = `http://${admin}/api/v1/actions/delete-topic`
    const site = createServer((_, response) => response.setHeader('content-type', 'text/html').end(
      `<form method=post enctype=text/plain action="${url}"><input name='{"topic":"made","' value='":null}'><button>Go</button></form>`))
    await once(site.listen(0, '127.0.0.1'), 'listening')
    const other = await page.context().newPage()
    await other.goto(`http://127.0.0.1:${site.address().port}/`)
    await other.evaluate((url) => Promise.allSettled(['no-cors', 'cors'].map((mode) =>
      fetch(url, { method: 'POST', mode, headers: { 'content-type': 'application/json' }, body: '{"topic":"made"}' }))), url)
    await other.getByRole('button').click()
    await other.getByText('cross_site').waitFor()
    await other.close()
    site.close()
    // After DNS rebinding, the browser takes the node for the other site.
    const headers = { host: 'other.example', origin: 'http://other.example', 'content-type': 'application/json' }
    const [response] = await once(request(url, { method: 'POST', headers }).end('{"topic":"made"}'), 'response')
    assert.equal(response.resume().statusCode, 403)

    await cluster.produce('made', [{ value: 'still here' }])
    await deleteTopic((words) => cluster.run(words))
  })
}

async function usersAndAcls(run) {
  const { user } = MARKUP
  await open('users')
  await click('Create user')
  await fill({ Name: user })
  await press('Create')
  await says('not shown again')
  const generated = await dialog().locator('.secret code').textContent()
  await look('create-user')
  await press('Close')
  const statusWith = async (password) => {
    const headers = { authorization: `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}` }
    return (await page.request.get(`https://${cluster.nodes[0].admin}/api/v1/info`, { headers })).status()
  }
  assert.equal(await statusWith(generated), 200)
  await inRow(user, 'Set password')
  await fill({ Password: MARKUP.value })
  assert.doesNotMatch(await dialogCommand(), /script/)
  await finish('Replace password', 'Replaced the password')
  assert.equal(await statusWith(MARKUP.value), 200)

  await main.locator('tbody tr', { hasText: user }).getByRole('link').click()
  await click('Add ACLs')
  await field('Resource').selectOption('Consumer group')
  await fill({ Name: MARKUP.group, Host: MARKUP.header })
  for (const label of ['The name is a prefix', 'Read', 'Delete']) await field(label).check()
  await press('Add')
  await dialog().getByRole('alert').getByText(MARKUP.header).waitFor()
  await fill({ Host: '10.0.0.0/8' })
  await look('add-acls')
  await finish('Add', 'Added 2 ACLs')
  await showsRow(user, 'Delete', MARKUP.group, '10.0.0.0/8')
  await click('Add ACLs')
  await field('Permission').selectOption('Deny')
  await field('Resource').selectOption('Cluster')
  await field('Alter').check()
  await press('Add')
  await says('overrides every Allow')
  await finish('Add', 'Added 1 ACL')
  await showsRow('Deny', 'The cluster')
  assert.equal(lines(await runShownCommand(`${await command()} -o jsonl`)).length, 3)
  await lookNarrow('acls', 'td.buttons')
  await inRow('Delete', 'Remove')
  await look('remove-acl')
  await finish('Remove', 'Removed the ACL')
  await isGone('Delete')
  await inRow('Deny', 'Remove')
  await runShownCommand(dialogCommand())
  await press('Cancel')
  await isGone('Deny')
  assert.deepEqual(lines(await run(['acl', 'list', `--user=${user}`, '-o', 'jsonl'])).map((acl) => [acl.operation, acl.name]), [['Read', MARKUP.group]])
  await click('Show all', 'link')
  await showsRow('User:ann')
  await look('acls')

  await run(['quota', 'set', `--user=${user}`, '--default-client-id', 'producer_byte_rate=10M'])
  await open('quotas')
  await showsRow(user, 'Each client id', '10 MB/s')
  await look('quotas')
  await lookNarrow('quotas', 'td:last-child')

  await run(['user', 'group', 'add', MARKUP.group, 'ann'])
  await open('users')
  await main.locator('tbody tr', { hasText: 'ann' }).getByRole('link', { name: MARKUP.group }).click()
  await click('Add ACLs')
  await fill({ Name: 'shared' })
  await field('Read').check()
  await finish('Add', 'Added 1 ACL')
  await showsRow(`Group:${MARKUP.group}`, 'shared')
  await main.getByText('ACLs for groups match nobody').waitFor()
  assert.equal(lines(await runShownCommand(`${await command()} -o jsonl`)).length, 1)
  await inRow('shared', 'Remove')
  await runShownCommand(dialogCommand())
  await press('Cancel')
  await isGone('shared')
  await run(['user', 'group', 'remove', MARKUP.group, 'ann'])

  await open('users')
  await showsRow('admin', 'super user')
  await look('users')
  await lookNarrow('users', 'td.buttons')
  await inRow('you', 'Delete')
  await press('Delete')
  await says('You are logged in as this user')
  await press('Cancel')
  await inRow(user, 'Delete')
  await says('1 ACL will remain')
  await finish('Delete', 'Deleted user')
  await isGone(user)
  assert.doesNotMatch(await run(['user', 'list']), /injected/)
}

export async function actionsWithLogins() {
  const run = (words, input) => cluster.run([...words, '--command-config', 'client.properties'], input)
  await step('a secure node', async () => {
    await replaceCluster()
    await cluster.startNode(1, ['--secure', '--set', 'offsets.topic.num.partitions=1'])
    copyFileSync(join(cluster.folder, 'node-1/admin.properties'), join(cluster.folder, 'client.properties'))
    await Promise.all(['ann', 'olga', 'viewer', 'nobody'].map((user) => run(['user', 'create', user, '--password-file', '-'], 'a password')))
    await Promise.all([
      'topic create allowed secret',
      'acl add --user ann --operation read --topic allowed',
      'acl add --user olga --operation all --cluster --topic * --group *',
      'acl add --user viewer --operation describe,describe-configs --cluster --topic * --group *',
    ].map((line) => run(line.split(' '))))
    await run(['produce', 'allowed'], 'for ann\n')
    await run(['group', 'seek', 'readers', '--to', 'earliest', '-t', 'allowed'])
    await logIn('olga', 'a password')
  })
  await step('create and configure a topic', () => topicActions(run))
  await step('produce', () => produce(run))
  await step('reset offsets', () => resetOffsets(run))
  await step('delete a topic', () => deleteTopic(run))
  await step('users, ACLs and quotas', () => usersAndAcls(run))

  await step('a login that may only look', async () => {
    await logIn('viewer', 'a password')
    for (const [path, button, right] of [
      ['topics', 'Create topic', 'Create on'], ['topics/allowed', 'Produce', 'Write on'], ['topics/allowed', 'Delete topic', 'Delete on'],
      ['topics/allowed', 'Add partitions', 'Alter on'], ['topics/allowed/configs', 'Edit', 'AlterConfigs on'], ['group?id=readers', 'Reset offsets', 'Read on'],
      ['users', 'Create user', 'Alter on'], ['users', 'Set password', 'Alter on'], ['users', 'Delete', 'Alter on'],
      ['acls', 'Add ACLs', 'Alter on'], ['acls', 'Remove', 'Alter on'],
    ]) {
      await open(path)
      await click(button)
      if (button === 'Produce') await look('action-forbidden')
      await isRefused(`This needs ${right}`)
    }
    const topic = 'allowed'
    const acls = [{ permission: 'Allow', principal: 'User:ann', operation: 'Read', resource_type: 'Topic', name: topic }]
    for (const [name, fields] of [
      ['produce', { topic, value: 'x' }], ['create-topic', { topic: 'new' }], ['alter-topic', { topic, partitions: 2 }],
      ['alter-topic', { topic, configs: { 'retention.ms': '1' } }], ['delete-topic', { topic }],
      ['reset-offsets', { group: 'readers', offsets: [{ topic, partition: 0, offset: 1 }] }],
      ['create-user', { user: 'eve' }], ['set-password', { user: 'ann' }], ['delete-user', { user: 'ann' }], ['add-acls', { acls }], ['remove-acls', { acls }],
    ]) assert.equal(await errorOf(name, fields), 'forbidden', name)
    await open('topics/allowed/search?text=ann')
    await shows('[role=alert]', 'User:viewer may not read this topic')
    await look('search-forbidden')
  })

  await step('an ordinary user lands on their topics', async () => {
    await logIn('ann', 'a password')
    await open('')
    await showsRow('allowed')
    assert.equal(await main.locator('tbody tr').count(), 1)
    assert.deepEqual(await page.locator('#nav a').allTextContents(), ['Topics', 'Top', 'Clients', 'Slow requests', 'Events'])
    await page.locator('#about dd', { hasText: 'ann' }).waitFor()
    await look('login-landing')
    await click('Browse', 'link')
    await firstRowIs('for ann')
    assert.match(await command(), /--command-config/)
    await open('topics/allowed/search?text=ANN')
    await firstRowIs('for ann')
    await open('overview')
    await shows('[role=alert]', 'User:ann may not describe the cluster')

    await logIn('nobody', 'a password')
    await open('')
    await shows('.empty', 'No topics that you may see')
    await look('login-without-rights')
  })
}
