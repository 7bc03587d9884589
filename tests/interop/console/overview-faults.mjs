// The overview, the replica map and the frame while nodes die and hang, and what a phone shows.
/* global document */

import assert from 'node:assert/strict'
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { browser, click, cluster, look, lookNarrow, main, open, page, runShownCommand, shows, showsRow, step } from './browser.mjs'

/** The page needs 5 s at most. The rest is for a busy machine. */
const NOTICED_MS_MAX = 12000

const sidebar = () => page.locator('#about .status')
const reasons = () => main.locator('.reasons')
const api = (path) => page.evaluate(async (address) => (await fetch(address)).json(), `api/v1/${path}`)
const colourOf = (locator) => locator.evaluate((element) => globalThis.getComputedStyle(element).backgroundColor)

/** How many pixels of the first chart have the colour of node 3's line. */
const inkOfNode3 = () => main.locator('canvas').first().evaluate((canvas) => {
  const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height)
  let pixels = 0
  for (let at = 0; at < data.length; at += 4) pixels += Number(data[at + 3] > 100 && Math.hypot(data[at] - 0xe0, data[at + 1] - 0x8a, data[at + 2] - 0x1e) < 30)
  return pixels
})

/** On a phone, every cell of the page's tables that has content is on screen. */
async function everyCellFits(name) {
  await page.setViewportSize({ width: 390, height: 844 })
  const hidden = await main.locator('tbody td').evaluateAll((cells) => cells.filter((cell) => {
    const { width, left, right } = cell.getBoundingClientRect()
    return cell.hasChildNodes() && (width === 0 || left < 0 || right > 390)
  }).map((cell) => `column ${cell.cellIndex + 1}: ${cell.textContent}`))
  assert.deepEqual(hidden.slice(0, 3), [], name)
  await lookNarrow(name)
}

