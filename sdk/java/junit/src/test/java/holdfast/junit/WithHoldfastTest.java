package holdfast.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import holdfast.RefusedException;
import holdfast.model.CreateSku;
import holdfast.model.PlaceSingleOrder;
import java.io.UncheckedIOException;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.function.Executable;

@WithHoldfast(flags = "--shards=2")
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class WithHoldfastTest {
  private final HoldfastNode shared;

  WithHoldfastTest(HoldfastNode shared) {
    this.shared = shared;
  }

  @Test
  void orderSurvivesACrash(HoldfastNode node) {
    var holdfast = node.client();
    holdfast.skus().create("lamp", CreateSku.builder().stock(1).build());
    holdfast.orders().place(PlaceSingleOrder.builder().sku("lamp").user("ada").build());

    node.restart();

    assertEquals(1, holdfast.skus().get("lamp").held());
  }

  @Test
  void needsNoSpring() {
    assertThrows(
        ClassNotFoundException.class,
        () -> Class.forName("org.springframework.test.context.ContextCustomizer"));
  }

  @Test
  void flagsOverrideTheDefaults() {
    assertTrue(shared.log().contains("shards=2"), shared.log());
  }

  @RepeatedTest(2)
  void killedNodeIsRestartedForTheNextTest() {
    assertTrue(shared.client().server().ready().ready());
    shared.kill();
  }

  @Test
  void privateNodeIsEmptyAndLeavesNothingBehind() {
    shared.client().skus().create("vase", CreateSku.builder().stock(1).build());
    long processes = ProcessHandle.current().children().count();
    HoldfastNode node = HoldfastNode.start();
    try (node) {
      assertThrows(RefusedException.class, () -> node.client().skus().get("vase"));
    }
    assertEquals(processes, ProcessHandle.current().children().count());
    assertThrows(UncheckedIOException.class, node::log);
    assertFails("is closed", node::restart);
  }

  @Test
  void failedStartShowsTheLog() {
    assertFails("--no-such-flag", () -> HoldfastNode.start("--no-such-flag"));
  }

  @Test
  void missingProgramNamesTheProperty() {
    String binary = System.getProperty("holdfast.binary", "holdfast");
    System.setProperty("holdfast.binary", "no-such-program");
    try {
      assertFails("-Dholdfast.binary", HoldfastNode::start);
    } finally {
      System.setProperty("holdfast.binary", binary);
    }
  }

  @Nested
  class NestedClass {
    @Test
    void sharesTheNode(HoldfastNode node) {
      assertSame(shared, node);
    }
  }

  private static void assertFails(String text, Executable call) {
    String message = assertThrows(IllegalStateException.class, call).getMessage();
    assertTrue(message.contains(text), message);
  }
}
