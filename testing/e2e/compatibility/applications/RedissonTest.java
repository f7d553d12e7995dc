import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.redisson.Redisson;
import org.redisson.api.BatchOptions;
import org.redisson.api.RBatch;
import org.redisson.api.RBucket;
import org.redisson.api.RLock;
import org.redisson.api.RTransaction;
import org.redisson.api.RedissonClient;
import org.redisson.api.TransactionOptions;
import org.redisson.config.Config;

/** Redisson's locks and transactions, between two clients that are given only a URL. */
public final class RedissonTest {
  private static final int LOCKS = 300;
  private static final int THREADS = 4;
  private static final int ROUNDS = 25;
  private static final Duration LEASE = Duration.ofMillis(new Config().getLockWatchdogTimeout());

  private final RedissonClient first = connect();
  private final RedissonClient second = connect();

  public static void main(String[] arguments) throws Exception {
    RedissonTest test = new RedissonTest();
    try {
      test.locksExcludeEachOther();
      test.transactionsCommitOrRollBack();
      test.batchesAreAtomic();
      test.theWatchdogRenewsEveryLock();
    } finally {
      test.first.shutdown();
      test.second.shutdown();
    }
  }

  /** The watchdog renews many locks in one script, and only logs its errors. */
  private void theWatchdogRenewsEveryLock() throws InterruptedException {
    // The last two share a slot of Redis Cluster, by which the watchdog groups locks.
    List<String> names =
        IntStream.concat(IntStream.range(-LOCKS, 0), IntStream.of(198, 2160))
            .mapToObj(number -> "order:" + number)
            .toList();
    names.forEach(name -> first.getLock(name).lock());
    // This key expires after every lock that is not renewed.
    RBucket<Integer> timer = first.getBucket("timer");
    timer.set(0, LEASE);
    while (timer.isExists()) {
      Thread.sleep(100);
    }
    Assertions.assertEquals(
        0L, names.stream().filter(name -> second.getLock(name).tryLock()).count());
    names.forEach(name -> first.getLock(name).unlock());
    Assertions.assertEquals(true, names.stream().allMatch(name -> second.getLock(name).tryLock()));
  }

  private void locksExcludeEachOther() throws Exception {
    List<RLock> locks =
        List.of(
            first.getLock("plain"),
            first.getFairLock("fair"),
            first.getFencedLock("fenced"),
            first.getReadWriteLock("shared").writeLock(),
            first.getMultiLock(first.getLock("left"), first.getLock("right")));
    RBucket<Integer> counter = second.getBucket("counter");
    for (RLock lock : locks) {
      counter.set(0);
      concurrently(
          () -> {
            lock.lock();
            counter.set(counter.get() + 1);
            lock.unlock();
          });
      Assertions.assertEquals(THREADS * ROUNDS, counter.get());
    }
  }

  private void transactionsCommitOrRollBack() {
    TransactionOptions options = TransactionOptions.defaults().timeout(1, TimeUnit.MINUTES);
    for (boolean commits : List.of(false, true)) {
      RTransaction transaction = first.createTransaction(options);
      transaction.getBucket("invoice").set("paid");
      transaction.getMap("stock").put("apples", 7);
      transaction.getSet("customers").add("ada");
      Assertions.assertEquals(0L, second.getKeys().countExists("invoice", "stock", "customers"));
      if (commits) {
        transaction.commit();
      } else {
        transaction.rollback();
      }
    }
    Assertions.assertEquals("paid", second.getBucket("invoice").get());
    Assertions.assertEquals(7, second.getMap("stock").get("apples"));
    Assertions.assertEquals(true, second.getSet("customers").contains("ada"));
  }

  private void batchesAreAtomic() throws Exception {
    BatchOptions options =
        BatchOptions.defaults().executionMode(BatchOptions.ExecutionMode.IN_MEMORY_ATOMIC);
    concurrently(
        () -> {
          RBatch batch = first.createBatch(options);
          for (int page = 0; page < 10; page++) {
            batch.getAtomicLong("views:" + page).incrementAndGetAsync();
          }
          Assertions.assertEquals(1L, batch.execute().getResponses().stream().distinct().count());
        });
    Assertions.assertEquals((long) THREADS * ROUNDS, second.getAtomicLong("views:0").get());
  }

  private static void concurrently(Runnable round) throws Exception {
    ExecutorService threads = Executors.newFixedThreadPool(THREADS);
    try {
      Callable<Object> task = Executors.callable(round);
      for (Future<Object> result : threads.invokeAll(Collections.nCopies(THREADS * ROUNDS, task))) {
        result.get();
      }
    } finally {
      threads.shutdownNow();
    }
  }

  private static RedissonClient connect() {
    Config config = new Config();
    config.useSingleServer().setAddress(System.getenv("RINGKV_URL"));
    return Redisson.create(config);
  }
}
