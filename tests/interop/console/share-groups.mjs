// The figures of share groups, on the node of schemas.mjs.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { click, cluster, look, lookNarrow, main, open, page, runShownCommand, shows, showsRow, step } from './browser.mjs'
import { MARKUP } from './cluster.mjs'
import { admin, run } from './schemas.mjs'

export async function shareGroups() {
  await step('share groups: backlog, records in flight, age and redeliveries', async () => {
    // Each exceeds a pipe's buffers, so a consumer whose output is not read holds its records.
    const jobs = Array.from({ length: 3 }, () => `${JSON.stringify({ value: 'x'.repeat(600000), timestamp: Date.now() - 330000 })}\n`)
    await run(['produce', 'jobs', '-q', '-i', 'jsonl'], jobs.join(''))
    await run(['consume', 'jobs', '--share', MARKUP.group, '--from-beginning', '-n', '1', '-f', '%o'])
    await run(['group', 'alter', 'mailers', '-c', 'share.delivery.count.limit=7', '-c', 'share.record.lock.duration.ms=60000'])
    const worker = () => cluster.background(admin('consume', 'jobs', '--share', 'mailers', '--from-beginning', '-q'))
    const first = worker()
    await once(first.stdout, 'readable')
    first.kill('SIGKILL')
    const second = worker()

    await open('share-group?id=mailers')
    await shows('.stat', /Redeliveries[1-9]/)
    await shows('.stat', /In flight[1-9]/)
    await shows('.stat', /Backlog3/)
    await shows('.stat', /Oldest record\d+ min/)
    await showsRow('share.delivery.count.limit', '7')
    await look('share-group')
    await lookNarrow('share-group', '.stat', 'td:nth-child(7)')
    assert.match(await runShownCommand(), /jobs/)

    await click('Share groups', 'link')
    await showsRow(MARKUP.group, 'Empty', 'jobs', /min( \d+ s)?2$/)
    await click('Backlog')
    await shows('tbody tr:first-child', 'mailers')
    await look('share-groups')
    await lookNarrow('share-groups', 'td:last-child')
    await click(MARKUP.group, 'link')
    await shows('.stat', /Backlog2/)
    await look('share-group-markup')

    await open('topics/jobs/consumers')
    await showsRow('mailers')
    await look('topic-share-groups')
    await open('groups')
    await shows('.empty', 'No consumer groups')
    assert.equal(await main.locator('tbody tr').count(), 0)
    second.kill('SIGKILL')
  })

  await step('share groups: dead letters are listed and redriven, and a group is deleted', async () => {
    const confirm = (name) => page.getByRole('dialog').getByRole('button', { name, exact: true }).click()
    await run(['topic', 'create', 'mail', 'dlq.mail', '-p', '1', '-c', 'errors.deadletterqueue.group.enable=true'])
    await run(['group', 'alter', 'senders', '-c', 'errors.deadletterqueue.topic.name=dlq.mail'])
    await run(['produce', 'mail', '-q'], 'gone\nbad\ngood\n')
    await run(['consume', 'mail', '--share', 'senders', '--from-beginning', '-e', '--drop-unmatched', '--filter', 'if .value == "good" then true else error end'])
    await run(['topic', 'delete-records', 'mail', '--before', '1'])
    await run(['acl', 'add', '--user', 'olga', '--operation', 'all', '--transactional-id', 'purlin-redrive-senders'])
    await open('share-group?id=senders')
    await showsRow('mail-0 at 1', 'rejected by client')
    await look('dead-letters')
    await click('Redrive')
    await confirm('Redrive')
    await page.getByRole('dialog').getByText('Skipped 1 letter whose record is gone').waitFor()
    await page.keyboard.press('Escape')
    assert.equal(await run(['consume', 'mail', '-e', '-q']), 'bad\ngood\nbad\n')
    await click('Redrive')
    await page.getByLabel('Give up the letters that are skipped').check()
    await confirm('Redrive')
    await page.getByRole('dialog').getByText('Sent 0 records').waitFor()
    await page.keyboard.press('Escape')
    await shows('.empty', 'No dead letters')
    await click('Delete group')
    await confirm('Delete')
    await showsRow('mailers')
    assert.doesNotMatch(await run(['group', 'list']), /^senders/m)
  })
}
