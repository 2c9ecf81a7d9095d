package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import holdfast.model.AcceptedOutcome;
import holdfast.model.CancelOrder;
import holdfast.model.ConflictingState;
import holdfast.model.FencedOutcome;
import holdfast.model.NewLine;
import holdfast.model.Order;
import holdfast.model.OrderState;
import holdfast.model.Outcome;
import holdfast.model.PlaceCart;
import holdfast.model.PlaceOrder;
import holdfast.model.PlaceSingleOrder;
import holdfast.model.Problem;
import holdfast.model.ProblemCode;
import java.time.Duration;
import java.util.Arrays;
import java.util.Comparator;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * One idempotency key's way to a decision: placing, resolving and abandoning its order.
 *
 * @param sku the coordinator, which scopes the key
 * @param request is null if the caller has abandoned a stored key, so the order is not sent again
 */
record Placement(Dispatcher dispatcher, String sku, String key, Request request) {
  private static final Set<OrderState> UNPAID =
      Set.of(OrderState.ENTERED, OrderState.HELD, OrderState.OPEN);

  static Operation<PlaceResult> place(
      Dispatcher dispatcher, PlaceOrder params, String key, RequestOptions options) {
    var request = new Request("orders.place", "POST", "/v1/orders").body(params).key(key);
    String sku = coordinatorOf(params);
    request.partition = Partitions.ofSku(sku);
    request.groupable = true;
    request.lines = params instanceof PlaceCart cart ? cart.lines() : null;
    request.returning(Order.class, "state", options);
    return new Operation<>(request, options, new Placement(dispatcher, sku, key, request)::decide);
  }

  static Placement ofStoredKey(Dispatcher dispatcher, PlaceOrder params, String key) {
    return new Placement(dispatcher, coordinatorOf(params), key, null);
  }

  /** Returns the first required SKU in byte order, which differs from the order of strings. */
  private static String coordinatorOf(PlaceOrder params) {
    if (params instanceof PlaceSingleOrder single) {
      return single.sku();
    }
    return ((PlaceCart) params)
        .lines().stream()
            .filter(line -> !Boolean.TRUE.equals(line.optional()))
            .map(NewLine::sku)
            .min(Comparator.comparing(name -> name.getBytes(UTF_8), Arrays::compareUnsigned))
            .orElseThrow(
                () -> new IllegalArgumentException("A cart needs a line that is not optional."));
  }

  PlaceResult resolve(RequestOptions options) {
    return request == null ? abandon(options) : dispatcher.call(retry(options));
  }

  CompletableFuture<PlaceResult> resolveAsync(RequestOptions options) {
    return request == null ? abandonAsync(options) : dispatcher.submit(retry(options));
  }

  PlaceResult abandon(RequestOptions options) {
    long deadline = EventLoop.now() + dispatcher.timeoutMs(options);
    PlaceResult fenced = dispatcher.call(fence(deadline));
    return cancelIfUnpaid(fenced, deadline).map(dispatcher::call).orElse(fenced);
  }

  CompletableFuture<PlaceResult> abandonAsync(RequestOptions options) {
    long deadline = EventLoop.now() + dispatcher.timeoutMs(options);
    return dispatcher
        .submit(fence(deadline))
        .thenCompose(
            fenced ->
                cancelIfUnpaid(fenced, deadline)
                    .map(dispatcher::submit)
                    .orElse(CompletableFuture.completedFuture(fenced)));
  }

  private Operation<PlaceResult> retry(RequestOptions options) {
    return new Operation<>(
        request,
        RequestOptions.builder().retry(true).timeout(options.timeout).build(),
        this::decide);
  }

  private PlaceResult decide(Call.Result result) {
    if (result.reply() instanceof Reply.Success success) {
      return resultOf((Order) success.body(), success.replayed());
    }
    var failure = (Failure) result.reply();
    if (result.inDoubt()) {
      throw new OrderOutcomeUnknownException(this, failure.describe(), failure.cause());
    }
    if (failure.isRefusal()) {
      return new PlaceResult.Refused(key, failure.problem(), null);
    }
    throw failure.notExecuted(key);
  }

