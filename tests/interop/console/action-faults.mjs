// Situations in which the console could change something that nobody confirmed, do less than it says, or show a wrong value.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { copyFileSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { click, cluster, command, logIn, look, lookNarrow, main, open, page, replaceCluster, runShownCommand, shows, showsRow, step } from './browser.mjs'

const PASSWORD = 'a password'
/** Longer than the dialog waits before it takes a confirmation. */
const PAST_THE_WAIT_MS = 900

const dialog = () => page.getByRole('dialog')
const field = (label) => dialog().getByLabel(label, { exact: true })
const button = (name) => dialog().getByRole('button', { name, exact: true })
const says = (text) => dialog().getByText(text).first().waitFor()
const refuses = (text) => dialog().getByRole('alert').getByText(text).waitFor()
const dialogCommand = () => dialog().locator('.command code').textContent()
const row = (text) => main.locator('tbody tr', { hasText: text }).first()
const inRow = (text, name) => row(text).getByRole('button', { name, exact: true }).click()
const lines = (text) => text.split('\n').filter(Boolean).map((line) => JSON.parse(line))
const words = (line) => line.split(' ')
const purlin = (line) => cluster.run(words(line))
const rows = async (line) => lines(await purlin(`${line} -o jsonl`))
const asAdmin = (line, input) => cluster.run([...words(line), '--command-config', 'client.properties'], input)

/** Opens a page afresh, even if it is the one that is open. */
async function visit(path) {
  await open('nowhere')
  await shows('h1', 'Page not found')
  await open(path)
}

async function finish(name, report) {
  await button(name).click()
  await page.getByRole('status').getByText(report).first().waitFor()
}

async function centre(locator) {
  const { x, y, width, height } = await locator.boundingBox()
  return [x + width / 2, y + height / 2]
}

/** The names of the actions that the page sends from now on. */
function sentActions() {
  const sent = []
  page.on('request', (request) => sent.push(...request.url().match(/(?<=\/v1\/actions\/)(?!preview).*/) ?? []))
  return sent
}

/** Opens the dialog that lowers the retention of `kept`, which would delete all its records. */
async function lowerRetention() {
  await purlin('topic alter kept -c retention.ms=7d')
  await visit('topics/kept/configs?search=retention.ms')
  await inRow(/^retention\.ms/, 'Edit')
  await field('retention.ms').fill('1')
}

/** The warning is still on screen once its buttons are ready, and nothing was sent. */
async function stillAsks(sent, warning) {
  await button('Back').and(page.locator(':enabled')).waitFor()
  assert.deepEqual(sent, [])
  assert.ok(await dialog().getByText(warning).first().isVisible())
}

