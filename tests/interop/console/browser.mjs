// The browser and the cluster that the tests share, and the steps of a user.
/* global document */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { Cluster } from './cluster.mjs'

const { chromium } = createRequire(import.meta.url)('playwright-core')
const [suite, binary, executablePath, screenshots, pictured] = process.argv.slice(2)
const { CONSOLE_ASSETS, CONSOLE_KEEP_GOING, CONSOLE_TIMEOUT } = process.env
const TIMEOUT_MS = Number(CONSOLE_TIMEOUT ?? 90) * 1000
const VIEWPORT = { width: 1360, height: 860 }

mkdirSync(screenshots, { recursive: true })
// An emulated GPU costs more than drawing without one.
export const browser = await chromium.launch({ executablePath, args: ['--disable-gpu'] })
export let cluster = new Cluster(binary)
export let page, main
let scheme
const complaints = []
export const failedSteps = []

/** Answers requests for scripts and styles from `folder`, with the security headers that the node sends. */
async function serveAssets(context, folder) {
  let sent
  await context.route('**/assets/**', async (route) => {
    const { origin, pathname } = new URL(route.request().url())
    const path = resolve(folder, pathname.replace(/^.*?\/assets\//, ''))
    sent ??= route.fetch({ url: `${origin}/assets/main.js` }).then((response) => response.headers())
    const headers = Object.entries(await sent).filter(([name]) => !['content-length', 'content-type', 'etag'].includes(name))
    await route.fulfill(existsSync(path) ? { path, headers: Object.fromEntries(headers) } : { status: 404 })
  })
}

/** Starts a new browser session, with a login for a secure node. `options` are those of Playwright's `newContext`. */
export async function logIn(username, password, options = {}) {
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
    ...options,
  })
  if (CONSOLE_ASSETS) await serveAssets(context, CONSOLE_ASSETS)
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

export const open = (path, node = 1) => page.goto(`${scheme}://${cluster.nodes[node - 1].admin}/#/${path}`)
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
  return execFileSync('bash', ['-c', await text], { env, cwd: cluster.folder, encoding: 'utf8', timeout: 90000, stdio: 'pipe' })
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
    console.error(`FAILED: ${title}\n${error.stack}\n${complaints.splice(0).join('\n')}`)
    failedSteps.push(title)
    await page.screenshot({ path: join(screenshots, `failure-${suite}-${failedSteps.length}.png`) })
    console.error((await page.locator('body').innerText()).slice(0, 3000))
    if (!CONSOLE_KEEP_GOING) process.exit(1)
    return page.setViewportSize(VIEWPORT)
  }
  console.log(`ok ${title} (${((Date.now() - began) / 1000).toFixed(1)} s)`)
}

export async function replaceCluster() {
  await page.goto('about:blank')
  cluster.stop()
  cluster = new Cluster(binary)
}
