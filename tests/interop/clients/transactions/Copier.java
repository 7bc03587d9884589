import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java copier; copiers.rs describes what it does. */
public final class Copier {
    private Copier() {}

    /** A call that timed out may still take effect, so it can only be repeated. */
    private static void retry(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException error) {
                System.err.println("repeating: " + error);
            }
        }
    }

    public static void main(String[] arguments) {
        String bootstrap = arguments[0];
        String output = arguments[4];
        Map<String, Object> producerSettings = Map.of(
                "bootstrap.servers", bootstrap,
                "transactional.id", arguments[2],
                "transaction.timeout.ms", 120_000,
                "reconnect.backoff.max.ms", 200);
        Map<String, Object> consumerSettings = Map.of(
                "bootstrap.servers", bootstrap,
                "group.id", arguments[1],
                "isolation.level", "read_committed",
                "enable.auto.commit", false,
                "auto.offset.reset", "earliest",
                "session.timeout.ms", 6000,
                "heartbeat.interval.ms", 500,
                "fetch.max.wait.ms", 100,
                "reconnect.backoff.max.ms", 200);
        var producer = new KafkaProducer<>(producerSettings, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(consumerSettings, new StringDeserializer(), new StringDeserializer());
        retry(producer::initTransactions);
        consumer.subscribe(List.of(arguments[3]));

        int transactions = 0;
        while (true) {
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
            if (records.isEmpty()) continue;
            producer.beginTransaction();
            try {
                for (ConsumerRecord<String, String> record : records) {
                    producer.send(new ProducerRecord<>(output, record.key(), record.value().toUpperCase(Locale.ROOT)));
                }
                producer.flush();
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                if (++transactions % 5 != 0) {
                    retry(producer::commitTransaction);
                    continue;
                }
            } catch (KafkaException error) {
                System.err.println("aborting: " + error + ", caused by " + error.getCause());
            }
            // After a fatal error this throws, and the process exits.
            retry(producer::abortTransaction);
            records.partitions().forEach(partition -> consumer.seek(partition, records.records(partition).get(0).offset()));
        }
    }
}
