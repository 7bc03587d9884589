import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.state.Stores;

/** Runs instances of the Java applications, each on a thread. applications.py describes its input and output. */
public final class Host implements Runnable {
    private static final Duration POLL = Duration.ofMillis(500);
    private static final long TRANSACTION_PAUSE_MS = 1200;
    private static String bootstrap;
    private static int partitions;
    private static long intervalMs;

    private final String application;
    private final String instance;
    private final String kind;
    private final String protocol;
    private final String topic;
    private volatile boolean stopped;

    private Host(String[] words) {
        application = words[1];
        instance = words[2];
        kind = words[3];
        protocol = words[4];
        topic = words[5];
    }

    private void say(String event, String detail) {
        System.out.println(System.currentTimeMillis() + " " + application + " " + instance + " " + event + " " + detail);
    }

    private void failed(Throwable error) {
        while (error.getCause() instanceof KafkaException) error = error.getCause();
        say("failed", error.getClass().getSimpleName() + " " + String.valueOf(error.getMessage()).replace('\n', ' '));
    }

    /** An instance that dies is started again, as by a supervisor. */
    @Override
    public void run() {
        while (!stopped) {
            try {
                switch (kind) {
                    case "producer" -> produce();
                    case "transactional" -> copy();
                    case "streams" -> count();
                    default -> consume();
                }
            } catch (RuntimeException | InterruptedException error) {
                failed(error);
            }
        }
        say("stopped", "-");
    }

    private KafkaProducer<String, String> producer(Map<String, Object> own) {
        var settings = new HashMap<>(own);
        settings.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer() {
        Map<String, Object> settings = new HashMap<>(Map.of(
                "bootstrap.servers", bootstrap,
                "group.id", application,
                "group.protocol", protocol,
                "auto.offset.reset", "earliest",
                "enable.auto.commit", kind.equals("auto-commit")));
        if (kind.equals("transactional")) settings.put("isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    private void produce() throws InterruptedException {
        try (var producer = producer(Map.of())) {
            for (int n = 0; !stopped; n++) {
                String value = n + ":" + System.currentTimeMillis();
                int partition = n % partitions;
                producer.send(new ProducerRecord<>(topic, partition, String.valueOf(partition), value), (written, error) -> {
                    if (error == null) say("handled", value);
                    else failed(error);
                });
                Thread.sleep(intervalMs);
            }
        }
    }

    private void consume() {
        try (var consumer = consumer()) {
            while (!stopped) {
                for (var record : consumer.poll(POLL)) {
                    say("handled", record.value());
                    if (!kind.equals("each-record")) continue;
                    try {
                        consumer.commitSync(Map.of(
                                new TopicPartition(topic, record.partition()),
                                new OffsetAndMetadata(record.offset() + 1)));
                    } catch (KafkaException error) {
                        failed(error);
                    }
                }
            }
        }
    }

    private void copy() throws InterruptedException {
        try (var producer = producer(Map.of("transactional.id", application + "-" + instance))) {
            producer.initTransactions();
            try (var consumer = consumer()) {
                while (!stopped) {
                    var records = consumer.poll(POLL);
                    if (records.isEmpty()) continue;
                    transact(producer, consumer, records);
                    Thread.sleep(TRANSACTION_PAUSE_MS);
                }
            }
        }
    }

    private void transact(
            KafkaProducer<String, String> producer,
            KafkaConsumer<String, String> consumer,
            ConsumerRecords<String, String> records) {
        producer.beginTransaction();
        try {
            records.forEach(it -> producer.send(new ProducerRecord<>(application, it.value())));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            producer.commitTransaction();
            records.forEach(it -> say("handled", it.value()));
        } catch (KafkaException error) {
            failed(error);
            producer.abortTransaction();
            records.partitions().forEach(it -> consumer.seek(it, records.records(it).get(0).offset()));
        }
    }

    /** Two stages that count, with a repartition topic between them. A key is the number of its partition. */
    @SuppressWarnings("removal")
    private void count() throws InterruptedException {
        var builder = new StreamsBuilder();
        var input = builder.<String, String>stream(topic).peek((key, value) -> say("read", value));
        input.groupByKey().count(Materialized.as(Stores.inMemoryKeyValueStore("first")));
        input.repartition(Repartitioned.streamPartitioner(
                        (name, key, value, count) -> Optional.of(Set.of(Integer.parseInt(key)))))
                .peek((key, value) -> say("handled", value))
                .groupByKey()
                .count(Materialized.as(Stores.inMemoryKeyValueStore("second")));
        var settings = new Properties();
        settings.putAll(Map.of(
                "bootstrap.servers", bootstrap,
                "application.id", application,
                "group.protocol", protocol,
                "state.dir", "state/" + instance,
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class));
        try (var streams = new KafkaStreams(builder.build(), settings)) {
            streams.setUncaughtExceptionHandler(error -> {
                failed(error);
                return StreamThreadExceptionResponse.REPLACE_THREAD;
            });
            streams.start();
            while (!stopped) Thread.sleep(POLL.toMillis());
        }
    }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        partitions = Integer.parseInt(arguments[1]);
        intervalMs = Long.parseLong(arguments[2]);
        Map<String, Host> running = new HashMap<>();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            String name = words[1] + "-" + words[2];
            if (words[0].equals("start")) {
                running.put(name, new Host(words));
                new Thread(running.get(name), name).start();
            } else {
                running.remove(name).stopped = true;
            }
        }
        Runtime.getRuntime().halt(0);
    }
}