async function confirmations() {
  const warning = 'Change retention.ms'
  await purlin('topic create kept')
  await cluster.produce('kept', Array.from({ length: 30 }, (_, index) => ({ value: `${index}`, timestamp: Date.now() - 60000 })))
  const submit = () => dialog().locator('[type=submit]')

  await step('a double click confirms no warning', async () => {
    const sent = sentActions()
    const addPartitions = async () => {
      await visit('topics/kept')
      await click('Add partitions')
    }
    // With a slow double click, the second click comes after the buttons' wait.
    for (const [begin, text, pause] of [[lowerRetention, warning, 0], [addPartitions, 'Grow from 1 to 2', PAST_THE_WAIT_MS]]) {
      await begin()
      await submit().click()
      await says(text)
      await page.waitForTimeout(pause)
      await page.mouse.move(...await centre(submit()))
      await page.mouse.down({ clickCount: 2 })
      await page.mouse.up({ clickCount: 2 })
      await stillAsks(sent, text)
    }
  })

  await step('Enter that is held down confirms no warning', async () => {
    const sent = sentActions()
    await lowerRetention()
    await page.keyboard.down('Enter')
    await says(warning)
    await page.keyboard.down('Enter')
    await stillAsks(sent, warning)
    await page.keyboard.down('Enter')
    await submit().focus()
    await page.keyboard.down('Enter')
    await page.keyboard.up('Enter')
    await stillAsks(sent, warning)
  })

  await step('a click that began before the warning does not confirm it', async () => {
    const sent = sentActions()
    await lowerRetention()
    await page.mouse.move(...await centre(submit()))
    await page.mouse.down()
    await dialog().locator('form').evaluate((form) => form.requestSubmit())
    await says(warning)
    await stillAsks(sent, warning)
    await page.mouse.move(...await centre(submit()))
    await page.mouse.up()
    await stillAsks(sent, warning)
  })

  await step('a double tap confirms no warning, and a later tap does', async () => {
    await logIn(undefined, undefined, { hasTouch: true })
    const sent = sentActions()
    await visit('topics/kept')
    await click('Add partitions')
    // The page itself taps, because a busy machine could delay the test's second tap until it is a deliberate one.
    await dialog().evaluate((element) => new globalThis.MutationObserver((_, observer) => {
      if (!element.textContent.includes('Grow from')) return
      observer.disconnect()
      setTimeout(() => {
        const target = element.querySelector('[type=submit]')
        target.dispatchEvent(new globalThis.PointerEvent('pointerdown', { bubbles: true, pointerType: 'touch' }))
        target.dispatchEvent(new globalThis.PointerEvent('click', { bubbles: true, cancelable: true, pointerType: 'touch', detail: 1 }))
      }, 100)
    }).observe(element, { subtree: true, childList: true }))
    await submit().tap()
    await says('Grow from 1 to 2')
    await page.waitForTimeout(200)
    await stillAsks(sent, 'Grow from 1 to 2')
    await submit().tap()
    await shows('.stat', 'Partitions2')
    assert.equal((await rows('consume kept -e')).length, 30)
    await logIn()
  })
}

const kafkaString = (value) => [0, value.length, ...Buffer.from(value)]
const ONE = [0, 0, 0, 1]

/** Sends a request that has one entry as Kafka's tools do, and expects it to succeed. */
async function sendToKafka(key, version, entry) {
  const request = [0, key, 0, version, ...ONE, ...kafkaString('test'), ...ONE, ...entry]
  const [host, port] = cluster.nodes[0].kafka.split(':')
  const socket = connect(Number(port), host)
  socket.write(Buffer.from([0, 0, 0, request.length, ...request]))
  const [response] = await once(socket, 'data')
  socket.destroy()
  assert.equal(response.readInt16BE(16), 0, `the error code of API ${key}`)
}

/** Stores a Deny of Read on a topic with CreateAcls, which checks neither name. */
const storeDeny = (principal, topic) => sendToKafka(30, 1, [2, ...kafkaString(topic), 3, ...kafkaString(principal), ...kafkaString('*'), 3, 2])

/** Stores a user's quota with AlterClientQuotas, which does not check the name. */
function storeQuota(user) {
  const rate = Buffer.alloc(8)
  rate.writeDoubleBE(1000)
  return sendToKafka(49, 0, [...ONE, ...kafkaString('user'), ...kafkaString(user), ...ONE, ...kafkaString('producer_byte_rate'), ...rate, 0, 0])
}

/** Sends a request to the console's API with the browser's login, as a POST if it has a body. */
const api = (path, body) => page.evaluate(async ([path, body]) => {
  const post = body ? { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) } : {}
  const response = await fetch(path, post)
  return { status: response.status, text: await response.text() }
}, [path, body])

async function fillAcl(user, topic, permission) {
  await field('User').fill(user)
  await field('Name').fill(topic)
  await field('Permission').selectOption(permission)
  await field('Read').check()
}

