package holdfast.spring;

import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The settings of the client. A misspelled name in a configuration file fails the start.
 *
 * @param nodes URLs of the nodes' public listeners, for orders and payments.
 * @param adminNodes URLs of the nodes' admin listeners, for SKUs and the change feed.
 * @param apiKey API key, if the cluster requires one.
 * @param adminApiKey API key for the admin listeners, if it differs.
 * @param sslBundle Name of the SSL bundle that verifies the nodes, instead of the JVM's trust
 *     store.
 * @param timeout Time limit of a call, including its retries.
 * @param attemptTimeout Time limit of one request.
 * @param grouping Whether concurrent calls are sent together in batches.
 * @param maxCalls Maximum number of running calls. Further calls fail without being sent.
 */
@ConfigurationProperties(prefix = "holdfast", ignoreUnknownFields = false)
public record HoldfastProperties(
    @DefaultValue List<String> nodes,
    @DefaultValue List<String> adminNodes,
    String apiKey,
    String adminApiKey,
    String sslBundle,
    @DefaultValue("10s") Duration timeout,
    @DefaultValue("5s") Duration attemptTimeout,
    @DefaultValue("true") boolean grouping,
    @DefaultValue("100000") int maxCalls) {

  /** Omits the API keys, which a record would print. */
  @Override
  public String toString() {
    return "HoldfastProperties[nodes=" + nodes + ", adminNodes=" + adminNodes + "]";
  }
}
