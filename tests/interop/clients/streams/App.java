import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/** An instance that counts the values of the topic named like it, and stops all others at "poison". */
final class App implements AutoCloseable {
    final KafkaStreams streams;
    final List<String> errors = new CopyOnWriteArrayList<>();

    App(String name, String... settings) {
        this(name, new StreamsBuilder(), settings);
    }

    App(String name, StreamsBuilder builder, String... settings) {
        builder.<String, String>stream(name)
                .groupBy((key, value) -> {
                    if (value.equals("poison")) {
                        throw new IllegalStateException(value);
                    }
                    return value;
                })
                .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")));
        List<String> all = new ArrayList<>(List.of(
                "bootstrap.servers=" + System.getenv("A"), "application.id=" + name, "group.protocol=streams",
                "state.dir=state/" + UUID.randomUUID(), "commit.interval.ms=100", "metric.reporters=",
                "default.key.serde=" + Serdes.StringSerde.class.getName(),
                "default.value.serde=" + Serdes.StringSerde.class.getName()));
        all.addAll(List.of(settings));
        Properties properties = new Properties();
        all.forEach(it -> properties.put(it.split("=", 2)[0], it.split("=", 2)[1]));
        streams = new KafkaStreams(builder.build(), properties);
        streams.setUncaughtExceptionHandler(error -> {
            errors.add(error + " " + error.getCause());
            return errors.toString().contains("poison")
                    ? StreamThreadExceptionResponse.SHUTDOWN_APPLICATION : StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
    }

    Set<String> tasks(boolean active) {
        Set<String> ids = new TreeSet<>();
        for (var thread : streams.metadataForLocalThreads()) {
            (active ? thread.activeTasks() : thread.standbyTasks()).forEach(it -> ids.add(it.taskId().toString()));
        }
        return ids;
    }

    @Override
    public void close() {
        streams.close();
    }

    /** Runs until it is killed, or its parent is. */
    public static void main(String[] arguments) throws Exception {
        new App(arguments[0], "client.id=victim");
        System.in.read();
        Runtime.getRuntime().halt(1);
    }
}
