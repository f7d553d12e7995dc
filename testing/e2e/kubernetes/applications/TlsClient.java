import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.SslOptions;

/** Prints the key `greeting` with Jedis over TLS. See ../scenarios/tls/clients.rs. */
final class TlsClient {
  private static SslOptions trusting(String caFile) throws Exception {
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null, null);
    try (var file = new FileInputStream(caFile)) {
      for (var ca : CertificateFactory.getInstance("X.509").generateCertificates(file)) {
        store.setCertificateEntry("ca-" + store.size(), ca);
      }
    }
    // Jedis reads no PEM, only key stores. This one holds no secret, so its password is empty.
    var bytes = new ByteArrayOutputStream();
    var password = new char[0];
    store.store(bytes, password);
    return SslOptions.builder()
        .truststore(() -> new ByteArrayInputStream(bytes.toByteArray()), password)
        .build();
  }

  public static void main(String[] arguments) throws Exception {
    var config =
        DefaultJedisClientConfig.builder()
            .sslOptions(trusting(arguments[1]))
            .user(arguments[2])
            .password(arguments[3])
            .socketTimeoutMillis(15_000);
    var address = new HostAndPort("localhost", Integer.parseInt(arguments[0]));
    try (var client = new Jedis(address, config.build())) {
      System.out.println(client.get("greeting"));
    }
  }
}
