// The browser and the cluster that the tests share, and the steps of a user.
/* global document */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join } from 'node:path'
import { Cluster } from './cluster.mjs'

const { chromium } = createRequire(import.meta.url)('playwright-core')
const [binary, executablePath, screenshots, pictured] = process.argv.slice(3)
const TIMEOUT_MS = 90000
const VIEWPORT = { width: 1360, height: 860 }

mkdirSync(screenshots, { recursive: true })
// An emulated GPU costs more than drawing without one.
export const browser = await chromium.launch({ executablePath, args: ['--disable-gpu'] })
export let cluster = new Cluster(binary)
export let page, main
let scheme
const complaints = []

/** Starts a new browser session, with a login for a secure node. */
export async function logIn(username, password) {
  await page?.context().close()
  const context = await browser.newContext({
    viewport: VIEWPORT,
    timezoneId: 'UTC',
    // A spinner would be redrawn sixty times a second.
    reducedMotion: 'reduce',
    permissions: ['clipboard-read', 'clipboard-write'],
    // The secure node has a CA of its own.
    ignoreHTTPSErrors: true,
    httpCredentials: username && { username, password },
  })
  context.setDefaultTimeout(TIMEOUT_MS)
  scheme = username ? 'https' : 'http'
  page = await context.newPage()
  main = page.locator('main')
  page.on('pageerror', (error) => complaints.push(error.stack))
  // The browser also logs failed API requests, which the pages handle.
  page.on('console', (message) => message.type() === 'error' && !message.location().url.includes('/api/') && complaints.push(message.text()))
  page.on('request', (request) => {
    const { host, pathname } = new URL(request.url())
    const method = /^\/api\/v1\/(actions\/|topics\/.*\/search$)/.test(pathname) ? 'POST' : 'GET'
    if (request.method() !== method || !cluster.nodes.some((node) => node.admin === host)) complaints.push(`requested ${request.url()}`)
  })
}

export const open = (path) => page.goto(`${scheme}://${cluster.nodes[0].admin}/#/${path}`)
export const click = (name, role = 'button') => main.getByRole(role, { name, exact: true }).first().click()
export const command = () => page.locator('.equivalent code').textContent()

/** Waits for an element of `selector` with this text. */
export const shows = (selector, text) => main.locator(selector, { hasText: text }).first().waitFor()
/** Waits for a table row that has all these texts. */
export const showsRow = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), main.locator('tbody tr')).first().waitFor()
export const firstRowIs = (text) => shows('tbody tr:first-child', text)

/** Runs a command that the page shows, through a shell. */
export async function runShownCommand(text = command()) {
  const env = { ...process.env, PATH: `${dirname(binary)}:${process.env.PATH}` }
  return execFileSync('bash', ['-c', await text], { env, cwd: cluster.folder, encoding: 'utf8', timeout: TIMEOUT_MS, stdio: 'pipe' })
}

/** Runs the page's command, which may fail, and returns its exit `status` and its `stdout`. */
export const tryShownCommand = () => runShownCommand().then((stdout) => ({ status: 0, stdout }), (error) => error)

export async function look(name) {
  await page.locator('main:not([data-state=loading])').waitFor()
  assert.match(await command(), /^purlin /)
  assert.equal(await page.locator('#injected').count(), 0)
  assert.equal(await page.evaluate(() => globalThis.injected), undefined)
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= globalThis.innerWidth), 'the page fits its window')
  assert.doesNotMatch(await page.locator('body').innerText(), /\bundefined\b|\bNaN\b|\[object /)
  if (pictured === 'all') await page.screenshot({ path: join(screenshots, `${name}.png`) })
}

/** Looks at the page on a phone, where each of `selectors` must be on screen without scrolling sideways. */
export async function lookNarrow(name, ...selectors) {
  await page.setViewportSize({ width: 390, height: 844 })
  await look(`narrow-${name}`)
  for (const selector of selectors) {
    const box = await page.locator(selector).first().boundingBox()
    assert.ok(box && box.width > 0 && box.x >= 0 && box.x + box.width <= 390, `${name}: ${selector} is at ${JSON.stringify(box)}`)
  }
  await page.setViewportSize(VIEWPORT)
}

export async function step(title, work) {
  const began = Date.now()
  try {
    await work()
    assert.deepEqual(complaints, [])
  } catch (error) {
    await page.screenshot({ path: join(screenshots, 'failure.png') })
    console.error(`FAILED: ${title}\n${error.stack}\n${complaints.join('\n')}\n${(await page.locator('body').innerText()).slice(0, 3000)}`)
    process.exit(1)
  }
  console.log(`ok ${title} (${((Date.now() - began) / 1000).toFixed(1)} s)`)
}

export async function replaceCluster() {
  await page.goto('about:blank')
  cluster.stop()
  cluster = new Cluster(binary)
}
