// Runs one suite of the console's tests. Started by tests/interop/console/run.

import { actionsAreOff, actionsWithLogins, actionsWithoutSecurity } from './actions.mjs'
import { browser, cluster, logIn, step } from './browser.mjs'
import { events } from './events.mjs'
import { emptyCluster, everyPage, failures, largeCluster } from './pages.mjs'
import { schemas, schemasAreOff, schemasWithLogins, secureNode } from './schemas.mjs'
import { screenshots } from './screenshots.mjs'
import { search } from './search.mjs'
import { shareGroups } from './share-groups.mjs'
import { tiers } from './tiers.mjs'

await logIn()
const loaded = () => step('three loaded nodes', async () => {
  await cluster.start()
  await cluster.load()
})
const data = [secureNode, schemas, shareGroups, tiers, schemasWithLogins]
const suites = {
  pages: [loaded, everyPage, search, schemasAreOff, actionsAreOff, events, failures, emptyCluster, actionsWithoutSecurity, actionsWithLogins, ...data],
  data,
  events: [() => cluster.start(), events],
  large: [loaded, largeCluster],
  screenshots: [loaded, screenshots],
}
for (const part of suites[process.argv[2]]) await part()
await browser.close()
process.exit(0)