  private Operation<PlaceResult> fence(long deadline) {
    var fence = new OrderService(dispatcher).fenceOperation(sku, key, until(deadline));
    return abandoning(
        fence.map(this::resultOf),
        ProblemCode.SKU_NOT_FOUND,
        problem -> new PlaceResult.Refused(key, problem, null));
  }

  private Optional<Operation<PlaceResult>> cancelIfUnpaid(PlaceResult fenced, long deadline) {
    if (!(fenced instanceof PlaceResult.Accepted accepted)
        || !UNPAID.contains(accepted.order().state())) {
      return Optional.empty();
    }
    Order order = accepted.order();
    var reason = CancelOrder.builder().reason("abandoned").build();
    var cancel = new OrderService(dispatcher).cancelOperation(order.id(), reason, until(deadline));
    // A payment, the deadline or a loss can come between the fence and the cancellation.
    Function<Problem, PlaceResult> overtaken =
        problem ->
            resultOf(order.toBuilder().state(OrderState.of(problem.state().value())).build(), true);
    return Optional.of(
        abandoning(
            cancel.map(cancelled -> resultOf(cancelled, true)),
            ProblemCode.INVALID_STATE,
            overtaken));
  }

  /**
   * One refusal of a step decides the order. After any other failure, the order's outcome is as
   * unknown as before, even if the step was not executed.
   */
  private Operation<PlaceResult> abandoning(
      Operation<PlaceResult> step, String decidingCode, Function<Problem, PlaceResult> decision) {
    return new Operation<>(
        step.request(),
        step.options(),
        result -> {
          if (!(result.reply() instanceof Failure failure)) {
            return step.finish().apply(result);
          }
          if (failure.code().equals(decidingCode)) {
            return decision.apply(failure.problem());
          }
          throw new OrderOutcomeUnknownException(this, failure.describe(), failure.cause());
        });
  }

  private static RequestOptions until(long deadline) {
    return RequestOptions.builder().timeout(Duration.ofMillis(deadline - EventLoop.now())).build();
  }

  private PlaceResult resultOf(Outcome outcome) {
    if (outcome instanceof AcceptedOutcome accepted) {
      return resultOf(accepted.order(), true);
    }
    if (outcome instanceof FencedOutcome) {
      return refused(
          ProblemCode.FENCED,
          "Key fenced",
          "The key has placed no order, and is now fenced.",
          null);
    }
    throw new OrderOutcomeUnknownException(
        this, "The key is " + outcome.outcome() + ". Upgrade this library.", null);
  }

  /** Only a live order counts as accepted, so a shop never charges for an order that has ended. */
  private PlaceResult resultOf(Order order, boolean replayed) {
    OrderState state = order.state();
    if (state == OrderState.CONFIRMED || UNPAID.contains(state)) {
      return new PlaceResult.Accepted(key, order, replayed);
    }
    if (state == OrderState.UNRECOGNIZED) {
      throw new OrderOutcomeUnknownException(
          this, "The order " + order.id() + " has a new state. Upgrade this library.", null);
    }
    String detail =
        "The order of this key is " + state.value() + ". Use a new key for a new order.";
    return state == OrderState.EXPIRED
        ? refused(ProblemCode.ORDER_EXPIRED, "Order expired", detail, order)
        : refused(ProblemCode.INVALID_STATE, "Invalid state", detail, order);
  }

  /** Returns a refusal that the client derives from a successful response. */
  private PlaceResult refused(String code, String title, String detail, Order order) {
    Problem problem =
        Problem.builder()
            .type(Failure.PROBLEM_TYPE + code)
            .title(title)
            .status(409)
            .detail(detail)
            .code(code)
            .requestId("")
            .state(order == null ? null : ConflictingState.of(order.state().value()))
            .build();
    return new PlaceResult.Refused(key, problem, order);
  }
}
