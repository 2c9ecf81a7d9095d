package holdfast;

import java.util.function.Function;

/**
 * What the blocking and the asynchronous form of a method share.
 *
 * @param finish returns the method's value, or throws its exception
 */
record Operation<T>(Request request, RequestOptions options, Function<Call.Result, T> finish) {
  <U> Operation<U> map(Function<T, U> mapper) {
    return new Operation<>(request, options, finish.andThen(mapper));
  }

  /** Reports whether an earlier call may have been executed. */
  boolean startsInDoubt() {
    return options.retry && !request.readOnly;
  }
}
