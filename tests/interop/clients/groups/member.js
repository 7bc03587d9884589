// kafkajs as a member of a group, until SIGTERM.
//
//     member.js BOOTSTRAP GROUP TOPIC SETTING=VALUE...    what it prints stands in members.rs
'use strict'

const path = require('path')
const { createRequire } = require('module')
const { Kafka, logLevel } = createRequire(path.join(process.env.CONFORMANCE_NODE, 'package.json'))('kafkajs')

const say = (...words) => process.stdout.write(`${Date.now()} ${words.join(' ')}\n`)

// The member that runs now.
let consumer

async function consume(kafka, groupId, topic, numbers) {
  const mine = kafka.consumer({ groupId, retry: { retries: 2 }, ...numbers })
  consumer = mine
  let owned = []
  const giveUp = word => {
    if (owned.length > 0) say(word, ...owned)
    owned = []
  }
  mine.on(mine.events.GROUP_JOIN, ({ payload }) => {
    giveUp('revoked')
    owned = payload.memberAssignment[topic] || []
    say('assigned', ...owned)
  })
  mine.on(mine.events.REBALANCING, () => giveUp('revoked'))
  mine.on(mine.events.CRASH, ({ payload }) => {
    giveUp('lost')
    say('failed', payload.error.message)
    // What kafkajs does not start again by itself, a program has to.
    if (!payload.restart) setTimeout(() => start(kafka, groupId, topic, numbers), 1000)
  })
  mine.on(mine.events.COMMIT_OFFSETS, ({ payload }) => {
    for (const { partitions } of payload.topics) {
      for (const { partition, offset } of partitions) say('committed', partition, offset)
    }
  })
  await mine.connect()
  await mine.subscribe({ topics: [topic], fromBeginning: true })
  await mine.run({
    autoCommitInterval: 200,
    eachMessage: async ({ partition, message }) => {
      say('handled', partition, message.offset, message.value.toString().split(' ')[2])
    },
  })
}

// kafkajs gives up its start if the broker that it asks is killed meanwhile.
function start(...given) {
  return consume(...given).catch(error => {
    if (!(error.cause || error).retriable) fail(error)
    say('failed', error.message)
    setTimeout(() => start(...given), 1000)
  })
}

function fail(error) {
  console.error(error)
  process.exit(1)
}

async function main() {
  const [bootstrap, groupId, topic, ...settings] = process.argv.slice(2)
  const numbers = Object.fromEntries(settings.map(each => [each.split('=')[0], Number(each.split('=')[1])]))
  const kafka = new Kafka({
    clientId: 'purlin-groups',
    brokers: bootstrap.split(','),
    logLevel: logLevel.NOTHING,
    retry: { initialRetryTime: 100, maxRetryTime: 1000, retries: 100 },
  })
  process.once('SIGTERM', async () => {
    await consumer.disconnect()
    process.exit(0)
  })
  await start(kafka, groupId, topic, numbers)
}

main().catch(fail)
