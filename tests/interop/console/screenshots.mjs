// Draws the manual's picture of the console from the binary under test.

import { setTimeout as sleep } from 'node:timers/promises'
import { look, open, page, shows, step } from './browser.mjs'

// The charts need some history.
const TRAFFIC_MS = 90000

export async function screenshots() {
  await step("the console's overview", async () => {
    await sleep(TRAFFIC_MS)
    await open('')
    await shows('.chart strong', /^[1-9].*\/s$/)
    await page.getByText('Every partition can be read and written').waitFor()
    await look('overview')
    await page.screenshot({ path: 'docs/using/console.png' })
  })
}
