import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.redisson.Redisson;
import org.redisson.api.RGeo;
import org.redisson.api.RMapCacheNative;
import org.redisson.api.RedissonClient;
import org.redisson.api.geo.GeoSearchArgs;
import org.redisson.api.geo.GeoUnit;
import org.redisson.config.Config;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.SessionDestroyedEvent;
import org.springframework.session.events.SessionExpiredEvent;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.csc.CacheConfig;

/** Libraries that need client tracking, keyspace notifications, hash-field TTLs or geo commands. */
public final class FeaturesTest {
  private static final String URL = System.getenv("RINGKV_URL");
  private static final String HOST = URI.create(URL).getHost();
  private static final int PORT = URI.create(URL).getPort();

  public static void main(String[] arguments) throws Exception {
    jedisInvalidatesItsCache();
    try (var context = new AnnotationConfigApplicationContext(Sessions.class)) {
      springSessionsExpire(
          context.getBean(RedisIndexedSessionRepository.class), context.getBean(Sessions.class));
    }
    Config config = new Config();
    config.useSingleServer().setAddress(URL);
    RedissonClient redisson = Redisson.create(config);
    try {
      mapEntriesExpire(redisson.getMapCacheNative("tokens"));
      placesAreFound(redisson.getGeo("cities"));
    } finally {
      redisson.shutdown();
    }
  }

  private static void jedisInvalidatesItsCache() throws InterruptedException {
    var builder =
        RedisClient.builder()
            .hostAndPort(HOST, PORT)
            .clientConfig(DefaultJedisClientConfig.builder().resp3().build())
            .cacheConfig(CacheConfig.builder().build());
    try (var cached = builder.build();
        var writer = RedisClient.create(HOST, PORT)) {
      writer.set("price", "1");
      Assertions.assertEquals("1", cached.get("price"));
      Assertions.await(
          () -> cached.get("price").equals("1") && cached.getCache().getStats().getHitCount() > 0);
      writer.set("price", "2");
      Assertions.await(() -> cached.get("price").equals("2"));
    }
  }

  private static <S extends Session> void springSessionsExpire(
      FindByIndexNameSessionRepository<S> repository, Sessions application)
      throws InterruptedException {
    S session = repository.createSession();
    session.setAttribute(FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME, "ada");
    repository.save(session);
    Assertions.assertEquals(
        Set.of(session.getId()), repository.findByPrincipalName("ada").keySet());

    session.setMaxInactiveInterval(Duration.ofSeconds(1));
    repository.save(session);
    SessionDestroyedEvent event = application.destroyed.take();
    Assertions.assertEquals(SessionExpiredEvent.class, event.getClass());
    Assertions.assertEquals(session.getId(), event.getSessionId());
    Assertions.assertEquals(Set.of(), repository.findByPrincipalName("ada").keySet());
  }

  private static void mapEntriesExpire(RMapCacheNative<String, Integer> map)
      throws InterruptedException {
    map.put("long", 1, Duration.ofHours(1));
    map.put("short", 2, Duration.ofMillis(100));
    Assertions.assertEquals(true, map.remainTimeToLive("long") > 0);
    Assertions.await(() -> !map.containsKey("short"));
    Assertions.assertEquals(Set.of("long"), map.readAllKeySet());
  }

  private static void placesAreFound(RGeo<String> cities) {
    cities.add(13.405, 52.52, "Berlin");
    cities.add(2.352, 48.857, "Paris");
    Assertions.assertEquals(878L, Math.round(cities.dist("Berlin", "Paris", GeoUnit.KILOMETERS)));
    GeoSearchArgs nearby = GeoSearchArgs.from(13, 52).radius(100, GeoUnit.KILOMETERS);
    Assertions.assertEquals(List.of("Berlin"), cities.search(nearby));
  }

  /** An application with Spring Session's indexed repository, which records ended sessions. */
  @Configuration(proxyBeanMethods = false)
  @EnableRedisIndexedHttpSession
  static class Sessions {
    final BlockingQueue<SessionDestroyedEvent> destroyed = new LinkedBlockingQueue<>();

    @Bean
    LettuceConnectionFactory connectionFactory() {
      return new LettuceConnectionFactory(HOST, PORT);
    }

    @EventListener
    void record(SessionDestroyedEvent event) {
      destroyed.add(event);
    }
  }
}
