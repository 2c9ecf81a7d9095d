package holdfast;

import static holdfast.FakeNode.ADA;
import static holdfast.FakeNode.HELD;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.util.Base64;
import java.util.List;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@Timeout(120)
class TlsTest {
  private static final String PASSWORD = "only-a-test";

  @TempDir private Path directory;

  @Test
  void privateCaIsTrustedOnlyIfConfiguredAndOnlyForItsHost() throws Exception {
    Path pem = directory.resolve("ca.pem");
    try (var node = new FakeNode(newServer(pem))) {
      var placed = node.client(b -> b.caCertificate(pem)).orders().placeAsync(ADA);
      node.next().respond(HELD);
      assertInstanceOf(PlaceResult.Accepted.class, placed.get());

      assertUntrusted(node.url(), SSLContext.getDefault());
      assertUntrusted(
          node.url().replace("127.0.0.1", "localhost"),
          HoldfastClient.builder().caCertificate(pem).sslContext);
    }
  }

  /** Makes one attempt, because a call would retry until its timeout. */
  private static void assertUntrusted(String url, SSLContext context) {
    var exchange =
        new Exchange(
            new Node(url), new Request("test", "POST", "/").body(ADA), HttpRequest.newBuilder());
    var http =
        HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).sslContext(context).build();
    Failure failure = assertInstanceOf(Failure.class, exchange.run(http));
    assertFalse(failure.maybeExecuted());
    assertTrue(failure.describe().contains("caCertificate"), failure.describe());
  }

  private HttpsServer newServer(Path pem) throws Exception {
    var keytool =
        new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "keytool").toString());
    String arguments =
        "-genkeypair -keyalg EC -alias node -dname CN=node -ext san=ip:127.0.0.1 -keystore node.p12"
            + " -storepass "
            + PASSWORD;
    keytool.command().addAll(List.of(arguments.split(" ")));
    assertEquals(0, keytool.directory(directory.toFile()).start().waitFor());

    KeyStore store =
        KeyStore.getInstance(directory.resolve("node.p12").toFile(), PASSWORD.toCharArray());
    String certificate =
        Base64.getMimeEncoder().encodeToString(store.getCertificate("node").getEncoded());
    Files.writeString(
        pem, "-----BEGIN CERTIFICATE-----\n" + certificate + "\n-----END CERTIFICATE-----\n");
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(store, PASSWORD.toCharArray());
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), null, null);
    HttpsServer server = HttpsServer.create();
    server.setHttpsConfigurator(new HttpsConfigurator(context));
    return server;
  }
}
