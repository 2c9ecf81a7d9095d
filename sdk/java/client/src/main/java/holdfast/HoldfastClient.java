package holdfast;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * A client of one cluster. It is thread-safe, so create it once and share it in the whole process.
 *
 * <pre>{@code
 * HoldfastClient holdfast = HoldfastClient.builder().nodes("http://127.0.0.1:8080").build();
 * PlaceResult result =
 *     holdfast.orders().place(PlaceSingleOrder.builder().sku("lamp").user("ada").build());
 * }</pre>
 *
 * <p>Every call retries until its timeout. If it fails, it throws {@link NotExecutedException} if
 * it certainly had no effect, and {@link OutcomeUnknownException} otherwise. The future of an
 * {@code Async} method fails with the same exceptions.
 *
 * <p>An interrupt ends a blocking call with one of these exceptions. Cancelling a future ends its
 * call too, and the {@code CancellationException} has such an exception among its causes.
 */
public final class HoldfastClient implements AutoCloseable {
  private final Dispatcher dispatcher;
  private final String description;

  private HoldfastClient(Builder builder) {
    dispatcher = new Dispatcher(builder);
    description =
        "HoldfastClient[nodes=" + builder.nodes + ", adminNodes=" + builder.adminNodes + "]";
  }

  /** Returns a builder with the default settings. */
  public static Builder builder() {
    return new Builder();
  }

  /** Returns the service that places, reads and changes orders. */
  public OrderService orders() {
    return new OrderService(dispatcher);
  }

  /** Returns the service that prices carts. */
  public QuoteService quotes() {
    return new QuoteService(dispatcher);
  }

  /** Returns the service that records payments and refunds. */
  public PaymentService payments() {
    return new PaymentService(dispatcher);
  }

  /** Returns the service that manages SKUs and their stock. */
  public SkuService skus() {
    return new SkuService(dispatcher);
  }

  /** Returns the service for the draws of raffles. */
  public DrawService draws() {
    return new DrawService(dispatcher);
  }

  /** Returns the service for the waiting room. */
  public QueueService queues() {
    return new QueueService(dispatcher);
  }

  /** Returns the service that reads the change feed. */
  public FeedService feed() {
    return new FeedService(dispatcher);
  }

  /** Returns the service for a node's health and version. */
  public ServerService server() {
    return new ServerService(dispatcher);
  }

  /** Returns the number of calls whose result has not been delivered yet. */
  public int runningCalls() {
    return dispatcher.runningCalls();
  }

  /** Returns the limit of {@link #runningCalls}. */
  public int maxCalls() {
    return dispatcher.maxCalls();
  }

  /**
   * Rejects new calls, ends running reads, and waits for running writes for at most the client's
   * timeout. It then ends the remaining calls, and releases the threads and connections.
   */
  @Override
  public void close() {
    dispatcher.close();
  }

  /** Returns the addresses, and no API key. */
  @Override
  public String toString() {
    return description;
  }

  /**
   * A builder of {@link HoldfastClient}. A bad value causes an {@link IllegalArgumentException}.
   */
  public static final class Builder {
    List<String> nodes = List.of();
    List<String> adminNodes = List.of();
    String apiKey;
    String adminApiKey;
    SSLContext sslContext;
    Duration timeout = Duration.ofSeconds(10);
    Duration attemptTimeout = Duration.ofSeconds(5);
    boolean grouping = true;
    boolean recovery;
    int maxCalls = 100_000;
    Executor executor = Runnable::run;
    ClientListener listener = (operation, outcome, code, attempts, duration) -> {};

    private Builder() {}

    /**
     * Sets the public listeners, such as {@code http://10.0.0.1:8080}. A string may have several,
     * separated by commas. Use the host and port that each node advertises, so that orders go
     * straight to their leader.
     */
    public Builder nodes(String... addresses) {
      return nodes(List.of(addresses));
    }

    /** Like {@link #nodes(String...)}, for a list. */
    public Builder nodes(List<String> addresses) {
      nodes = split(addresses);
      return this;
    }

    /**
     * Sets the admin listeners, such as {@code http://10.0.0.1:8081}, for SKUs, draws and the feed.
     */
    public Builder adminNodes(String... addresses) {
      return adminNodes(List.of(addresses));
    }

