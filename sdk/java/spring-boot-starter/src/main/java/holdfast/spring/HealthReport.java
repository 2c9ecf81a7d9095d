package holdfast.spring;

import holdfast.HoldfastClient;
import holdfast.HoldfastException;
import holdfast.NotExecutedException;
import holdfast.Readiness;
import holdfast.RequestOptions;
import holdfast.model.Check;
import holdfast.model.ProblemCode;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** The result of a health check, in terms that both versions of Actuator accept. */
record HealthReport(String status, Map<String, String> details) {
  private static final String READY = "ready";
  private static final int PROBES = 3;
  private static final Set<String> MISCONFIGURED =
      Set.of(ProblemCode.UNAUTHENTICATED, ProblemCode.ROUTE_NOT_FOUND);

  /** A probe must not wait for the client's usual retries. */
  private static final RequestOptions BRIEFLY =
      RequestOptions.builder().timeout(Duration.ofSeconds(1)).build();

  /** Checks clients by their bean names. A shop with an overflow cluster has two. */
  static HealthReport check(Map<String, HoldfastClient> clients) {
    var details = new TreeMap<String, String>();
    clients.forEach((name, client) -> details.put(name, describe(client)));
    boolean up = details.values().stream().allMatch(READY::equals);
    return new HealthReport(up ? "UP" : "DOWN", details);
  }

  /** After a failure, the client prefers another node. One ready node is enough to sell. */
  private static String describe(HoldfastClient client) {
    String result = probe(client);
    for (int i = 1; i < PROBES && !result.equals(READY); i++) {
      result = probe(client);
    }
    return result;
  }

  private static String probe(HoldfastClient client) {
    try {
      Readiness readiness = client.server().ready(BRIEFLY);
      if (readiness.ready()) {
        return probeAccess(client);
      }
      var failing = readiness.checks().stream().filter(check -> !check.ok()).map(Check::name);
      return "not ready: " + failing.toList();
    } catch (HoldfastException e) {
      return e.getMessage();
    }
  }

  /** Reads a SKU, which need not exist, because readiness is served without a key on both ports. */
  private static String probeAccess(HoldfastClient client) {
    try {
      client.skus().availability("health-check", BRIEFLY);
      return READY;
    } catch (NotExecutedException e) {
      return MISCONFIGURED.contains(e.getCode()) ? e.getMessage() : READY;
    } catch (IllegalStateException onlyAdminNodes) {
      return READY;
    }
  }
}
