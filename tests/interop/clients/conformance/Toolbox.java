import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.EOFException;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.kafka.common.utils.internals.Exit;
import org.apache.kafka.tools.consumer.ConsoleConsumer;

/**
 * Runs Apache Kafka's command line tools one after the other: most of them take less time than a JVM takes to start.
 *
 * <p>Comes in, for each run: how many words, and each word; the first is the class. Goes out: the exit code, what the
 * tool printed, and what it complained about. Numbers have four bytes, and stand before texts as their length.
 * As in a shell, the words may end with {@code < FILE}.
 */
public final class Toolbox {
    /** A tool wants to end. An error, since tools catch exceptions. */
    private static final class Ended extends Error {
        private static final long serialVersionUID = 1;
    }

    /** Where a tool prints. Tools keep the stream that they find at first, so it stays the same for all of them. */
    private static final class Paper extends OutputStream {
        private ByteArrayOutputStream sheet = new ByteArrayOutputStream();

        @Override
        public synchronized void write(int one) {
            sheet.write(one);
        }

        @Override
        public synchronized void write(byte[] bytes, int from, int count) {
            sheet.write(bytes, from, count);
        }

        synchronized byte[] take() {
            byte[] written = sheet.toByteArray();
            sheet = new ByteArrayOutputStream();
            return written;
        }
    }

    /** What the tool that runs wanted to end with first; what it says while it ends does not count. */
    private static Integer code;

    /** The shutdown hooks of the tool that runs. The console producer sends its last records in one. */
    private static final List<Runnable> HOOKS = new ArrayList<>();

    private Toolbox() {}

    private static byte[] text(DataInputStream from) throws IOException {
        return from.readNBytes(from.readInt());
    }

    private static void put(DataOutputStream to, byte[] text) throws IOException {
        to.writeInt(text.length);
        to.write(text);
    }

    private static void end(int status, String message) {
        code = code == null ? status : code;
        throw new Ended();
    }

    private static int run(String[] words) throws ReflectiveOperationException, IOException {
        code = null;
        // The console consumer counts its records in a static variable.
        var count = ConsoleConsumer.class.getDeclaredField("messageCount");
        count.setAccessible(true);
        count.setInt(null, 0);
        boolean hasInput = words.length > 2 && words[words.length - 2].equals("<");
        String[] arguments = Arrays.copyOfRange(words, 1, words.length - (hasInput ? 2 : 0));
        try (InputStream input = hasInput ? new FileInputStream(words[words.length - 1]) : InputStream.nullInputStream()) {
            System.setIn(input);
            Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (InvocationTargetException failed) {
            if (code == null) {
                failed.getCause().printStackTrace();
                return 1;
            }
        } finally {
            HOOKS.forEach(Runnable::run);
            HOOKS.clear();
        }
        return code == null ? 0 : code;
    }

    public static void main(String[] unused) throws Exception {
        DataInputStream orders = new DataInputStream(new BufferedInputStream(System.in));
        DataOutputStream answers = new DataOutputStream(System.out);
        Paper said = new Paper();
        Paper complained = new Paper();
        System.setOut(new PrintStream(said, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(complained, true, StandardCharsets.UTF_8));
        Exit.setExitProcedure(Toolbox::end);
        Exit.setHaltProcedure(Toolbox::end);
        Exit.setShutdownHookAdder((name, hook) -> HOOKS.add(hook));
        while (true) {
            String[] words;
            try {
                words = new String[orders.readInt()];
            } catch (EOFException done) {
                // Threads that tools left behind must not keep this alive.
                Runtime.getRuntime().halt(0);
                return;
            }
            for (int at = 0; at < words.length; at++) {
                words[at] = new String(text(orders), StandardCharsets.UTF_8);
            }
            answers.writeInt(run(words));
            put(answers, said.take());
            put(answers, complained.take());
            answers.flush();
        }
    }
}