async function acls() {
  await cluster.run(words('user create alice --password-file -'), PASSWORD)

  await step('an ACL that would deny nothing is refused, as by the command', async () => {
    await visit('acls')
    await click('Add ACLs')
    for (const [user, topic, reason] of [
      ['alice', 'secret-*', '* stands alone'], ['alice', 'a, b', 'topic name'], ['a, b', 'secret', 'for one user'], ['user:alice', 'secret', 'capital U'],
    ]) {
      await fillAcl(user, topic, 'Deny')
      await button('Add').click()
      await refuses(reason)
      const shown = (await dialog().getByRole('alert').textContent()).trim().slice(1, -1)
      await assert.rejects(runShownCommand(dialogCommand()), (error) => error.status === 2 && error.stderr.includes(shown), shown)
    }
    assert.deepEqual(await rows('acl list'), [])
  })

  await step('such an ACL can be removed once it is stored, by the console and by the command', async () => {
    await storeDeny('User:alice', 'secret-*')
    await storeDeny('user:alice', 'a, b')
    await storeDeny('User:a, b', 'listed')
    await storeDeny('User:user:alice', 'other-*')
    await visit('acls')
    for (const topic of ['secret-*', 'Topic a, b', 'listed']) {
      await inRow(topic, 'Remove')
      await runShownCommand(dialogCommand())
      await page.keyboard.press('Escape')
    }
    await visit('acls?search=other')
    await inRow('other-*', 'Remove')
    await finish('Remove', 'Removed the ACL')
    assert.deepEqual(await rows('acl list'), [])
  })

  await step('an unknown user and a duplicate are named', async () => {
    await visit('acls')
    await click('Add ACLs')
    await fillAcl('alcie', 'orders', 'Allow')
    await button('Add').click()
    await says('There is no user "alcie"')
    assert.match(await runShownCommand(`${await dialogCommand()} 2>&1`), /there is no user "alcie"/)
    await button('Back').click()
    await fillAcl('alice', 'orders', 'Allow')
    await finish('Add', 'Added 1 ACL')
    await click('Add ACLs')
    await fillAcl('alice', 'orders', 'Allow')
    await button('Add').click()
    await refuses('This exists already: Allow User:alice Read on topic orders')
    await field('Write').check()
    await button('Add').click()
    await says('This exists already')
    await finish('Add', 'Added 1 ACL. 1 existed already')
  })

  await step("a user's ACLs include those of its groups and of User:*", async () => {
    await cluster.run(words('user create gus --password-file -'), PASSWORD)
    await purlin('user group add devs gus')
    await purlin('acl add --user-group devs --operation read --topic of-devs')
    await purlin('acl add --user * --operation read --topic of-all')
    await visit('acls?principal=User:gus')
    await showsRow('User:*', 'of-all')
    assert.equal(await main.locator('tbody tr').count(), 1, 'the ACLs of groups are not enforced yet')
    await purlin('cluster config set purlin.acl.groups.enable=true')
    await visit('users')
    await showsRow('gus', '2 inherited')
    await row('gus').getByRole('link', { name: '2' }).click()
    await showsRow('Group:devs', 'of-devs')
    const listed = lines(await runShownCommand(`${await command()} -o jsonl`))
    assert.deepEqual(listed.map((acl) => acl.name).sort(), ['of-all', 'of-devs'])
  })
}

