// A tiered topic, on the node of schemas.mjs.

import assert from 'node:assert/strict'
import { click, look, lookNarrow, main, open, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { run } from './schemas.mjs'

export async function tiers() {
  await step('tiered storage: both tiers, and remote records in search and browser', async () => {
    await run('topic create archive -p 1 -c remote.storage.enable=true -c segment.bytes=4096 -c local.retention.bytes=1'.split(' '))
    for (const name of ['oldest', 'middle', 'newest']) await run(['produce', 'archive', '-q', '--compression', 'none'], `${name} ${'x'.repeat(3000)}\n`)
    await open('topics/archive')
    // Partition 0 is local from offset 2, and uploaded up to 3.
    await showsRow(/^023.*B0 B$/)
    await shows('.stat', /Remote size9/)
    await look('topic-tiered')
    await lookNarrow('topic-tiered', '.card:last-child td:last-child')
    assert.match(await runShownCommand(), /REMOTE BYTES/)

    await click('Search', 'link')
    await main.getByLabel('Text', { exact: true }).fill('oldest')
    await click('Search')
    await shows('.pager', /^Done1 match/)
    await click('Records', 'link')
    await showsRow('middle')
    await open('topics')
    await showsRow('archive', 'tiered')
    await look('topics-tiered')
  })
}
