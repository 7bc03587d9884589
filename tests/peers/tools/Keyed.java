// The Java client of tests/peers/run: an unthrottled producer of keyed 1 KiB records, or a consumer of a backlog,
// with default settings. One JVM serves all trials, so that none is spent on compiling. Each line of input asks
// for a trial, with the flags of keyed/main.go, and is answered as by that program. -write is measured too.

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
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Keyed {
    private static final int RECORD_BYTES = 1024;
    private static final long TIMEOUT_SECONDS = 600;

    private final AtomicLong acknowledged = new AtomicLong();
    private final Callback count = (metadata, error) -> {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        acknowledged.incrementAndGet();
    };
    private final byte[] value = new byte[RECORD_BYTES];
    private final KafkaProducer<byte[], byte[]> producer;
    private final String topic;
    private long sent;

    private Keyed(KafkaProducer<byte[], byte[]> producer, String topic) {
        this.producer = producer;
        this.topic = topic;
        new Random(1).nextBytes(value);
    }

    private void produce(long seconds, long records) {
        for (long end = System.nanoTime() + seconds * 1_000_000_000; records > 0 && System.nanoTime() < end; records--, sent++) {
            byte[] key = Long.toString(sent).getBytes(StandardCharsets.US_ASCII);
            producer.send(new ProducerRecord<>(topic, key, value), count);
        }
    }

    private String measure(long warmUpSeconds, long seconds, long wanted) {
        // A new topic's leaders may not be ready yet.
        for (var partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<>(topic, partition.partition(), null, value), count);
        }
        producer.flush();
        produce(wanted > 0 ? 0 : warmUpSeconds, Long.MAX_VALUE);
        System.out.println("start");
        long began = System.nanoTime(), before = acknowledged.get();
        if (wanted > 0) {
            produce(TIMEOUT_SECONDS, wanted);
            producer.flush();
        } else {
            produce(seconds, Long.MAX_VALUE);
        }
        return end(began, acknowledged.get() - before, sent);
    }

    private static String read(KafkaConsumer<byte[], byte[]> consumer, String topic, long wanted) {
        var partitions = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
        consumer.assign(partitions);
        consumer.seekToBeginning(partitions);
        System.out.println("start");
        long began = System.nanoTime(), records = 0;
        while (records < wanted) {
            int count = consumer.poll(Duration.ofMinutes(1)).count();
            if (count == 0) {
                throw new IllegalStateException("read " + records + " of " + wanted + " records");
            }
            records += count;
        }
        return end(began, records, 0);
    }

    private static String end(long began, long records, long sent) {
        double rate = records * RECORD_BYTES * 1e3 / (System.nanoTime() - began);
        System.out.println("end");
        if (records == 0) {
            throw new IllegalStateException("nothing was acknowledged during the measurement");
        }
        return String.format(Locale.ROOT, "{\"records\": %d, \"mb_per_s\": %f, \"sent\": %d}", records, rate, sent);
    }

    private static String trial(Map<String, String> flags) {
        Map<String, Object> settings = Map.of("bootstrap.servers", flags.get("-bootstrap"));
        if (flags.containsKey("-read")) {
            try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                return read(consumer, flags.get("-topic"), Long.parseLong(flags.get("-read")));
            }
        }
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            long wanted = Long.parseLong(flags.getOrDefault("-write", "0"));
            return new Keyed(producer, flags.get("-topic")).measure(seconds(flags.get("-warm-up")), seconds(flags.get("-time")), wanted);
        }
    }

    private static long seconds(String flag) {
        return Long.parseLong(flag.replace("s", ""));
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null;) {
            var flags = new HashMap<String, String>();
            for (String word : line.split(" ")) {
                String[] pair = word.split("=", 2);
                flags.put(pair[0], pair[1]);
            }
            System.out.println(trial(flags));
        }
    }
}