async function configs() {
  const config = async (name, node = 1) => {
    await visit(`configs?node=${node}&search=${name}`)
    const cells = main.locator('tbody tr').filter({ has: page.getByText(name, { exact: true }) }).first().locator('td')
    return { value: await cells.nth(1).textContent(), source: await cells.nth(2).textContent() }
  }

  await step('a broker config shows the value in force, and why', async () => {
    const { value } = await config('log.retention.hours', 2)
    assert.match(value, /^1687 dnot 48 The nodes differ in log.retention.ms \(172800000 on node 2; 604800000 on nodes 1, 3\)/)
    const [own] = await rows('cluster config get log.retention.hours --node 2')
    assert.deepEqual([own.value, own.in_force], ['48', '168'])
    assert.equal((await config('log.roll.hours', 2)).value, '1687 d', 'a value on which the nodes agree has no note')
  })

  await step('the configs that are set include no default that another value overrides', async () => {
    await visit('configs?node=2&changed=true&search=log.retention')
    await showsRow('log.retention.hours')
    assert.equal(await main.locator('tbody tr').count(), 1)
    const listed = lines(await runShownCommand(`${await command()} -o jsonl`))
    assert.deepEqual(listed.map((one) => one.key).filter((key) => key.startsWith('log.retention')), ['log.retention.hours'])
  })

  await step('the sources and derived defaults are those of config show', async () => {
    const shown = new Map(lines(await runShownCommand(`PURLIN_LOG_SEGMENT_BYTES=5000000 purlin config show --all -o jsonl ${FIRST_NODE}`)).map((one) => [one.key, one]))
    const given = ['log.cleaner.backoff.ms', 'log.segment.bytes', 'num.partitions']
    assert.equal(new Set(given.map((name) => shown.get(name).source)).size, 3)
    for (const name of given) assert.equal((await config(name)).source, `static${shown.get(name).source}`)
    for (const [name, value] of [['default.replication.factor', '3'], ['log.roll.ms', '604800000'], ['purlin.memory.bytes', shown.get('purlin.memory.bytes').value]]) {
      const found = await config(name)
      assert.equal(found.source, shown.get(name).source.replace(/ \((.*)\)$/, '$1'))
      assert.ok(found.source !== 'default' && found.value.startsWith(value), JSON.stringify(found))
    }
  })

  await step("a config's source is visible on a phone", async () => {
    await config('log.segment.bytes')
    await lookNarrow('config-source', 'td:nth-child(3) .tag', 'td:nth-child(3) small')
    await visit('topics/kept/configs')
    await showsRow('retention.ms')
    await lookNarrow('topic-config-source', 'td:nth-child(3) .tag', 'td.buttons button')
  })

  await step('times, sizes, quotas and special numbers are shown as they are', async () => {
    assert.equal((await config('log.cleaner.backoff.ms')).value, '900001 min 30 s')
    assert.equal((await config('log.remote.copy.lag.bytes')).value, '-1follows local.retention.bytes')
    assert.equal((await config('log.retention.bytes')).value, '-1unlimited')
    assert.equal((await config('log.index.size.max.bytes')).value, '1048576010 MiB')
    await purlin('quota set --user alice controller_mutation_rate=0.0001 producer_byte_rate=1250000')
    await visit('quotas')
    await showsRow('controller_mutation_rate', '0.0001/s')
    await showsRow('producer_byte_rate', '1.25 MB/s')
  })

  await step('a quota is set and removed, with the checks of the command', async () => {
    await visit('quotas')
    await click('Set quota')
    await field('Client id').fill('flood')
    await field('Limit').fill('0')
    await button('Save').click()
    await refuses('must be greater than 0')
    await field('Limit').fill('2MiB')
    assert.match(await dialogCommand(), /^purlin quota set 'producer_byte_rate=2MiB' --client-id flood/)
    await finish('Save', 'Set the quota')
    assert.deepEqual((await rows('quota list --client-id flood')).map((quota) => quota.value), [2097152])
    await inRow('flood', 'Remove')
    await finish('Remove', 'Removed the quota')
    assert.deepEqual(await rows('quota list --client-id flood'), [])
  })

  await step('a quota for a mistyped user is refused, but can be removed once it is stored', async () => {
    const set = (user) => api('/api/v1/actions/set-quota', { entity: { user }, quota: 'producer_byte_rate', value: '1G' })
    assert.match((await set('User:bea')).text, /without User:/)
    for (const line of ['set --user User:bea producer_byte_rate=1G', 'remove --user User:bea']) await assert.rejects(purlin(`quota ${line}`), /without User:/)
    assert.equal((await set('ANONYMOUS')).status, 200)
    await purlin('quota remove --user ANONYMOUS')
    await storeQuota('User:bea')
    await visit('quotas')
    await inRow('User:bea', 'Remove')
    await runShownCommand(dialogCommand())
    await page.keyboard.press('Escape')
    assert.doesNotMatch(await purlin('quota list'), /bea/)
  })

  await step('Configs has every setting of topic describe --all', async () => {
    await visit('topics/kept/configs')
    await showsRow('retention.ms')
    const [described] = lines(await runShownCommand(`${await command()} -o jsonl`))
    const editable = await main.locator('tbody tr:has(button) td:first-child strong').allTextContents()
    assert.deepEqual(editable.sort(), described.configs.map((one) => one.key).sort())
    await inRow(/^purlin\.deletion\.protection/, 'Edit')
    await field('purlin.deletion.protection').fill('true')
    await finish('Save', 'Changed purlin.deletion.protection')
    await assert.rejects(purlin('topic delete kept'), /protect/)
  })

  await step("a topic's configs name the nodes' defaults only to a user who may describe those", async () => {
    await purlin('topic create plain')
    await visit('topics/plain/configs')
    await showsRow('retention.ms', '172800000 on node 2')
    await purlin('acl add --user ANONYMOUS --operation describe --cluster')
    // The node that answers may not have the ACL yet.
    for (let tries = 0; ; tries++) {
      const { status, text } = await api('/api/v1/topics/plain/configs')
      assert.equal(status, 200)
      if (!text.includes('172800000')) break
      assert.ok(tries < 30, 'the note is still there')
      await page.waitForTimeout(100)
    }
  })
}

