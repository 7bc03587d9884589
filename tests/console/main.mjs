// Runs one suite of the console's tests. Started by tests/console/run.

import { actionsAreOff, actionsWithLogins, actionsWithoutSecurity } from './actions.mjs'
import { browser, cluster, logIn, step } from './browser.mjs'
import { emptyCluster, everyPage, failures, largeCluster } from './pages.mjs'
import { search } from './search.mjs'

await logIn()
await step('three loaded nodes', async () => {
  await cluster.start()
  await cluster.load()
})
const parts = process.argv[2] === 'large'
  ? [largeCluster]
  : [everyPage, search, actionsAreOff, failures, emptyCluster, actionsWithoutSecurity, actionsWithLogins]
for (const part of parts) await part()
await browser.close()
process.exit(0)
