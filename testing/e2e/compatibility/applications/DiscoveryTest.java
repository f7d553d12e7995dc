import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.RedisClusterClient;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;

/** Jedis, Lettuce and Redisson in their cluster and Sentinel modes. */
public final class DiscoveryTest {
  private static final String URL = System.getenv("RINGKV_URL");
  private static final String HOST = URI.create(URL).getHost();
  private static final int PORT = URI.create(URL).getPort();

  public static void main(String[] arguments) {
    jedis();
    lettuce();
    Config cluster = new Config();
    cluster.useClusterServers().addNodeAddress(URL);
    redisson(cluster);
    Config sentinel = new Config();
    // Redisson otherwise insists on two Sentinels.
    sentinel
        .useSentinelServers()
        .addSentinelAddress(URL)
        .setMasterName("any")
        .setCheckSentinelsList(false);
    redisson(sentinel);
  }

  private static void jedis() {
    Set<HostAndPort> seeds = Set.of(new HostAndPort(HOST, PORT));
    try (var cluster = redis.clients.jedis.RedisClusterClient.create(seeds);
        var sentinel = RedisSentinelClient.builder().masterName("any").sentinels(seeds).build()) {
      Assertions.assertEquals(Set.of(HOST + ":" + PORT), cluster.getClusterNodes().keySet());
      cluster.set("a", "1");
      cluster.set("b", "2");
      Assertions.assertEquals(List.of("1", "2"), sentinel.mget("a", "b"));
    }
  }

  private static void lettuce() {
    RedisURI sentinelUri = RedisURI.Builder.sentinel(HOST, PORT, "any").build();
    try (var cluster = RedisClusterClient.create(URL);
        var sentinel = RedisClient.create(sentinelUri)) {
      cluster.connect().sync().mset(Map.of("c", "3", "d", "4"));
      Assertions.assertEquals(1, cluster.getPartitions().size());
      Assertions.assertEquals(2L, sentinel.connect().sync().del("c", "d"));
    }
  }

  private static void redisson(Config config) {
    RedissonClient client = Redisson.create(config);
    try {
      client.getLock("lock").lock();
      client.getMap("stock").put("apples", 7);
      client.getLock("lock").unlock();
      Assertions.assertEquals(7, client.getMap("stock").remove("apples"));
    } finally {
      client.shutdown();
    }
  }
}
