package holdfast;

import holdfast.model.Problem;
import holdfast.model.ProblemCode;
import java.util.Objects;
import java.util.Set;
import java.util.StringJoiner;
import java.util.stream.Stream;

/**
 * A failed attempt, and what it proves about the request.
 *
 * @param maybeExecuted is false only if it is certain that the attempt has no effect, now or later
 * @param temporary another attempt may get another result
 * @param problem is null without a response from Holdfast
 * @param text describes a failure without a problem
 */
record Failure(
    String code,
    boolean maybeExecuted,
    boolean temporary,
    long retryAfterMs,
    Problem problem,
    String text,
    Throwable cause)
    implements Reply {
  static final String PROBLEM_TYPE = "urn:holdfast:problem:";
  static final Failure TIMEOUT =
      noResponse(
          NotExecutedException.TIMEOUT,
          false,
          "No node responded in time. Check the nodes, or raise the timeout.",
          null);
  static final Failure ABORTED =
      permanent(NotExecutedException.ABORTED, "The call was interrupted or cancelled.");
  static final Failure CLOSED = permanent(NotExecutedException.CLOSED, "The client is closed.");
  static final Failure TOO_MANY_CALLS =
      noResponse(
          NotExecutedException.TOO_MANY_CALLS,
          false,
          "The client has too many running calls. Start fewer at once, or raise maxCalls.",
          null);

  /** The refusals whose status is neither 409 nor 422. */
  private static final Set<String> REFUSALS =
      Set.of(
          ProblemCode.NOT_STARTED,
          ProblemCode.ENDED,
          ProblemCode.FROZEN,
          ProblemCode.SKU_NOT_FOUND,
          ProblemCode.VARIANT_NOT_FOUND,
          ProblemCode.ORDER_NOT_FOUND,
          ProblemCode.OUTCOME_NOT_SEEN,
          ProblemCode.TICKET_REQUIRED,
          ProblemCode.TICKET_NOT_ACTIVE,
          ProblemCode.TICKET_USED);

  static Failure noResponse(String code, boolean maybeExecuted, String text, Throwable cause) {
    return new Failure(code, maybeExecuted, true, 0, null, text, cause);
  }

  static Failure permanent(String code, String text) {
    return new Failure(code, false, false, 0, null, text, null);
  }

  static Failure of(Problem problem, long retryAfterMs) {
    int status = problem.status();
    boolean maybeExecuted = status >= 500 && status != 503;
    boolean temporary = status >= 500 || status == 429 || status == 408;
    return new Failure(problem.code(), maybeExecuted, temporary, retryAfterMs, problem, null, null);
  }

  /** An item of a batch has no Retry-After, so it gets the server's usual one. */
  static Failure ofItem(Problem problem) {
    if (!isFromHoldfast(problem)) {
      return noResponse(
          NotExecutedException.BAD_RESPONSE,
          true,
          "An item of the batch has neither a result nor a problem.",
          null);
    }
    return of(
        problem,
        switch (problem.status()) {
          case 503 -> 1000;
          case 429 -> 2000;
          default -> 0;
        });
  }

  /** A gateway's JSON proves nothing about the request. */
  static boolean isFromHoldfast(Problem problem) {
    return problem != null
        && problem.code() != null
        && String.valueOf(problem.type()).startsWith(PROBLEM_TYPE);
  }

  Failure withMaybeExecuted(boolean value) {
    return new Failure(code, value, temporary, retryAfterMs, problem, text, cause);
  }

  /** Returns 0 without a problem. */
  int status() {
    return problem == null ? 0 : problem.status();
  }

  boolean hasBound(String bound) {
    return problem != null && bound.equals(problem.bound());
  }

  /** Reports whether a leader refused the request after it had looked up the request's key. */
  boolean isRefusal() {
    return status() == 409 || status() == 422 || REFUSALS.contains(code);
  }

  String describe() {
    return problem == null ? text : describe(problem);
  }

  static String describe(Problem problem) {
    var facts = new StringJoiner(": ", " (", ")").setEmptyValue("");
    Stream.of(
            problem.sku(),
            problem.variant(),
            problem.ref(),
            problem.field(),
            problem.reason(),
            problem.state(),
            problem.bound(),
            problem.differs())
        .filter(Objects::nonNull)
        .forEach(fact -> facts.add(fact.toString()));
    return problem.code() + " (" + problem.status() + "): " + problem.detail() + facts;
  }

  NotExecutedException notExecuted(String key) {
    if (code.equals(ProblemCode.PRICE_CHANGED)) {
      return new PriceChangedException(problem);
    }
    if (isRefusal()) {
      return new RefusedException(problem, key);
    }
    String nextStep =
        switch (code) {
          case ProblemCode.UNAUTHENTICATED -> " Check the client's apiKey and adminApiKey.";
          case ProblemCode.FORBIDDEN -> " Check the roles of the client's apiKey and adminApiKey.";
          case ProblemCode.ROUTE_NOT_FOUND ->
              " Check that nodes has public listeners, and adminNodes admin listeners.";
          case ProblemCode.DIVERTED ->
              " Place the order, and all its retries, with a client of the overflow cluster.";
          default -> temporary ? " It is safe to call again later." : "";
        };
    return new NotExecutedException("Not executed: " + describe() + nextStep, this, key);
  }
}
