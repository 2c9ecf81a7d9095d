package holdfast;

import com.fasterxml.jackson.databind.JsonNode;
import holdfast.model.Version;
import java.util.concurrent.CompletableFuture;

/** Describes the node that the client currently prefers. */
public final class ServerService {
  private final Dispatcher dispatcher;

  ServerService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /** Returns if a node's process is running, and throws {@link NotExecutedException} otherwise. */
  public void live() {
    live(RequestOptions.DEFAULT);
  }

  /** Like {@link #live()}, with options. */
  public void live(RequestOptions options) {
    dispatcher.call(request("server.live", "/livez").returning(JsonNode.class, "live", options));
  }

  /** Reports whether the node can serve requests. A node that is not ready causes no exception. */
  public Readiness ready() {
    return ready(RequestOptions.DEFAULT);
  }

  /** Like {@link #ready()}, with options. */
  public Readiness ready(RequestOptions options) {
    return dispatcher.call(readyOperation(options));
  }

  /** Like {@link #ready()}, without blocking. */
  public CompletableFuture<Readiness> readyAsync() {
    return readyAsync(RequestOptions.DEFAULT);
  }

  /** Like {@link #ready()}, with options, without blocking. */
  public CompletableFuture<Readiness> readyAsync(RequestOptions options) {
    return dispatcher.submit(readyOperation(options));
  }

  private Operation<Readiness> readyOperation(RequestOptions options) {
    Request request = request("server.ready", "/readyz?verbose");
    request.reinterpret =
        reply ->
            reply instanceof Failure failure
                    && failure.problem() != null
                    && failure.problem().checks() != null
                ? new Reply.Success(new Readiness(false, failure.problem().checks()), false)
                : reply;
    return request.returning(Readiness.class, "ready", options);
  }

  /** Returns the node's build. */
  public Version version() {
    return version(RequestOptions.DEFAULT);
  }

  /** Like {@link #version()}, with options. */
  public Version version(RequestOptions options) {
    return dispatcher.call(versionOperation(options));
  }

  /** Like {@link #version()}, without blocking. */
  public CompletableFuture<Version> versionAsync() {
    return versionAsync(RequestOptions.DEFAULT);
  }

  /** Like {@link #version()}, with options, without blocking. */
  public CompletableFuture<Version> versionAsync(RequestOptions options) {
    return dispatcher.submit(versionOperation(options));
  }

  private Operation<Version> versionOperation(RequestOptions options) {
    return request("server.version", "/version").returning(Version.class, "version", options);
  }

  /** Returns the node's OpenAPI document, as JSON. */
  public String contract() {
    return dispatcher
        .call(
            request("server.contract", "/openapi.json")
                .returning(JsonNode.class, "openapi", RequestOptions.DEFAULT))
        .toString();
  }

  private Request request(String name, String path) {
    var request = new Request(name, "GET", path);
    return dispatcher.hasNodes(false) ? request : request.admin();
  }
}
