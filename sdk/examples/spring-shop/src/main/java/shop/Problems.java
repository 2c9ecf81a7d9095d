package shop;

import holdfast.NotExecutedException;
import holdfast.OutcomeUnknownException;
import holdfast.model.Problem;
import holdfast.model.ProblemCode;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** Keeps three failures apart: refused, not executed, and unknown. */
@RestControllerAdvice
class Problems {
  private static final Logger log = LoggerFactory.getLogger(Problems.class);

  static ProblemDetail refusal(Problem problem) {
    return of(HttpStatus.CONFLICT, problem.code(), problem.detail());
  }

  @ExceptionHandler
  ProblemDetail notExecuted(NotExecutedException e) {
    if (e.getCode().equals(ProblemCode.INVALID_VALUE)) { // A repetition would fail again.
      return of(HttpStatus.BAD_REQUEST, e.getCode(), e.getProblem().detail());
    }
    log.warn("Holdfast did not execute a call: {}", e.getMessage());
    return of(HttpStatus.SERVICE_UNAVAILABLE, "unavailable", "Repeat the request in a moment.");
  }

  /** The order may exist. If the buyer never retries, its hold expires, so no stock is lost. */
  @ExceptionHandler
  ProblemDetail unknown(OutcomeUnknownException e) {
    log.warn("The outcome of a call to Holdfast is unknown: {}", e.getMessage());
    return of(
        HttpStatus.GATEWAY_TIMEOUT,
        "outcome_unknown",
        "The request may have succeeded. Repeat it with Idempotency-Retry: true.");
  }

  private static ProblemDetail of(HttpStatus status, String code, String detail) {
    ProblemDetail problem = ProblemDetail.forStatusAndDetail(status, detail);
    problem.setProperty("code", code);
    return problem;
  }
}
