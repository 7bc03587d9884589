// The browser's own EventSource on the HTTP port, behind a load balancer that cuts its connections.
/* global EventSource */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, get } from 'node:http'
import { browser, cluster, step } from './browser.mjs'

async function serve(handler) {
  const server = createServer(handler)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `http://127.0.0.1:${server.address().port}`
}

/** Sends each connection to the next node, and ends it where the next of `cuts` matches. */
function balancer(cuts) {
  let count = 0
  return serve((request, response) => {
    const [node, cut] = [cluster.nodes[count % cluster.nodes.length], cuts[count++]]
    get(`http://${node.http}${request.url}`, { headers: request.headers, agent: false }, async (upstream) => {
      response.writeHead(upstream.statusCode, upstream.headers)
      if (!cut) return upstream.on('error', () => {}).pipe(response)
      let text = ''
      for await (const chunk of upstream) if (cut.test(text += chunk)) break
      response.end(text.match(cut)?.[0])
    })
  })
}

export async function events() {
  await step('EventSource resumes at another node, and gets each record once', async () => {
    const site = await serve((_, response) => response.setHeader('content-type', 'text/html').end('<title>Shop</title>'))
    await cluster.run(['topic', 'create', 'events', '-p', '3'])
    await cluster.run(['cluster', 'config', 'set', `purlin.http.allowed.origins=${site}`])
    // After the first position, and within the third record's event.
    const url = `${await balancer([/^.*?\n\n/s, /^(.*?\n\n){3}data: .*?\nid: .*?\n/s])}/v1/topics/events/records`
    const tab = await browser.newPage()
    tab.setDefaultTimeout(90000)
    await tab.goto(site)
    await tab.evaluate((url) => {
      const seen = (globalThis.seen = { values: [], cuts: 0, causes: [] })
      globalThis.source = Object.assign(new EventSource(url), {
        onmessage: ({ data }) => seen.values.push(JSON.parse(data).value),
        onerror: ({ data }) => (data ? seen.causes.push(JSON.parse(data).code) : seen.cuts++),
      })
    }, url)
    await tab.waitForFunction(() => globalThis.seen.cuts > 0)
    const values = Array.from({ length: 9 }, (_, index) => `${index}\n\nid: é`)
    await cluster.produce('events', values.map((value, index) => ({ value, partition: index % 3 })))
    await tab.waitForFunction(() => globalThis.seen.values.length >= 9)

    await cluster.run(['topic', 'delete', 'events', '--yes'])
    await tab.waitForFunction(() => globalThis.source.readyState === EventSource.CLOSED)
    const seen = await tab.evaluate(() => globalThis.seen)
    assert.deepEqual([seen.values.sort(), seen.causes], [values, ['gone']])
    await tab.close()
  })
}
