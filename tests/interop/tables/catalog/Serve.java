import java.io.File;
import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.iceberg.Files;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/** Serves Iceberg's reference catalog on loopback. The arguments are a port and a directory. */
public class Serve {
    public static void main(String[] arguments) throws Exception {
        var catalog = new JdbcCatalog(properties -> new LocalFiles(), null, true);
        var database = "jdbc:sqlite:" + arguments[1] + "/catalog.db?synchronous=OFF";
        catalog.initialize("lake", Map.of("uri", database, "warehouse", arguments[1], "clients", "1"));
        var context = new ServletContextHandler();
        context.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(catalog)), "/*");
        var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])));
        server.setHandler(context);
        server.start();
        System.out.println("ready");
    }

    /** Hadoop's local file system would start a process for each file. */
    private static class LocalFiles implements FileIO {
        @Override
        public InputFile newInputFile(String path) {
            return Files.localInput(path);
        }

        @Override
        public OutputFile newOutputFile(String path) {
            return Files.localOutput(path);
        }

        @Override
        public void deleteFile(String path) {
            new File(path).delete();
        }

        @Override
        public Map<String, String> properties() {
            return Map.of();
        }
    }
}