async function plainJson() {
  await step('JSON for a topic with a schema gives the warning of the command', async () => {
    await asAdmin('schema register orders-value - --type avro', '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}')
    const warning = "values are sent as plain JSON, but 'orders' has a schema"
    const produceJson = async (topic) => {
      await visit(`topics/${topic}`)
      await click('Produce')
      await field('Format').selectOption('JSON')
      await field('Value').fill('{"id":1}')
      const shown = await dialogCommand()
      await finish('Produce', 'Produced to')
      return shown
    }
    const shown = await produceJson('orders')
    await says(warning)
    assert.ok((await runShownCommand(`${shown} 2>&1`)).includes(warning))
    assert.deepEqual(lines(await asAdmin('consume orders -e -o jsonl')).map((record) => record.value), ['{"id":1}', '{"id":1}'])
    await produceJson('jobs')
    await dialog().waitFor({ state: 'detached' })
  })
}

const FEW_RIGHTS_PAGES = [
  'overview', 'nodes', 'replicas', 'topics', 'topics/orders', 'topics/orders/consumers', 'topics/orders/configs', 'groups', 'group?id=readers', 'transactions', 'top', 'clients', 'events',
]

async function fewRights() {
  await step('with few rights, a refusal names the right, and an open page is audited once', async () => {
    await asAdmin('group seek readers --to earliest -t orders')
    let log = ''
    cluster.nodes[0].child.stderr.on('data', (text) => (log += text))
    await logIn('viewer', PASSWORD)
    await visit('topics/orders/records')
    await shows('[role=alert]', "User:viewer may not read this topic: that needs Read on topic 'orders'")
    await visit('configs')
    await shows('[role=alert]', 'that needs DescribeConfigs on the cluster')

    /** Loads each page, and waits for the answers to all that it asks for. */
    async function loadAll() {
      for (const path of FEW_RIGHTS_PAGES) {
        await visit(path)
        await main.locator('h1', { hasNotText: 'Page not found' }).waitFor()
        await page.locator('main:not([data-state=loading])').waitFor()
        assert.doesNotMatch(await main.innerText(), /_AUTHORIZATION_/, path)
      }
    }
    /** The denials so far. A change is audited after them, which shows that their lines have arrived. */
    async function denials(mark) {
      await asAdmin(`topic create ${mark}`)
      while (!log.includes(mark)) await once(cluster.nodes[0].child.stderr, 'data')
      return log.split('\n').filter((line) => line.includes('access denied'))
    }
    await loadAll()
    const first = await denials('first-mark')
    assert.ok(first.some((line) => line.includes('User:viewer')), 'the first refusal is audited')
    // The node reuses what it has read for a second.
    await page.waitForTimeout(1000)
    await loadAll()
    assert.deepEqual((await denials('second-mark')).slice(first.length), [])

    const counted = async () => Number(/^purlin_authorization_denials_total(?=.*"Topic")(?=.*"Read").* (\S+)$/m.exec((await api('/metrics')).text)[1])
    const before = await counted()
    assert.equal((await api('/api/v1/topics/orders/records')).status, 403)
    assert.ok(await counted() > before, 'a repeat is still counted')

    await asAdmin('acl add --user viewer --operation read --group readers')
    const reset = () => api('/api/v1/actions/reset-offsets', { group: 'readers', offsets: [{ topic: 'orders', partition: 0, offset: 0 }] })
    for (const { text } of [await reset(), await reset()]) assert.match(text, /needs Read on topic 'orders'/)
    assert.equal((await denials('third-mark')).length - first.length, 2, 'each attempt at a change is audited')
  })
}