    /** Like {@link #adminNodes(String...)}, for a list. */
    public Builder adminNodes(List<String> addresses) {
      adminNodes = split(addresses);
      return this;
    }

    /** Sets the API key, which may be the content of a key file. Null means no key. */
    public Builder apiKey(String apiKey) {
      this.apiKey = parseKey("apiKey", apiKey);
      return this;
    }

    /** Replaces {@link #apiKey(String)} on the admin listeners. */
    public Builder adminApiKey(String adminApiKey) {
      this.adminApiKey = parseKey("adminApiKey", adminApiKey);
      return this;
    }

    /** Trusts the certificates in a PEM file, instead of the CAs that the JVM trusts. */
    public Builder caCertificate(Path pemFile) {
      try (InputStream pem = Files.newInputStream(pemFile)) {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        for (Certificate certificate :
            CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
          store.setCertificateEntry("ca-" + store.size(), certificate);
        }
        Arguments.require(
            store.size() > 0, pemFile + " has no certificate. Pass the CA's PEM file.");
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return sslContext(context);
      } catch (IOException | GeneralSecurityException e) {
        throw new IllegalArgumentException(
            "Cannot read a certificate from " + pemFile + " (" + e + "). Pass the CA's PEM file.",
            e);
      }
    }

    /** Sets the TLS configuration. It replaces {@link #caCertificate}. */
    public Builder sslContext(SSLContext sslContext) {
      this.sslContext = sslContext;
      return this;
    }

    /** Sets the time for all attempts of a call. The default of 10 seconds outlasts an election. */
    public Builder timeout(Duration timeout) {
      Arguments.require(Arguments.millis(timeout) > 0, "timeout must be at least 1 ms.");
      this.timeout = timeout;
      return this;
    }

    /** Sets the time for one attempt. The default is 5 seconds. Use one value in all processes. */
    public Builder attemptTimeout(Duration attemptTimeout) {
      long millis = Arguments.millis(attemptTimeout);
      Arguments.require(
          millis > 0 && millis <= 60_000, "attemptTimeout must be from 1 ms to 60 s.");
      this.attemptTimeout = attemptTimeout;
      return this;
    }

    /**
     * Sets whether concurrent orders, payments, cancellations, changes and returns share requests.
     * The default is true.
     */
    public Builder grouping(boolean grouping) {
      this.grouping = grouping;
      return this;
    }

    /**
     * Marks all calls as repetitions of requests that a restore has lost. Never set it for the
     * requests of buyers.
     */
    public Builder recovery(boolean recovery) {
      this.recovery = recovery;
      return this;
    }

    /**
     * Limits the running calls. Further calls fail at once with {@link
     * NotExecutedException#TOO_MANY_CALLS}. The default is 100,000.
     */
    public Builder maxCalls(int maxCalls) {
      Arguments.require(maxCalls > 0, "maxCalls must be positive.");
      this.maxCalls = maxCalls;
      return this;
    }

    /**
     * Sets the executor that completes futures, and so runs their callbacks. The default has one
     * thread per processor, so set it if your callbacks block. The client does not shut it down.
     */
    public Builder executor(Executor executor) {
      this.executor = Objects.requireNonNull(executor, "executor");
      return this;
    }

    /** Sets the observer of all calls. */
    public Builder listener(ClientListener listener) {
      this.listener = Objects.requireNonNull(listener, "listener");
      return this;
    }

    /** Returns the client, which does not connect yet. */
    public HoldfastClient build() {
      Arguments.require(
          !nodes.isEmpty() || !adminNodes.isEmpty(),
          "The client has no nodes. For a local node, set nodes(\"http://127.0.0.1:8080\").");
      return new HoldfastClient(this);
    }

    private static List<String> split(List<String> addresses) {
      return addresses.stream()
          .flatMap(list -> Stream.of(list.split(",")))
          .map(String::strip)
          .toList();
    }

    private static String parseKey(String setting, String key) {
      if (key == null || key.isEmpty()) {
        return null;
      }
      Arguments.require(
          Arguments.isVisibleAscii(key.strip()),
          setting + " must be one API key, without spaces and without \"Bearer\".");
      return key.strip();
    }
  }
}
