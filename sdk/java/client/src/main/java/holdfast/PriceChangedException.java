package holdfast;

import holdfast.model.Problem;
import holdfast.model.Quote;

/** A change would not have its {@code expectedTotal}, so the order is unchanged. */
public final class PriceChangedException extends RefusedException {
  private static final long serialVersionUID = 1;

  /** Creates the exception for a response. */
  public PriceChangedException(Problem problem) {
    super(problem, null);
  }

  /** Returns the new price. If the buyer accepts it, repeat the change with its total. */
  public Quote getQuote() {
    return getProblem().quote();
  }
}
