// Runs one suite of the console's tests. Started by all.mjs.

import { browser, cluster, failedSteps, logIn, step } from './browser.mjs'

const loaded = () => step('three loaded nodes', async () => {
  await cluster.start()
  await cluster.load()
})

/** Runs these functions of a file in turn. The file is loaded only now, so that a fault in it fails no other suite. */
const from = (file, ...names) => async () => {
  const module = await import(`./${file}.mjs`)
  for (const name of names) await module[name]()
}

// Every other suite is a file of its name, which exports `run`.
const COMPOSED = {
  pages: [
    loaded, from('pages', 'everyPage'), from('search', 'search'), from('schemas', 'schemasAreOff'), from('actions', 'actionsAreOff'), from('events', 'events'),
    from('pages', 'failures', 'emptyCluster'), from('actions', 'actionsWithoutSecurity', 'actionsWithLogins'),
  ],
  data: [from('schemas', 'secureNode', 'schemas'), from('share-groups', 'shareGroups'), from('tiers', 'tiers'), from('schemas', 'schemasWithLogins')],
  events: [() => cluster.start(), from('events', 'events')],
  large: [loaded, from('pages', 'largeCluster')],
  screenshots: [loaded, from('screenshots', 'screenshots')],
}

const suite = process.argv[2]
await logIn()
for (const part of COMPOSED[suite] ?? [from(suite, 'run')]) await part()
await browser.close()
process.exit(failedSteps.length > 0 ? 1 : 0)