/** Logs in as a person does: the browser keeps the login, and no test answers its prompts. */
async function logInOnce(user, password) {
  await logIn(user, password, { httpCredentials: undefined })
  await page.goto(`https://${user}:${encodeURIComponent(password)}@${cluster.nodes[0].admin}/`)
  await visit('users')
  await showsRow(user, 'you')
}

/** The browser no longer has a login that the node accepts. */
async function isLoggedOut() {
  await page.getByText('You are logged out').waitFor()
  assert.doesNotMatch(await page.locator('body').innerText(), /olga/)
  const tab = await page.context().newPage()
  const outcome = await tab.goto(`https://${cluster.nodes[0].admin}/api/v1/info`).then((response) => response.status(), (error) => error.message)
  assert.match(String(outcome), /^401$|ERR_INVALID_AUTH_CREDENTIALS/)
  await tab.close()
}

async function logins() {
  await step('a user can log out', async () => {
    await logInOnce('olga', PASSWORD)
    await page.getByRole('button', { name: 'Log out' }).click()
    await isLoggedOut()
  })

  await step('a password that is generated for oneself can be copied', async () => {
    await logInOnce('olga', PASSWORD)
    await inRow('olga', 'Set password')
    await button('Replace password').click()
    await says('not shown again')
    // Any request would now make the browser ask for a login, over the password. The page would poll within this time.
    await assert.rejects(page.waitForRequest('**/api/**', { timeout: 3000 }), /Timeout/)
    await button('Copy the password').click()
    const copied = await page.evaluate(() => navigator.clipboard.readText())
    await button('Close').click()
    await isLoggedOut()
    await logInOnce('olga', copied)
    await look('own-password')
  })
}

const OPEN_NODE = ['purlin.console.actions.enable=true', 'authorizer.class.name=standard', 'allow.everyone.if.no.acl.found=true', 'broker.session.timeout.ms=8000']
const FIRST_NODE = '--config node.toml --set log.cleaner.backoff.ms=90000'

export async function run() {
  await step('three nodes with different settings', async () => {
    const flags = OPEN_NODE.flatMap((setting) => ['--set', setting])
    writeFileSync(join(cluster.folder, 'node.toml'), '"num.partitions" = 1\n')
    process.env.PURLIN_LOG_SEGMENT_BYTES = '5000000'
    await cluster.startNode(1, [...flags, ...words(FIRST_NODE)])
    delete process.env.PURLIN_LOG_SEGMENT_BYTES
    await cluster.startNode(2, [...flags, '--set', 'log.retention.hours=48'])
    await cluster.startNode(3, flags)
  })
  await confirmations()
  await acls()
  await configs()

  await step('a secure node with a registry', async () => {
    await replaceCluster()
    await cluster.startNode(1, ['--secure', '--schema-registry', '127.0.0.1:0', '--set', 'offsets.topic.num.partitions=1'])
    copyFileSync(join(cluster.folder, 'node-1/admin.properties'), join(cluster.folder, 'client.properties'))
    await Promise.all(['olga', 'viewer'].map((user) => asAdmin(`user create ${user} --password-file -`, PASSWORD)))
    await Promise.all([
      'topic create orders jobs -p 1',
      'acl add --user olga --operation all --cluster --topic * --group * --subject *',
      'acl add --user viewer --operation describe --cluster --topic orders --group *',
    ].map((line) => asAdmin(line)))
    await logIn('olga', PASSWORD)
  })
  await plainJson()
  await fewRights()
  await logins()
}
