// kafkajs with a login. mod.rs describes the arguments.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const [bootstrap, ca, mechanism, username, secret, topic, pauseMs] = process.argv.slice(2);
const COUNT = 10;

async function main() {
  const kafka = new Kafka({
    brokers: [bootstrap],
    ssl: { ca: [fs.readFileSync(ca)] },
    sasl: {
      mechanism: mechanism.toLowerCase(),
      username,
      password: secret,
      oauthBearerProvider: async () => ({ value: secret }),
    },
    connectionTimeout: 30000,
    // The default of 10 s is longer than the test's sessions.
    reauthenticationThreshold: 1000,
    logLevel: logLevel.NOTHING,
  });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  for (let number = 0; number < COUNT; number++) {
    await producer.send({ topic, messages: [{ value: String(number) }] });
    await sleep(Number(pauseMs));
  }
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 200 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  let received = 0;
  await consumer.run({
    eachMessage: async ({ message }) => {
      fs.writeSync(1, `${message.value}\n`);
      if (++received === COUNT) process.exit(0);
    },
  });
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