async function healthy() {
  await step('at 390 px, no column is hidden: the third node, a source, an age', async () => {
    for (const [path, text] of [
      ['replicas', 'orders'], ['configs', 'broker.rack'], ['topics/orders/configs', 'retention.ms'], ['groups', 'export'],
      ['group?id=export', 'orders'], ['nodes', 'Node 3'], ['topics', 'orders'], ['topics/orders', '17'],
    ]) {
      await open(path)
      await showsRow(text)
      await everyCellFits(`folded-${path.replace(/\W+/g, '-')}`)
    }
  })

  await step('a healthy cluster has nothing under-replicated, unreadable or outdated', async () => {
    await open('replicas')
    await showsRow('single')
    assert.equal(await main.locator('td :is(.unreadable, .problem)').count(), 0)
    await open('')
    await shows('.stat', /Under-replicated0/)
    assert.equal(await main.getByRole('alert').count(), 0)
  })

  await step('the manual is built in, and its links lead somewhere', async () => {
    const sections = new Set()
    const links = new Set()
    // Laying the pages out would take most of the time.
    await main.evaluate((element) => (element.hidden = true))
    for (const folder of ['operating', 'reference', 'securing', 'using']) {
      for (const file of readdirSync(`docs/${folder}`).filter((one) => one.endsWith('.md'))) {
        const address = `#/manual/${folder}/${file.replace('.md', '')}`
        const found = await page.evaluate(async (hash) => {
          const changed = new Promise((resolve) => globalThis.addEventListener('hashchange', resolve, { once: true }))
          globalThis.location.hash = hash
          await changed
          while (document.querySelector('main').dataset.state === 'loading') await new Promise((resolve) => setTimeout(resolve, 5))
          const all = (selector) => [...document.querySelectorAll(`.manual ${selector}`)]
          const result = { sections: all('[data-section]').map((one) => one.dataset.section), links: all('a[href^="#"]').map((one) => one.hash) }
          all(':is(code, pre)').forEach((one) => one.remove())
          return { ...result, text: document.querySelector('.manual').textContent }
        }, address)
        assert.doesNotMatch(found.text, /\]\(|\*\*|`|<!--|\|---/, `${address} has Markdown that was not rendered`)
        for (const section of found.sections) sections.add(address).add(`${address}?section=${section}`)
        for (const link of found.links) links.add(link)
      }
    }
    await main.evaluate((element) => (element.hidden = false))
    assert.ok(links.size > 200)
    assert.deepEqual([...links.difference(sections)], [])
  })
}

async function oneNodeDown() {
  await step("a killed node's line ends, and its past stays", async () => {
    await open('')
    await shows('.chart strong', /^[1-9].*B\/s$/)
    while (await inkOfNode3() < 30) await page.waitForResponse(/api\/v1\/nodes/)
    await cluster.kill(3)
    await showsRow('Node 3', 'Down')
    assert.ok(await inkOfNode3() >= 20, 'the line is on the open page')
    await shows('.legend', /Node 3 \(no response; unknown after \d\d:\d\d:\d\d\)/)
    await page.reload()
    await showsRow('Node 3', 'Down')
    assert.ok(await inkOfNode3() >= 20, 'the line is there after a reload')
    // The other lines go on with their next sample.
    await page.waitForResponse(async (response) => {
      if (!response.url().endsWith('/traffic') || !response.ok()) return false
      const [first, , third] = (await response.json()).nodes.map((node) => node.samples.at(-1)[0])
      return third < first
    })
    assert.equal(await main.getByText('The charts lack').count(), 0)
  })

  await step('a console that is opened after the failure says that the past is missing', async () => {
    await open('', 2)
    await shows('.notice', 'The charts lack the traffic of node 3, also from before the failure')
    await look('overview-late')
    await open('')
    await showsRow('Node 3', 'Down')
  })

  await step("the overview's commands reach the cluster", async () => {
    const line = reasons().locator('.command code', { hasText: 'topic describe' }).first()
    await line.waitFor()
    assert.match(await line.textContent(), new RegExp(`^purlin topic describe single -b ${cluster.nodes[0].kafka}$`))
    assert.match(await runShownCommand(line.textContent()), /single/)
    await shows('.reasons code', new RegExp(`^purlin topic alter TOPIC --replication-factor 3 -b ${cluster.nodes[0].kafka}$`))
    await shows('.reasons code', /^purlin node start --data-dir DIR$/)
  })

  await step('the replica map puts an unreadable partition first, in its own colour', async () => {
    await open('replicas')
    await showsRow('orders')
    const first = main.locator('tbody tr').first()
    assert.match(await first.textContent(), /^single.*Unreadable: partition \d/)
    const unreadable = first.locator('td:last-child .squares i').first()
    assert.match(await unreadable.getAttribute('title'), /Unreadable$/)
    const lostCopy = main.locator('tr', { hasText: 'orders' }).locator('.lost').first()
    assert.notEqual(await colourOf(unreadable), await colourOf(lostCopy))
    await look('replicas-unreadable')
    await lookNarrow('replicas-unreadable', 'tbody tr:first-child .unreadable')
  })

  await step('"and 13 more" leads to the rest', async () => {
    await open('')
    const reason = reasons().locator('strong', { hasText: 'are under-replicated' })
    const total = Number(/^\d+/.exec(await reason.textContent())[0])
    await reason.getByRole('link', { name: `and ${total - 5} more` }).click()
    await showsRow('orders', 'Under-replicated: partitions 0–17')
    const { topics } = await api('replicas?problem=under_replicated&internal=true')
    assert.equal(topics.items.flatMap((row) => row.affected).length, total)
    await main.getByLabel('Problem').selectOption('Offline')
    await main.locator('tbody tr', { hasText: 'orders' }).waitFor({ state: 'detached' })
    await showsRow('single', 'Offline: partition')
    await look('replicas-filtered')
  })

  await step("a cure's page of the manual is a link, and so are the node's events", async () => {
    await open('')
    await click('Events of node 3', 'link')
    await showsRow('Node fenced', 'node 3')
    await open('')
    await click('docs/operating/MONITORING.md#purlinunderreplicated', 'link')
    await shows('.target', 'PurlinUnderReplicated')
    await page.waitForFunction(() => globalThis.scrollY > 0 && document.querySelector('.target').getBoundingClientRect().top < globalThis.innerHeight)
    await look('manual')
    await lookNarrow('manual')
  })

  await step('the node returns, and a console that never saw its past says from when its line is known', async () => {
    // A gap of up to five samples is no gap.
    await open('')
    while ((await api('traffic')).nodes[0].samples.length < 8) await page.waitForResponse(/api\/v1\/nodes/)
    await cluster.startNode(3)
    await cluster.run(['cluster', 'health', '--until-healthy', '--interval', '0.2'])
    await open('', 2)
    await shows('.legend', /Node 3 \(unknown before \d\d:\d\d:\d\d\)/)
    assert.equal(await main.getByText('The charts lack').count(), 0)
  })
}

async function servingNodeFails() {
  /** Does `harm` under an open page, and expects the page to say so. */
  async function isNoticed(harm) {
    const began = Date.now()
    await harm()
    await shows('[role=alert]', /This node does not respond.*outdated/)
    await sidebar().getByText('No response').waitFor()
    assert.ok(Date.now() - began < NOTICED_MS_MAX, `it took ${Date.now() - began} ms`)
    assert.equal(await main.getAttribute('data-state'), 'stale')
  }
  const linkTo = (id) => main.getByRole('alert').getByRole('link', { name: cluster.nodes[id - 1].admin })

  await step('a serving node that hangs is noticed within seconds, and so is its return', async () => {
    await open('topics', 3)
    await showsRow('orders')
    await sidebar().getByText('Healthy').waitFor()
    try {
      await isNoticed(() => cluster.freeze(3))
      await linkTo(1).waitFor()
      await linkTo(2).waitFor()
      await look('hung')
      await page.getByRole('link', { name: 'Replica map' }).click()
      await shows('h1', 'Replica map')
      assert.ok(await linkTo(1).isVisible(), 'another page says so at once')
    } finally {
      cluster.thaw(3)
    }
    await page.locator('main[data-state=ready]').waitFor()
    assert.equal(await main.getByRole('alert').count(), 0)
    await cluster.run(['cluster', 'health', '--until-healthy', '--interval', '0.2'])
  })

  await step('a serving node that dies is no longer green, and links to a node that lives', async () => {
    cluster.unload()
    await open('', 3)
    await shows('.verdict h2', 'Healthy')
    await isNoticed(() => Promise.all([cluster.kill(2), cluster.kill(3)]))
    await linkTo(1).click()
    await page.waitForURL(`http://${cluster.nodes[0].admin}/**`)
  })
}

async function twoNodesDown() {
  await step('two of three nodes die together: the under-replicated partitions are counted', async () => {
    await open('')
    await shows('.reasons li', 'No controller')
    const shown = Number(await main.locator('.stat', { hasText: 'Under-replicated' }).locator('strong').textContent())
    assert.ok(shown >= 18, `it shows ${shown}`)
    const health = await cluster.run(['cluster', 'health', '-o', 'json']).catch((error) => error.stdout)
    assert.equal(JSON.parse(health).under_replicated.length, shown)
    await showsRow('Node 1', 'Read-only')
    const topics = JSON.parse(await cluster.run(['topic', 'list', '-o', 'json']))
    assert.equal(topics.find(({ topic }) => topic === 'orders').under_replicated, 18)
  })

  await step('each cure and command is there once, and "Still works" is above the fold', async () => {
    await shows('.reasons li', /read-only/)
    for (const selector of ['p', '.command code']) {
      const texts = await reasons().locator(selector).allTextContents()
      assert.deepEqual(texts, [...new Set(texts)])
    }
    for (const viewport of [{ width: 390, height: 600 }, { width: 1360, height: 400 }]) {
      await page.setViewportSize(viewport)
      const { y, height } = await main.getByText('Still works:').boundingBox()
      assert.ok(y + height < viewport.height, `it is at ${y}`)
    }
    await lookNarrow('overview-no-quorum')
    await look('overview-no-quorum')
  })

  await step('cards that cannot be filled say so', async () => {
    // A node reaches its own listener unless that needs a login, so the response is that of such a node.
    const unknown = { status: 'unknown', reasons: [], works: [], admin_ports: [], cluster: null }
    await page.route('**/api/v1/health', (route) => route.fulfill({ json: unknown }))
    await shows('.card', /Counts, traffic and nodes.*unknown/)
    await look('overview-unknown')
  })
}

/** Torture's report uses the console's styles. */
async function tortureReport() {
  await step("torture's report marks findings in red, and breaks no word at 390 px", async () => {
    const fault = (begins) => ({ f: 'kill', process: 'nemesis', type: 'info', value: { begins, what: 'a leader: 2' } })
    const operation = (f, asked, done) => [{ f, process: 1, type: 'invoke', value: [asked] }, { f, process: 1, type: 'ok', value: [done] }]
    const send = (value) => operation('send', ['send', 1, value], ['send', 1, [value, value]])
    // The poll lacks the second record.
    const history = [...send(0), ...send(1), ...send(2), fault(true), fault(false), ...operation('poll', ['poll'], ['poll', { 1: [[0, 0], [2, 2]] }])]
    writeFileSync(join(cluster.folder, 'history.jsonl'), history.map((entry, index) => `${JSON.stringify({ ...entry, index, time: index * 1e9 })}\n`).join(''))
    await assert.rejects(cluster.run(['torture', 'check', 'history.jsonl', '--report', 'report.html']), { code: 1 })

    const tab = await browser.newPage({ viewport: { width: 390, height: 844 } })
    await tab.setContent(readFileSync(join(cluster.folder, 'report.html'), 'utf8'))
    const [red, green, blue] = (await colourOf(tab.locator('.legend .lost'))).match(/\d+/g).map(Number)
    assert.ok(red > 2 * Math.max(green, blue), 'a finding is red')
    const broken = await tab.evaluate(() => {
      for (const details of document.querySelectorAll('details')) details.open = true
      const texts = [...document.querySelectorAll('td, td *')].flatMap((element) => [...element.childNodes].filter((node) => node.nodeName === '#text'))
      return texts.flatMap((node) => [...node.data.matchAll(/[a-z]+/gi)].filter((word) => {
        const range = document.createRange()
        range.setStart(node, word.index)
        range.setEnd(node, word.index + word[0].length)
        return range.getClientRects().length > 1 || range.getBoundingClientRect().right > globalThis.innerWidth
      }).map(([word]) => word))
    })
    assert.ok(await tab.locator('td').count() > 50)
    assert.deepEqual(broken, [])
    await tab.close()
  })
}

export async function run() {
  await tortureReport()
  await step('three nodes under a steady load', async () => {
    await cluster.start()
    await Promise.all(['orders -p 18 -r 3', 'single -p 3 -r 1'].map((words) => cluster.run(['topic', 'create', ...words.split(' ')])))
    await cluster.run(['group', 'seek', 'export', '--to', 'earliest', '-t', 'orders'])
    let serial = 0
    cluster.steadily('orders', () => Array.from({ length: 60 }, () => ({ key: `key-${serial++}`, value: 'x'.repeat(100) })))
  })
  await healthy()
  await oneNodeDown()
  await servingNodeFails()
  await twoNodesDown()
}
