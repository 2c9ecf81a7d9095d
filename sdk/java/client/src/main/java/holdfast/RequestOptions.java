package holdfast;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.UUID;

/** The options of one call. They are immutable. */
public final class RequestOptions {
  /** The client's timeout, and a new idempotency key for each call that needs one. */
  public static final RequestOptions DEFAULT = builder().build();

  final String idempotencyKey;
  final boolean retry;
  final Duration timeout;
  final boolean priority;
  final String ifId;

  private RequestOptions(Builder builder) {
    idempotencyKey = builder.idempotencyKey;
    retry = builder.retry;
    timeout = builder.timeout;
    priority = builder.priority;
    ifId = builder.ifId;
  }

  /** Returns a builder with the default options. */
  public static Builder builder() {
    return new Builder();
  }

  /** Returns options that have only an {@linkplain Builder#idempotencyKey idempotency key}. */
  public static RequestOptions withKey(String idempotencyKey) {
    return builder().idempotencyKey(idempotencyKey).build();
  }

  String keyOrNew() {
    if (idempotencyKey != null) {
      return idempotencyKey;
    }
    Arguments.require(!retry, "A retry needs the key of the earlier call. Set idempotencyKey.");
    return UUID.randomUUID().toString();
  }

  private List<Object> values() {
    return Arrays.asList(idempotencyKey, retry, timeout, priority, ifId);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof RequestOptions options && values().equals(options.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  @Override
  public String toString() {
    return "RequestOptions[idempotencyKey=%s, retry=%s, timeout=%s, priority=%s, ifId=%s]"
        .formatted(values().toArray());
  }

  /** A builder of {@link RequestOptions}. */
  public static final class Builder {
    private String idempotencyKey;
    private boolean retry;
    private Duration timeout;
    private boolean priority;
    private String ifId;

    private Builder() {}

    /**
     * Identifies an order, a return or an adjustment, which then takes effect at most once. Store
     * the key before the call, so that it survives a crash. Other calls need no key and ignore it.
     */
    public Builder idempotencyKey(String idempotencyKey) {
      this.idempotencyKey = Arguments.key(idempotencyKey);
      return this;
    }

    /**
     * Marks the repetition of a call whose outcome is unknown. Without the mark, you could get
     * {@code sold_out} just before the earlier, delayed request takes a unit.
     */
    public Builder retry(boolean retry) {
      this.retry = retry;
      return this;
    }

    /** Sets the time for all attempts. With null, the client's timeout applies. */
    public Builder timeout(Duration timeout) {
      this.timeout = timeout;
      return this;
    }

    /** Exempts an order from the cluster's {@code limited_rps}. It is then never grouped. */
    public Builder priority(boolean priority) {
      this.priority = priority;
      return this;
    }

    /**
     * Changes a SKU only if it has this ID, so that the call cannot affect a later SKU with the
     * same name. Calls that do not support the condition are rejected.
     */
    public Builder ifId(String skuId) {
      this.ifId = skuId;
      return this;
    }

    /** Returns the options. */
    public RequestOptions build() {
      return new RequestOptions(this);
    }
  }
}
