import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeStreamsGroupsOptions;
import org.apache.kafka.clients.admin.StreamsGroupDescription;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.OffsetCommitRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.CopartitionGroup;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Subtopology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TopicInfo;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Topology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.OffsetCommitRequest;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.StreamsGroupHeartbeatRequest;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

/** Streams groups on the node $A, each scenario with a group and topics of its own. Run with -ea. */
public final class Scenarios {
    static final String ADDRESS = System.getenv("A");
    static final Admin ADMIN = Admin.create(Map.of("bootstrap.servers", ADDRESS));
    final String name;

    Scenarios(String name) {
        this.name = name;
    }

    public static void main(String[] names) throws Exception {
        List<Callable<Boolean>> all = new ArrayList<>();
        for (String name : names) {
            all.add(() -> {
                try {
                    Scenarios.class.getDeclaredMethod(name).invoke(new Scenarios(name));
                    return true;
                } catch (ReflectiveOperationException error) {
                    System.out.println("FAILED: " + name);
                    error.getCause().printStackTrace(System.out);
                    return false;
                }
            });
        }
        boolean passed = true;
        for (var result : Executors.newFixedThreadPool(4).invokeAll(all)) {
            passed &= result.get();
        }
        Runtime.getRuntime().halt(passed ? 0 : 1);
    }

    void sh(String script) throws Exception {
        var process = new ProcessBuilder("bash", "-ec", "T=" + name + "; source prelude.sh; " + script).redirectErrorStream(true).start();
        String said = new String(process.getInputStream().readAllBytes());
        assert process.waitFor() == 0 : said;
    }

    static void until(Callable<Boolean> holds) throws Exception {
        Exception last = null;
        for (long start = System.nanoTime(); System.nanoTime() - start < 90e9; Thread.sleep(100)) {
            try {
                if (holds.call()) {
                    return;
                }
            } catch (Exception error) {
                last = error;
            }
        }
        throw new AssertionError("timed out", last);
    }

    StreamsGroupDescription group() throws Exception {
        return ADMIN.describeStreamsGroups(List.of(name)).all().get().get(name);
    }

    /** Waits for a stable group, and returns each task's client by role, such as "standby 1_0". */
    Map<String, String> settle(int members) throws Exception {
        Map<String, String> owners = new HashMap<>();
        until(() -> {
            var group = group();
            Set<String> held = new HashSet<>();
            owners.clear();
            for (var member : group.members()) {
                Map.of("active ", member.assignment().activeTasks(), "standby ", member.assignment().standbyTasks())
                        .forEach((role, rows) -> rows.forEach(row -> row.partitions().forEach(partition -> {
                            String task = row.subtopologyId() + "_" + partition;
                            assert held.add(member.processId() + task) : group;
                            assert owners.put(role + task, member.clientId()) == null || role.equals("standby ") : group;
                        })));
            }
            return group.groupState() == GroupState.STABLE && group.members().size() == members;
        });
        return owners;
    }

    static Long count(App app, String key) {
        var store = StoreQueryParameters.fromNameAndType("counts", QueryableStoreTypes.<String, Long>keyValueStore());
        return app.streams.store(store).get(key);
    }

    static void expectCount(App app, String key, long count) throws Exception {
        until(() -> count(app, key) == count);
    }

    static void expectError(App app, String text) throws Exception {
        until(() -> app.streams.state() == KafkaStreams.State.ERROR);
        assert app.errors.toString().contains(text) : app.errors;
    }

