import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.StreamSupport;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.PartitionSpecParser;
import org.apache.iceberg.SchemaParser;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.expressions.ExpressionParser;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.iceberg.util.ByteBuffers;

/** Scans, creates or alters a local table for each line of JSON on its input, and prints one line. readers.py drives it. */
public class Scan {
    private static final HadoopTables TABLES = new HadoopTables(new Configuration(false));

    public static void main(String[] arguments) throws IOException {
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            Map<String, Object> response;
            try {
                response = Map.of("rows", respond(json.readTree(line)));
            } catch (IOException | RuntimeException error) {
                var trace = new StringWriter();
                error.printStackTrace(new PrintWriter(trace));
                response = Map.of("error", trace.toString());
            }
            System.out.write(json.writeValueAsBytes(response));
            System.out.println();
        }
        System.exit(0);
    }

    private static List<Object> respond(JsonNode request) throws IOException {
        var location = request.get("table").asText();
        if (request.has("schema")) {
            var schema = SchemaParser.fromJson(request.get("schema"));
            TABLES.create(schema, PartitionSpecParser.fromJson(schema, request.get("spec")), location);
            return List.of();
        }
        var table = TABLES.load(location);
        if (request.has("rename")) {
            table.updateSchema().renameColumn(request.get("rename").asText(), request.get("to").asText()).commit();
            return List.of();
        }
        if (request.has("drop")) {
            table.updateSchema().deleteColumn(request.get("drop").asText()).commit();
            return List.of();
        }
        var scan = IcebergGenerics.read(table);
        if (request.hasNonNull("where")) {
            scan = scan.where(ExpressionParser.fromJson(request.get("where").toString(), table.schema()));
        }
        if (request.hasNonNull("columns")) {
            var names = StreamSupport.stream(request.get("columns").spliterator(), false);
            scan = scan.select(names.map(JsonNode::asText).toList());
        }
        try (var rows = scan.build()) {
            return StreamSupport.stream(rows.spliterator(), false).map(Scan::plain).toList();
        }
    }

    /** Primitive values become text, and maps become lists of pairs. */
    private static Object plain(Object value) {
        if (value instanceof Record record) {
            var members = new LinkedHashMap<String, Object>();
            record.struct().fields().forEach(field -> members.put(field.name(), plain(record.getField(field.name()))));
            return members;
        } else if (value instanceof List<?> list) {
            return list.stream().map(Scan::plain).toList();
        } else if (value instanceof Map<?, ?> map) {
            return map.entrySet().stream().map(it -> new Object[] {plain(it.getKey()), plain(it.getValue())}).toList();
        } else if (value instanceof ByteBuffer buffer) {
            return plain(ByteBuffers.toByteArray(buffer));
        } else if (value instanceof byte[] bytes) {
            return HexFormat.of().formatHex(bytes);
        } else if (value instanceof Float number) {
            return plain(number.doubleValue());
        }
        return value == null ? null : value.toString();
    }
}
