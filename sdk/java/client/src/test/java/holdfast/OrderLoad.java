package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import holdfast.model.PlaceOrder;
import holdfast.model.PlaceSingleOrder;
import java.time.Duration;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.LongAdder;

/**
 * The Java side of BenchmarkOrdersAgainstGo: many callers place orders, each one after the other.
 *
 * <p>Each line of the input starts a run: {@code blocking|async NODES SKU CALLERS WARMUP_MS
 * MEASURE_MS}. A run prints its orders per second after the warm-up, and all its accepted orders.
 */
public final class OrderLoad {
  private final LongAdder accepted = new LongAdder();
  private final Semaphore ended = new Semaphore(0);
  private final OrderService orders;
  private final String sku;
  private volatile boolean running = true;

  private OrderLoad(OrderService orders, String sku) {
    this.orders = orders;
    this.sku = sku;
  }

  public static void main(String[] args) throws InterruptedException {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
    var in = new Scanner(System.in, UTF_8);
    while (in.hasNext()) {
      boolean blocking = in.next().equals("blocking");
      try (var client =
          HoldfastClient.builder().nodes(in.next()).timeout(Duration.ofMinutes(2)).build()) {
        new OrderLoad(client.orders(), in.next())
            .run(blocking, in.nextInt(), in.nextInt(), in.nextInt());
      }
    }
  }

  private void run(boolean blocking, int callers, int warmupMs, int measureMs)
      throws InterruptedException {
    var start = new CompletableFuture<Void>();
    for (int i = 0; i < callers; i++) {
      String user = "user-" + i;
      if (blocking) {
        new Thread(() -> placeBlocking(start, user)).start();
      } else {
        placeAsync(user);
      }
    }
    start.complete(null);
    Thread.sleep(warmupMs);
    long began = System.nanoTime();
    long before = accepted.sum();
    Thread.sleep(measureMs);
    double rate = (accepted.sum() - before) * 1e9 / (System.nanoTime() - began);
    running = false;
    ended.acquire(callers);
    System.out.println(rate + " " + accepted.sum());
  }

  private void placeBlocking(CompletableFuture<Void> start, String user) {
    start.join();
    while (running) {
      count(orders.place(orderOf(user)));
    }
    ended.release();
  }

  private void placeAsync(String user) {
    if (!running) {
      ended.release();
      return;
    }
    orders
        .placeAsync(orderOf(user))
        .thenAccept(
            result -> {
              count(result);
              placeAsync(user);
            })
        .exceptionally(OrderLoad::fail);
  }

  private PlaceOrder orderOf(String user) {
    return PlaceSingleOrder.builder().sku(sku).user(user).build();
  }

  private void count(PlaceResult result) {
    if (result instanceof PlaceResult.Refused refused) {
      throw new IllegalStateException("refused: " + refused.code());
    }
    accepted.increment();
  }

  private static Void fail(Throwable error) {
    error.printStackTrace();
    System.exit(1);
    return null;
  }
}
