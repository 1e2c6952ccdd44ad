import java.nio.charset.StandardCharsets;
import java.util.Properties;
import org.rocksdb.*;

/**
 * `java WriteTables.java ROWS [DIRECTORY OPTIONS]...` creates a database for each pair, with the
 * column family options `name=value name=value`. It flushes the rows with a range deletion, and
 * then a table that has only a range deletion.
 */
public class WriteTables {
  public static void main(String[] arguments) throws RocksDBException {
    RocksDB.loadLibrary();
    for (int at = 1; at < arguments.length; at += 2)
      write(arguments[at], arguments[at + 1], Integer.parseInt(arguments[0]));
  }

  private static void write(String directory, String settings, int rows) throws RocksDBException {
    Properties properties = new Properties();
    for (String setting : settings.split(" ")) {
      String[] parts = setting.split("=", 2);
      properties.setProperty(parts[0], parts[1]);
    }
    ColumnFamilyOptions family = ColumnFamilyOptions.getColumnFamilyOptionsFromProps(properties);
    if (family == null) throw new IllegalArgumentException(settings);
    Options options = new Options(new DBOptions().setCreateIfMissing(true), family);
    try (RocksDB database = RocksDB.open(options, directory)) {
      for (int row = 0; row < rows; row++)
        database.put(key(row), bytes(("value " + row * 7919 + " ").repeat(1 + row % 20)));
      for (int row = 10; row <= 30; row += 20) {
        database.deleteRange(key(row), key(row + 5));
        database.flush(new FlushOptions().setWaitForFlush(true));
      }
    }
  }

  /** Keys that repeat themselves make an index worth compressing. */
  private static byte[] key(int row) {
    return bytes(String.format("%08d", row / 3) + "/directory".repeat(3) + row % 3);
  }

  private static byte[] bytes(String text) {
    return text.getBytes(StandardCharsets.UTF_8);
  }
}
