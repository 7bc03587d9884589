import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.runtime.state.StateSnapshotContext;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;

/**
 * Fault injection: lets a checkpoint complete, but keeps the sink that is chained to it from committing.
 *
 * <p>The subtask that finds the file {@code stall} removes it, and writes the checkpoint's number to {@code stalled}.
 */
final class Stall<T> extends AbstractStreamOperator<T> implements OneInputStreamOperator<T, T> {
    private static final long serialVersionUID = 1;

    private final String directory;

    Stall(String directory) {
        this.directory = directory;
    }

    @Override
    public void processElement(StreamRecord<T> record) {
        output.collect(record);
    }

    @Override
    public void snapshotState(StateSnapshotContext context) throws Exception {
        super.snapshotState(context);
        if (!Files.deleteIfExists(Path.of(directory, "stall"))) return;
        long checkpoint = context.getCheckpointId();
        // This precedes the checkpoint's completion notice in the task's mailbox.
        getContainingTask().getMailboxExecutorFactory().createExecutor(0).execute(() -> {
            Files.writeString(Path.of(directory, "stalled"), Long.toString(checkpoint));
            Thread.sleep(Long.MAX_VALUE);
        }, "stall");
    }
}
