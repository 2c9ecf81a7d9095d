package holdfast;

import holdfast.model.Order;
import holdfast.model.OrderState;

/** The result of one attempt. */
sealed interface Reply permits Reply.Success, Failure {
  /** A decoded response. */
  record Success(Object body, boolean replayed) implements Reply {
    /** A replay repeats the original response, although its order may have ended since. */
    static Success of(Object body, boolean replayed, OrderState currentState) {
      if (currentState != null && body instanceof Order order) {
        return new Success(order.toBuilder().state(currentState).build(), replayed);
      }
      return new Success(body, replayed);
    }
  }
}
