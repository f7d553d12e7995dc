import java.time.Duration;
import java.util.Scanner;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.exceptions.JedisException;
import redis.clients.jedis.executors.RetryableCommandExecutor;
import redis.clients.jedis.providers.PooledConnectionProvider;

/** An application with Jedis. See ../harness/applications.rs. */
final class Application {
  private static void check(RedisClient client, int number) {
    String found = client.get("java:" + number);
    if (!String.valueOf(number).equals(found)) {
      System.out.println("wrong: " + number + " is " + found);
    }
  }

  public static void main(String[] arguments) throws InterruptedException {
    var address = new HostAndPort(arguments[0], Integer.parseInt(arguments[1]));
    var config =
        DefaultJedisClientConfig.builder()
            .connectionTimeoutMillis(200)
            .socketTimeoutMillis(1000)
            .build();
    var pool = new PooledConnectionProvider(address, config);
    var builder =
        RedisClient.builder()
            .clientConfig(config)
            .connectionProvider(pool)
            .commandExecutor(new RetryableCommandExecutor(pool, 20, Duration.ofSeconds(10)));
    var untilEnd = new Thread(() -> new Scanner(System.in).hasNext());
    untilEnd.start();
    try (var client = builder.build()) {
      int written = 0;
      for (; untilEnd.isAlive(); Thread.sleep(20)) {
        try {
          client.set("java:" + written, String.valueOf(written));
          check(client, written);
          written++;
          System.out.println("ok");
        } catch (JedisException error) {
          System.out.println("error: " + error.getMessage());
        }
      }
      for (int number = 0; number < written; number++) {
        check(client, number);
      }
    }
  }
}
