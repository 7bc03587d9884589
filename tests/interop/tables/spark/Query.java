import org.apache.iceberg.exceptions.ValidationException;
import org.apache.spark.sql.SparkSession;

/** For each table among the arguments, prints a line with all its rows as JSON, or else Spark's refusal. */
public class Query {
    public static void main(String[] tables) {
        var spark = SparkSession.builder()
                .master("local[1]")
                .config("spark.driver.host", "127.0.0.1")
                .config("spark.ui.enabled", false)
                // Iceberg would look for a Hive metastore.
                .config("spark.sql.catalog.default_iceberg", "org.apache.iceberg.spark.SparkCatalog")
                .config("spark.sql.catalog.default_iceberg.type", "hadoop")
                .config("spark.sql.catalog.default_iceberg.warehouse", "warehouse")
                .getOrCreate();
        for (var table : tables) {
            try {
                System.out.println("rows: " + spark.read().format("iceberg").load(table).toJSON().collectAsList());
            } catch (ValidationException refusal) {
                System.out.println(refusal.getMessage());
            }
        }
        spark.stop();
    }
}
