import java.nio.charset.StandardCharsets;
import org.rocksdb.*;

/**
 * `java BindingMaster.java DIRECTORY` writes and syncs rows with two-phase commit, and prints its
 * progress like the test master in C++. Two transactions are open at a time.
 */
public class BindingMaster {
  public static void main(String[] arguments) throws RocksDBException {
    RocksDB.loadLibrary();
    Options options = new Options().setCreateIfMissing(true);
    TransactionDB database = TransactionDB.open(options, new TransactionDBOptions(), arguments[0]);
    for (Transaction unfinished : database.getAllPreparedTransactions()) unfinished.rollback();
    long row = 0;
    while (database.get(bytes("row" + (row + 1))) != null) row++;
    System.out.println("open " + row);
    WriteOptions synced = new WriteOptions().setSync(true);
    for (; ; row += 2) {
      try (Transaction first = prepare(database, synced, row + 1);
          Transaction second = prepare(database, synced, row + 2)) {
        first.commit();
        second.commit();
      }
      System.out.println("ack " + (row + 2) + " ");
    }
  }

  private static Transaction prepare(TransactionDB database, WriteOptions options, long row)
      throws RocksDBException {
    Transaction transaction = database.beginTransaction(options);
    transaction.setName("transaction" + row);
    transaction.put(bytes("row" + row), bytes("value"));
    transaction.put(bytes("index" + row), bytes("value"));
    transaction.prepare();
    return transaction;
  }

  private static byte[] bytes(String text) {
    return text.getBytes(StandardCharsets.UTF_8);
  }
}
