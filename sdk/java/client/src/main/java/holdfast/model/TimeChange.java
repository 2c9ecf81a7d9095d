package holdfast.model;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import java.time.Instant;

/**
 * A new value for one of a SKU's times. The builders create it, for example in {@code opensAt} and
 * {@code clearOpensAt}.
 *
 * @param time the new time, or null to remove the time
 */
public record TimeChange(@JsonValue Instant time) {
  /** Creates a change. */
  @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
  public TimeChange {}
}
