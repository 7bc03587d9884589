import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/** Reads lines of a schema, a tab and a value in Avro's JSON encoding. Prints each datum in hex. */
public final class AvroValues {
    /** The JSON decoder has no NaN, so this number stands for it. */
    private static final Double NAN = 12345.5;

    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] pair = line.split("\t");
            Schema schema = new Schema.Parser().parse(pair[0]);
            String json = pair[1].replaceAll("\"(-?)Infinity\"", "$11e999").replace("\"NaN\"", NAN.toString());
            Object value = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().jsonDecoder(schema, json));
            ByteArrayOutputStream bytes = new ByteArrayOutputStream();
            new GenericDatumWriter<Object>(schema) {
                @Override
                protected void write(Schema type, Object datum, Encoder out) throws IOException {
                    super.write(type, NAN.equals(datum) ? (Object) Double.NaN : datum, out);
                }
            }.write(value, EncoderFactory.get().directBinaryEncoder(bytes, null));
            System.out.println(HexFormat.of().formatHex(bytes.toByteArray()));
        }
    }
}
