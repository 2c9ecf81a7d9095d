package holdfast.spring;

import holdfast.HoldfastClient;

/** A bean of this type sets options of the client that have no property, such as its executor. */
@FunctionalInterface
public interface HoldfastClientCustomizer {
  /** Changes the builder after the properties have been applied. */
  void customize(HoldfastClient.Builder builder);
}
