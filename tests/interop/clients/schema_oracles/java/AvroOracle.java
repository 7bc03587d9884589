import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.SchemaCompatibility.SchemaCompatibilityType;

/**
 * Reads a file with a reader's and a writer's schema on each line, separated by a tab. For each, it
 * prints a verdict, a tab, and the reader as Avro prints it or the cause of its refusal.
 */
public final class AvroOracle {
    public static void main(String[] arguments) throws Exception {
        PrintStream out = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] pair = line.split("\t");
            try {
                Schema reader = parse(pair[0]);
                out.println((reads(reader, pair[1]) ? "compatible\t" : "incompatible\t") + reader);
            } catch (RuntimeException error) {
                out.println("invalid\t" + error.toString().replace('\n', ' '));
            }
        }
        out.flush();
    }

    private static Schema parse(String text) {
        return new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true).parse(text);
    }

    private static boolean reads(Schema reader, String writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, parse(writer)).getType()
                    == SchemaCompatibilityType.COMPATIBLE;
        } catch (RuntimeException error) {
            // The writer is invalid, or a field's aliases match several of its fields.
            return false;
        }
    }
}
