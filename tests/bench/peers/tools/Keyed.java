// The Java client of `tests/bench/peers/run loads`: an unthrottled producer of keyed 1 KiB records, or a consumer of a
// backlog, with default settings. One JVM serves all trials, so that none is spent on compiling. Each line of input
// has the flags of a trial, separated by tabs. The flags and the output are those of keyed/main.go, except that
// -read only reads. -codec compresses JSON values, -ca turns TLS on, and -fetch-bytes bounds each fetch.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Keyed {
    private static final int RECORD_BYTES = 1024;
    private static final long TIMEOUT_SECONDS = 600;
    private static final byte[][] RANDOM = {new byte[RECORD_BYTES]};
    // There are more of these than fit into a batch, so that no batch repeats one.
    private static final byte[][] EVENTS = new byte[4096][];

    static {
        var random = new Random(1);
        random.nextBytes(RANDOM[0]);
        String[] actions = {"viewed", "searched", "added_to_cart", "ordered", "returned"};
        for (int at = 0; at < EVENTS.length; at++) {
            var text = new StringBuilder();
            while (text.length() < RECORD_BYTES) {
                text.append("{\"user\":").append(random.nextInt(100_000))
                    .append(",\"session\":\"").append(Integer.toHexString(random.nextInt()))
                    .append("\",\"action\":\"").append(actions[random.nextInt(actions.length)])
                    .append("\",\"page\":\"/products/").append(random.nextInt(1000))
                    .append("\",\"cents\":").append(random.nextInt(10_000)).append(",\"currency\":\"EUR\"},");
            }
            EVENTS[at] = text.substring(0, RECORD_BYTES).getBytes(StandardCharsets.US_ASCII);
        }
    }

    private final AtomicLong acknowledged = new AtomicLong();
    private final Callback count = (metadata, error) -> {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        acknowledged.incrementAndGet();
    };
    private final byte[][] values;
    private final KafkaProducer<byte[], byte[]> producer;
    private final String topic;
    private long sent;

    private Keyed(KafkaProducer<byte[], byte[]> producer, String topic, byte[][] values) {
        this.producer = producer;
        this.topic = topic;
        this.values = values;
    }

    private void produce(double seconds, long records) {
        for (long end = System.nanoTime() + (long) (seconds * 1e9); records > 0 && System.nanoTime() < end; records--, sent++) {
            byte[] key = Long.toString(sent).getBytes(StandardCharsets.US_ASCII);
            producer.send(new ProducerRecord<>(topic, key, values[(int) (sent % values.length)]), count);
        }
    }

    private static double total(Map<MetricName, ? extends Metric> metrics, String name) {
        return metrics.values().stream()
            .filter(metric -> metric.metricName().name().equals(name) && !metric.metricName().tags().containsKey("node-id"))
            .mapToDouble(metric -> (double) metric.metricValue()).sum();
    }

    private String measure(double warmUpSeconds, double seconds, long wanted) {
        // A new topic's leaders may not be ready yet.
        for (var partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<>(topic, partition.partition(), null, values[0]), count);
        }
        producer.flush();
        produce(wanted > 0 ? 0 : warmUpSeconds, Long.MAX_VALUE);
        double requestsBefore = total(producer.metrics(), "request-total");
        System.out.println("start");
        long began = System.nanoTime(), before = acknowledged.get();
        produce(wanted > 0 ? TIMEOUT_SECONDS : seconds, wanted > 0 ? wanted : Long.MAX_VALUE);
        // On a busy machine, a short measurement goes on until it has something to report.
        if (wanted > 0 || acknowledged.get() == before) {
            produce(TIMEOUT_SECONDS, 1);
            producer.flush();
        }
        return end(began, acknowledged.get() - before, total(producer.metrics(), "request-total") - requestsBefore, sent);
    }

    private static String read(KafkaConsumer<byte[], byte[]> consumer, String topic, long wanted) {
        var partitions = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
        consumer.assign(partitions);
        consumer.seekToBeginning(partitions);
        System.out.println("start");
        long began = System.nanoTime(), records = 0;
        while (records < wanted) {
            int count = consumer.poll(Duration.ofSeconds(TIMEOUT_SECONDS)).count();
            if (count == 0) {
                throw new IllegalStateException("read " + records + " of " + wanted + " records");
            }
            records += count;
        }
        return end(began, records, total(consumer.metrics(), "fetch-total"), 0);
    }

    private static String end(long began, long records, double requests, long sent) {
        double seconds = (System.nanoTime() - began) / 1e9;
        System.out.println("end");
        return String.format(Locale.ROOT, "{\"records\": %d, \"seconds\": %f, \"requests\": %f, \"sent\": %d}", records, seconds, requests, sent);
    }

    private static String trial(Map<String, String> flags) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", flags.get("-bootstrap")));
        if (flags.containsKey("-ca")) {
            settings.putAll(Map.of("security.protocol", "SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", flags.get("-ca")));
        }
        if (flags.containsKey("-read")) {
            if (flags.containsKey("-fetch-bytes")) {
                settings.put("fetch.max.bytes", flags.get("-fetch-bytes"));
            }
            try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                return read(consumer, flags.get("-topic"), Long.parseLong(flags.get("-read")));
            }
        }
        settings.put("compression.type", flags.getOrDefault("-codec", "none"));
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            long wanted = Long.parseLong(flags.getOrDefault("-write", "0"));
            var keyed = new Keyed(producer, flags.get("-topic"), flags.containsKey("-codec") ? EVENTS : RANDOM);
            return keyed.measure(seconds(flags.get("-warm-up")), seconds(flags.get("-time")), wanted);
        }
    }

    private static double seconds(String flag) {
        return Double.parseDouble(flag.replace("s", ""));
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        System.out.println("ready");
        for (String line; (line = input.readLine()) != null;) {
            var flags = new HashMap<String, String>();
            for (String word : line.split("\t")) {
                String[] pair = word.split("=", 2);
                flags.put(pair[0], pair[1]);
            }
            System.out.println(trial(flags));
        }
    }
}
