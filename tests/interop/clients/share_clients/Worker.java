import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a share group. {@code Worker BOOTSTRAP GROUP TOPIC}; workers.rs describes the jobs and the output. */
public final class Worker {
    private Worker() {}

    private static AcknowledgeType handle(ConsumerRecord<String, String> job) throws InterruptedException {
        int count = job.deliveryCount().orElseThrow();
        System.out.println("got " + job.key() + " " + count);
        if (job.value().equals("hang") && count == 1) {
            Thread.sleep(Long.MAX_VALUE);
        }
        if (job.value().equals("retry") && count == 1) {
            return AcknowledgeType.RELEASE;
        }
        return job.value().equals("reject") ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    public static void main(String[] words) throws InterruptedException {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", words[0],
                "group.id", words[1],
                "share.acknowledgement.mode", "explicit",
                "fetch.max.wait.ms", 200,
                "reconnect.backoff.max.ms", 200);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(words[2]));
        while (true) {
            List<String> accepted = new ArrayList<>();
            try {
                for (ConsumerRecord<String, String> job : consumer.poll(Duration.ofMillis(200))) {
                    AcknowledgeType type = handle(job);
                    consumer.acknowledge(job, type);
                    if (type == AcknowledgeType.ACCEPT) {
                        accepted.add(job.key());
                    }
                }
                if (consumer.commitSync().values().stream().noneMatch(error -> error.isPresent())) {
                    accepted.forEach(key -> System.out.println("confirmed " + key));
                }
            } catch (RetriableException error) {
                System.err.println(error);
            }
        }
    }
}