    static Set<Errors> call(AbstractRequest request) throws Exception {
        var header = new RequestHeader(request.apiKey(), request.version(), "raw", 1);
        try (var socket = new Socket(ADDRESS.split(":")[0], Integer.parseInt(ADDRESS.split(":")[1]))) {
            byte[] bytes = request.serializeWithHeader(header).array();
            new DataOutputStream(socket.getOutputStream()).writeInt(bytes.length);
            socket.getOutputStream().write(bytes);
            var in = new DataInputStream(socket.getInputStream());
            return AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header).errorCounts().keySet();
        }
    }

    static long moved(Map<String, String> before, Map<String, String> after) {
        return before.keySet().stream().filter(it -> it.startsWith("active") && !before.get(it).equals(after.get(it))).count();
    }

    void s02FewTasksMove() throws Exception {
        sh("a topic create $T -p 6; a group alter $T -c streams.num.standby.replicas=1");
        try (var first = new App(name, "num.stream.threads=2")) {
            var owners = settle(2);
            try (var second = new App(name)) {
                assert moved(owners, settle(3)) == 4;
                until(() -> first.tasks(true).size() == 8 && second.tasks(true).size() == 4 && second.tasks(false).size() == 4);
                owners = settle(3);
            }
            assert moved(owners, settle(2)) == 4;
        }
    }

    void s02EachStageIsSpread() throws Exception {
        sh("a topic create $T -p 4; a topic create $T-in -p 4");
        Callable<App> start = () -> {
            var builder = new StreamsBuilder();
            builder.<String, String>stream(name + "-in").to(name);
            return new App(name, builder);
        };
        try (var first = start.call(); var second = start.call()) {
            until(() -> first.tasks(true).size() == 6 && second.tasks(true).size() == 6);
            var stages = first.tasks(true).stream().map(it -> it.split("_")[0]).toList();
            assert stages.equals(List.of("0", "0", "1", "1", "2", "2")) : first.tasks(true);
        }
    }

    void s03StandbysTakeOver() throws Exception {
        sh("a topic create $T -p 6; a group alter $T -c streams.num.standby.replicas=1");
        var victim = new ProcessBuilder("bash", "-c", "exec java $QUICK_JVM -cp \"$0\" App $1", System.getProperty("java.class.path"), name)
                .redirectError(ProcessBuilder.Redirect.DISCARD).start();
        try (var first = new App(name); var second = new App(name)) {
            var before = settle(3);
            victim.destroyForcibly();
            var after = settle(2);
            var lost = IntStream.range(0, 6).filter(it -> before.get("active 1_" + it).startsWith("victim")).boxed().toList();
            assert lost.size() == 2 && lost.stream().allMatch(it -> after.get("active 1_" + it).equals(before.get("standby 1_" + it)));
            until(() -> first.tasks(true).size() + second.tasks(true).size() == 12);
        }
    }

    void s04MissingAndGrownSources() throws Exception {
        expectError(new App(name), "MissingSourceTopicException");
        sh("a topic create $T -p 2; put a k:word");
        try (var app = new App(name)) {
            expectCount(app, "word", 1);
            sh("a topic alter $T -p 3");
            expectError(app, "needs 3");
        }
        sh("a topic alter $T-counts-changelog -p 3; a topic alter $T-counts-repartition -p 3");
        until(() -> group().members().isEmpty());
        try (var app = new App(name, "topic.segment.ms=3600000")) {
            until(() -> app.tasks(true).size() == 6);
        }
        sh("a topic alter $T -p 4");
        until(() -> group().members().isEmpty());
        sh("java $QUICK_JVM -cp \"$JARS\" org.apache.kafka.tools.StreamsResetter --bootstrap-server $A --application-id $T --input-topics $T");
        try (var app = new App(name)) {
            until(() -> app.tasks(true).size() == 8);
        }
    }

    void s04Joins() throws Exception {
        Callable<App> start = () -> {
            var builder = new StreamsBuilder();
            var right = builder.<String, String>table(name + "-right", Materialized.as(Stores.inMemoryKeyValueStore("right")));
            builder.<String, String>stream(name + "-left").join(right, (a, b) -> a + b).to(name);
            // A foreign-key join makes a cycle of subtopologies.
            builder.<String, String>table(name + "-foreign").join(right, (String value) -> value, (a, b) -> a + b).toStream().to(name);
            return new App(name, builder, "default.dsl.store=in_memory");
        };
        sh("a topic create $T $T-left $T-foreign -p 3; a topic create $T-right -p 4");
        expectError(start.call(), "equal partition counts");
        sh("a topic alter $T-left -p 4; T=$T-right put a k:v; T=$T-foreign put a x:k");
        try (var app = start.call()) {
            // Both sides of a foreign-key join can emit the same result.
            until(() -> Set.of(1L, 2L).contains(count(app, "kv")));
        }
    }

    void s04NoRightToCreate() throws Exception {
        String rule = " --user ANONYMOUS --cluster --topic $T-counts-changelog";
        sh("a topic create $T; put a k:word; a acl add --operation all" + rule + "; a acl add --deny --operation create" + rule);
        try (var app = new App(name)) {
            until(() -> group().groupState() == GroupState.NOT_READY);
            sh("says missing.*$T-counts-changelog a group describe $T; a acl remove --yes --deny --operation create" + rule);
            expectCount(app, "word", 1);
        }
    }

    /** Runs once before and once after the test restarts the node. */
    void s05ProtocolsTakeTurns() throws Exception {
        sh("a topic create $T -p 1 --if-not-exists");
        for (String protocol : List.of("classic", "streams")) {
            sh("put a k:word");
            long count = ADMIN.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get()
                    .getOrDefault(new TopicPartition(name, 0), new OffsetAndMetadata(0)).offset() + 1;
            try (var app = new App(name, "group.protocol=" + protocol, "session.timeout.ms=6000", "heartbeat.interval.ms=500")) {
                expectCount(app, "word", count);
            }
            sh("soon says '" + protocol + ", Empty' a group describe $T; is '" + count + " " + count + "' position a $T");
        }
    }

    @SuppressWarnings("removal")
    void s06StaticMembersAndFencing() throws Exception {
        sh("a topic create $T -p 2");
        String[] fixed = {"group.instance.id=fixed", "client.id=fixed"};
        try (var other = new App(name)) {
            var app = new App(name, fixed);
            var before = settle(2);
            var old = group().members().stream().filter(it -> it.instanceId().isPresent()).findAny().orElseThrow();
            app.close();
            try (var again = new App(name, fixed)) {
                until(() -> again.tasks(true).size() == 2 && other.tasks(true).size() == 2);
                assert settle(2).equals(before);
            }
            var topic = new OffsetCommitRequestData.OffsetCommitRequestTopic().setName(name)
                    .setPartitions(List.of(new OffsetCommitRequestData.OffsetCommitRequestPartition()));
            var commit = new OffsetCommitRequestData().setGroupId(name).setMemberId(old.memberId())
                    .setGenerationIdOrMemberEpoch(old.memberEpoch()).setTopics(List.of(topic));
            assert call(new OffsetCommitRequest(commit, (short) 9)).equals(Set.of(Errors.UNKNOWN_MEMBER_ID));
            Map<String, Object> settings = Map.of("bootstrap.servers", ADDRESS, "transactional.id", name);
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                producer.initTransactions();
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(Map.of(new TopicPartition(name, 0), new OffsetAndMetadata(9)),
                        new ConsumerGroupMetadata(name, old.memberEpoch(), old.memberId(), Optional.empty()));
                assert false : "a fenced member has committed";
            } catch (CommitFailedException expected) {
                assert other.errors.isEmpty();
            }
        }
    }

    void s07OneMemberStopsAll() throws Exception {
        sh("a topic create $T -p 2");
        try (var first = new App(name); var second = new App(name)) {
            settle(2);
            sh("put a k:poison");
            expectError(first, "");
            expectError(second, "");
        }
        sh("soon a group seek $T -t $T --to latest; put a k:word");
        try (var app = new App(name)) {
            expectCount(app, "word", 1);
        }
    }

    void s08EveryInstanceFindsEachKey() throws Exception {
        sh("a topic create $T -p 6; put a k:{0..19}");
        List<App> apps = new ArrayList<>();
        for (int port = 1; port <= 2; port++) {
            apps.add(new App(name, "application.server=localhost:" + port, "num.stream.threads=2"));
            settle(2 * port);
            until(() -> apps.stream().allMatch(it -> it.tasks(true).size() == 12 / apps.size()));
            for (String key : IntStream.range(0, 20).mapToObj(Integer::toString).toList()) {
                for (App asker : apps) {
                    App[] owner = {null};
                    until(() -> {
                        var found = asker.streams.queryMetadataForKey("counts", key, new StringSerializer());
                        owner[0] = apps.get(found.activeHost().port() - 1);
                        return owner[0].tasks(true).contains("1_" + found.partition());
                    });
                    expectCount(owner[0], key, 1);
                }
            }
        }
        apps.forEach(App::close);
    }

    Subtopology part(int id) {
        return new Subtopology().setSubtopologyId("" + id).setSourceTopics(List.of(name))
                .setStateChangelogTopics(List.of(new TopicInfo().setName(name + "-log")));
    }

    /** The library cannot build these, so they are sent with its request classes. */
    void s09BadTopologiesCreateNothing() throws Exception {
        sh("a topic create $T");
        var loop = new TopicInfo().setName(name + "-loop");
        for (var parts : List.of(
                List.of(part(0).setSourceTopics(List.of()).setRepartitionSourceTopics(List.of(loop)).setRepartitionSinkTopics(List.of(loop.name()))),
                IntStream.range(0, 5000).mapToObj(this::part).toList(),
                List.of(part(0).setRepartitionSourceTopics(List.of(loop.duplicate().setPartitions(Integer.MAX_VALUE)))),
                List.of(part(0).setCopartitionGroups(List.of(new CopartitionGroup().setSourceTopics(List.of((short) 1))))),
                List.of(part(0), part(1).setStateChangelogTopics(List.of(new TopicInfo().setName("__consumer_offsets")))))) {
            var join = new StreamsGroupHeartbeatRequestData().setGroupId(name).setMemberId("m").setRebalanceTimeoutMs(1000)
                    .setActiveTasks(List.of()).setStandbyTasks(List.of()).setWarmupTasks(List.of()).setTopology(new Topology().setSubtopologies(parts));
            assert call(new StreamsGroupHeartbeatRequest(join, (short) 1)).equals(Set.of(Errors.STREAMS_INVALID_TOPOLOGY));
        }
        sh("[[ $(a topic list) != *$T-* && $(a group list) != *$T* ]]");
    }

    void s10ToolsBackupsAndMirrors() throws Exception {
        sh("a topic create $T -p 1; put a k:word; mirror");
        try (var app = new App(name)) {
            expectCount(app, "word", 1);
            sh("says \"$T +streams\" a group list; says '0_0.*1_0' a group describe $T -m; fails member a group delete $T");
            sh("says '\"active_tasks\":.\"0_0\"' curl -s http://$CONSOLE/api/v1/group?id=$T");
            String tool = "java $QUICK_JVM -cp \"$JARS\" org.apache.kafka.tools.streams.StreamsGroupCommand --bootstrap-server $A --group $T --describe";
            sh("says \"$T-counts-repartition +0\" " + tool);
            var options = new DescribeStreamsGroupsOptions().includeTopologyDescription(true);
            until(() -> ADMIN.describeStreamsGroups(List.of(name), options).all().get().get(name).topologyDescription().orElseThrow().subtopologies().size() == 2);
        }
        for (String copy : List.of("m promote; m delete", "b group delete $T; b topic delete $T{,-counts-changelog,-counts-repartition}; "
                + "a cluster backup saved -t \"$T*\"; b cluster restore saved")) {
            sh(copy + "; is '1 1' position b $T; put b k:word");
            try (var app = new App(name, "bootstrap.servers=" + System.getenv("B"))) {
                expectCount(app, "word", 2);
            }
        }
    }
}
