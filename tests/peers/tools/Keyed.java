// The Java client of tests/peers/run: an unthrottled producer of keyed 1 KiB records, with its default settings.
// One JVM serves all trials, so that none is spent on compiling. Each line of input asks for a trial, with the
// flags of keyed/main.go, and is answered as by that program.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Keyed {
    private static final int RECORD_BYTES = 1024;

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

    private void produce(long seconds) {
        for (long end = System.nanoTime() + seconds * 1_000_000_000; System.nanoTime() < end; sent++) {
            byte[] key = Long.toString(sent).getBytes(StandardCharsets.US_ASCII);
            producer.send(new ProducerRecord<>(topic, key, value), count);
        }
    }

    private String measure(long warmUpSeconds, long seconds) {
        // A new topic's leaders may not be ready yet.
        for (var partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<>(topic, partition.partition(), null, value), count);
        }
        producer.flush();
        produce(warmUpSeconds);
        System.out.println("start");
        long began = System.nanoTime(), before = acknowledged.get();
        produce(seconds);
        long records = acknowledged.get() - before, nanos = System.nanoTime() - began;
        System.out.println("end");
        if (records == 0) {
            throw new IllegalStateException("nothing was acknowledged during the measurement");
        }
        return String.format(Locale.ROOT, "{\"records\": %d, \"mb_per_s\": %f}", records, records * RECORD_BYTES * 1e3 / nanos);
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
            Map<String, Object> settings = Map.of("bootstrap.servers", flags.get("-bootstrap"));
            String outcome;
            try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
                outcome = new Keyed(producer, flags.get("-topic")).measure(seconds(flags.get("-warm-up")), seconds(flags.get("-time")));
            }
            System.out.println(outcome);
        }
    }
}
