package holdfast;

import holdfast.model.Problem;

/**
 * A business rule has refused the call, for example with {@code invalid_state} or {@code
 * sku_not_found}. A new order returns {@link PlaceResult.Refused} instead.
 */
public class RefusedException extends NotExecutedException {
  private static final long serialVersionUID = 1;

  /** Creates the exception for a response. The idempotency key may be null. */
  public RefusedException(Problem problem, String key) {
    super(Failure.describe(problem), Failure.of(problem, 0), key);
  }
}
