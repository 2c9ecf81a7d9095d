package holdfast;

import holdfast.model.JoinAsUser;
import holdfast.model.Position;
import holdfast.model.PositionWithTicket;
import java.util.concurrent.CompletableFuture;

/**
 * Joins and polls the waiting room on behalf of a user. A browser needs an {@link IdentityToken}.
 */
public final class QueueService {
  private static final int MAX_TICKET_LENGTH = 4096;

  private final Dispatcher dispatcher;

  QueueService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /**
   * Returns a ticket and its position. Keep the ticket, because a later call can get a later place.
   */
  public PositionWithTicket join(String sku, String user) {
    return join(sku, user, RequestOptions.DEFAULT);
  }

  /** Like {@link #join(String, String)}, with options. */
  public PositionWithTicket join(String sku, String user, RequestOptions options) {
    return dispatcher.call(joinOperation(sku, user, options));
  }

  /** Like {@link #join(String, String)}, without blocking. */
  public CompletableFuture<PositionWithTicket> joinAsync(String sku, String user) {
    return joinAsync(sku, user, RequestOptions.DEFAULT);
  }

  /** Like {@link #join(String, String)}, with options, without blocking. */
  public CompletableFuture<PositionWithTicket> joinAsync(
      String sku, String user, RequestOptions options) {
    return dispatcher.submit(joinOperation(sku, user, options));
  }

  private Operation<PositionWithTicket> joinOperation(
      String sku, String user, RequestOptions options) {
    // Holdfast stores no tickets, so a lost response leaves nothing behind.
    return new Request("queues.join", "POST", path(sku) + "/tickets")
        .body(new JoinAsUser(user))
        .readOnly()
        .returning(PositionWithTicket.class, "ticket", options);
  }

  /** Returns the position of a ticket. Poll again after {@code pollAfterMs}, until it is active. */
  public Position position(String sku, String ticket) {
    return position(sku, ticket, RequestOptions.DEFAULT);
  }

  /** Like {@link #position(String, String)}, with options. */
  public Position position(String sku, String ticket, RequestOptions options) {
    return dispatcher.call(positionOperation(sku, ticket, options));
  }

  /** Like {@link #position(String, String)}, without blocking. */
  public CompletableFuture<Position> positionAsync(String sku, String ticket) {
    return positionAsync(sku, ticket, RequestOptions.DEFAULT);
  }

  /** Like {@link #position(String, String)}, with options, without blocking. */
  public CompletableFuture<Position> positionAsync(
      String sku, String ticket, RequestOptions options) {
    return dispatcher.submit(positionOperation(sku, ticket, options));
  }

  private Operation<Position> positionOperation(String sku, String ticket, RequestOptions options) {
    Arguments.require(
        Arguments.isVisibleAscii(ticket) && ticket.length() <= MAX_TICKET_LENGTH,
        "The ticket is missing or damaged. Join the queue to get a ticket.");
    var request = new Request("queues.position", "GET", path(sku) + "/position");
    request.ticket = ticket;
    return request.returning(Position.class, "state", options);
  }

  private static String path(String sku) {
    return "/v1/queues/" + Arguments.segment("SKU", sku);
  }
}
