import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * The Java consumer as a member of a group, until SIGTERM.
 *
 * <p>{@code Member BOOTSTRAP GROUP TOPIC SETTING=VALUE…}; what it prints stands in members.rs.
 */
public final class Member implements ConsumerRebalanceListener {
    private static volatile boolean stopped;

    private final KafkaConsumer<String, String> consumer;
    /** The next offset of each partition whose records were handled and not yet committed. */
    private final Map<TopicPartition, OffsetAndMetadata> handled = new HashMap<>();
    private final Set<TopicPartition> owned = new HashSet<>();

    private Member(Properties settings) {
        consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static void say(String words) {
        System.out.println(System.currentTimeMillis() + " " + words);
    }

    private static void say(String word, Collection<TopicPartition> partitions) {
        TreeSet<Integer> numbers = new TreeSet<>();
        partitions.forEach(partition -> numbers.add(partition.partition()));
        StringBuilder words = new StringBuilder(word);
        numbers.forEach(number -> words.append(' ').append(number));
        say(words.toString());
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        owned.addAll(partitions);
        say("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        commit();
        // Also after a failed commit: a later one would overwrite the next owner's offsets.
        handled.keySet().removeAll(partitions);
        owned.removeAll(partitions);
        say("revoked", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        handled.keySet().removeAll(partitions);
        owned.removeAll(partitions);
        say("lost", partitions);
    }

    /** Commits what was handled. What fails is handled again by the next owner, or committed later. */
    private void commit() {
        if (handled.isEmpty()) return;
        Map<TopicPartition, OffsetAndMetadata> offsets = Map.copyOf(handled);
        try {
            consumer.commitSync(offsets);
            offsets.forEach((partition, offset) -> say("committed " + partition.partition() + " " + offset.offset()));
            handled.clear();
        } catch (KafkaException error) {
            say("failed " + error);
        }
    }

    private void run(String topic) {
        try (consumer) {
            consumer.subscribe(List.of(topic), this);
            consume();
        } catch (IllegalStateException error) {
            // The new consumer's background thread may take a partition away right while poll() moves
            // its position ("No current assignment for partition"). What poll() had gathered by then is
            // gone, so that only another consumer, from the committed offsets on, gets it all.
            say("failed " + error);
            say("lost", owned);
        }
    }

    private void consume() {
        while (!stopped) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(200))) {
                say("handled " + record.partition() + " " + record.offset() + " " + record.value().split(" ")[2]);
                handled.put(
                        new TopicPartition(record.topic(), record.partition()),
                        new OffsetAndMetadata(record.offset() + 1));
            }
            commit();
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("group.id", arguments[1]);
        settings.put("enable.auto.commit", "false");
        settings.put("auto.offset.reset", "earliest");
        for (int n = 3; n < arguments.length; n++) {
            String[] pair = arguments[n].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopped = true;
            try {
                main.join();
            } catch (InterruptedException error) {
                Thread.currentThread().interrupt();
            }
        }));
        while (!stopped) new Member(settings).run(arguments[2]);
    }
}
