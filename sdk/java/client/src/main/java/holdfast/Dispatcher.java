package holdfast;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;

/** Passes calls from the application's threads to the event loop, and their results back. */
final class Dispatcher {
  private static final long CALLBACK_GRACE_MS = 1000;

  /**
   * With so many running calls, a new call waits in its lane anyway, so it need not wake the loop.
   */
  private static final int BUSY_CALLS = 256;

  private final EventLoop loop = new EventLoop();
  private final Call.Context context;
  private final Duration timeout;
  private final ClientListener listener;
  private final Executor executor;
  private final int maxCalls;

  /** A call has a permit until its result is delivered, so this bounds all queues of the client. */
  private final Semaphore permits;

  /** Completes futures. It adds a thread while a callback waits for another future. */
  private final ForkJoinPool callbacks =
      new ForkJoinPool(Runtime.getRuntime().availableProcessors(), CallbackThread::new, null, true);

  private final CountDownLatch closing = new CountDownLatch(1);

  Dispatcher(HoldfastClient.Builder settings) {
    var transport = new Transport(loop, settings);
    context =
        new Call.Context(
            loop, new Grouper(loop, transport, settings.grouping), transport, new HashSet<>());
    timeout = settings.timeout;
    listener = settings.listener;
    executor = settings.executor;
    maxCalls = settings.maxCalls;
    permits = new Semaphore(maxCalls);
  }

  int maxCalls() {
    return maxCalls;
  }

  int runningCalls() {
    return maxCalls - permits.availablePermits();
  }

  boolean hasNodes(boolean admin) {
    return !context.transport().routes(admin).isEmpty();
  }

  long timeoutMs(RequestOptions options) {
    return Arguments.millis(Objects.requireNonNullElse(options.timeout, timeout));
  }

  /** Runs an operation and waits for it. An interrupt ends it, and the thread keeps its flag. */
  <T> T call(Operation<T> operation) {
    var pending = new Pending<>(operation);
    if (Thread.currentThread().isInterrupted()) {
      pending.call.stop(Failure.ABORTED);
    } else {
      pending.admit(this::enqueue);
    }
    // In a ForkJoinPool, waiting for a future starts another thread. At the pool's limit it throws,
    // which would hide the outcome of a running call.
    var ended = new Semaphore(0);
    pending.call.result.thenRun(ended::release);
    try {
      ended.acquire();
    } catch (InterruptedException e) {
      pending.abort();
      ended.acquireUninterruptibly();
      Thread.currentThread().interrupt();
    }
    return pending.finish();
  }

  <T> CompletableFuture<T> submit(Operation<T> operation) {
    return submit(operation, this::enqueue);
  }

  private <T> CompletableFuture<T> submit(Operation<T> operation, Executor starter) {
    var pending = new Pending<>(operation);
    pending.admit(starter);
    if (pending.hasPermit) {
      // The application's executor may block or run a task directly, so the loop never calls it.
      Runnable deliver = () -> executeOr(executor, Runnable::run, pending::deliver);
      pending.call.result.thenRun(() -> executeOr(callbacks, ForkJoinPool.commonPool(), deliver));
    } else {
      pending.deliver();
    }
    return pending;
  }

  /** Starts all operations in one task of the loop, so that they share their first requests. */
  <K, T> Map<K, CompletableFuture<T>> submitAll(Map<K, Operation<T>> operations) {
    var starts = new ArrayList<Runnable>();
    var futures = new LinkedHashMap<K, CompletableFuture<T>>();
    operations.forEach((key, operation) -> futures.put(key, submit(operation, starts::add)));
    loop.execute(() -> starts.forEach(Runnable::run));
    return Collections.unmodifiableMap(futures);
  }

  private void enqueue(Runnable start) {
    if (runningCalls() > BUSY_CALLS) {
      loop.executeSoon(start);
    } else {
      loop.execute(start);
    }
  }

  /** A result must reach its caller even if an executor is full, shut down or broken. */
  private static void executeOr(Executor preferred, Executor fallback, Runnable task) {
    try {
      preferred.execute(task);
    } catch (RuntimeException e) {
      fallback.execute(task);
    }
  }

  /** Sleeps until the time has passed, the client closes or the thread is interrupted. */
  void pause(Duration duration) {
    try {
      closing.await(duration.toMillis(), TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  void close() {
    closing.countDown();
    try {
      CompletableFuture.supplyAsync(() -> stopCalls(call -> call.request.readOnly), loop::execute)
          .join()
          .get(Arguments.millis(timeout), TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } catch (ExecutionException | TimeoutException e) {
      EventLoop.LOG.log(
          Level.WARNING,
          "The Holdfast client closes with running calls. Their outcome may be unknown.");
    }
    CompletableFuture.runAsync(this::shutDown, loop::execute).join();
    try {
      callbacks.awaitTermination(CALLBACK_GRACE_MS, TimeUnit.MILLISECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Stops some calls, and returns a future for the end of the others. */
  private CompletableFuture<Void> stopCalls(Predicate<Call> which) {
    context.running().stream().filter(which).toList().forEach(call -> call.stop(Failure.CLOSED));
    return CompletableFuture.allOf(
        context.running().stream().map(call -> call.result).toArray(CompletableFuture[]::new));
  }

  private void shutDown() {
    stopCalls(call -> true);
    context.transport().close();
    callbacks.shutdown();
    loop.close();
  }

  /** The application's side of a call. */
  private final class Pending<T> extends CompletableFuture<T> {
    private final long startNanos = System.nanoTime();
    private final Operation<T> operation;
    private final Call call;
    private boolean hasPermit;

    Pending(Operation<T> operation) {
      if (!hasNodes(operation.request().admin)) {
        String setting =
            operation.request().admin
                ? "adminNodes(\"http://HOST:8081\")"
                : "nodes(\"http://HOST:8080\")";
        throw new IllegalStateException(
            operation.request().name + " needs a client with " + setting + ".");
      }
      this.operation = operation;
      call = new Call(context, operation, timeoutMs(operation.options()));
    }

    void admit(Executor starter) {
      if (closing.getCount() == 0) {
        call.stop(Failure.CLOSED);
        return;
      }
      hasPermit = permits.tryAcquire();
      if (hasPermit) {
        starter.execute(this::start);
      } else {
        call.stop(Failure.TOO_MANY_CALLS);
      }
    }

    private void start() {
      if (callbacks.isShutdown()) {
        call.stop(Failure.CLOSED);
      } else {
        call.start();
      }
    }

    void abort() {
      loop.execute(() -> call.stop(Failure.ABORTED));
    }

    @Override
    public boolean cancel(boolean mayInterruptIfRunning) {
      giveUp(outcome -> new CancellationException(outcome.getMessage()).initCause(outcome));
      return isCancelled();
    }

    /** Ends the call after {@code orTimeout}, or a later retry could place an unnoticed order. */
    @Override
    public boolean completeExceptionally(Throwable error) {
      if (error instanceof TimeoutException) {
        return giveUp(outcome -> new TimeoutException(outcome.getMessage()).initCause(outcome));
      }
      return super.completeExceptionally(error);
    }

    /** Cannot wait for the loop, so it assumes that a write may have been executed. */
    private boolean giveUp(UnaryOperator<Throwable> wrap) {
      if (isDone()) {
        return false;
      }
      try {
        var aborted = new Call.Result(Failure.ABORTED, !call.request.readOnly, 0);
        return complete(operation.finish().apply(aborted));
      } catch (HoldfastException outcome) {
        return super.completeExceptionally(wrap.apply(outcome));
      } finally {
        abort();
      }
    }

    void deliver() {
      try {
        complete(finish());
      } catch (RuntimeException | Error e) {
        completeExceptionally(e);
      }
    }

    T finish() {
      Call.Result result = call.result.join();
      if (hasPermit) {
        permits.release();
      }
      T value = null;
      try {
        value = operation.finish().apply(result);
        return value;
      } finally {
        report(result, value);
      }
    }

    private void report(Call.Result result, T value) {
      var outcome = ClientListener.Outcome.SUCCEEDED;
      String code = null;
      if (value instanceof PlaceResult.Refused refused) {
        outcome = ClientListener.Outcome.REFUSED;
        code = refused.code();
      } else if (result.reply() instanceof Failure failure) {
        outcome =
            failure.isRefusal()
                ? ClientListener.Outcome.REFUSED
                : ClientListener.Outcome.NOT_EXECUTED;
        code = failure.code();
      }
      if (result.inDoubt()) {
        outcome = ClientListener.Outcome.UNKNOWN;
      }
      try {
        listener.onCall(
            call.request.name,
            outcome,
            code,
            result.attempts(),
            Duration.ofNanos(System.nanoTime() - startNanos));
      } catch (RuntimeException | Error e) {
        EventLoop.LOG.log(Level.WARNING, "The listener of the Holdfast client has failed.", e);
      }
    }
  }

  /** Unlike the JDK's default, it keeps the application's context class loader. */
  private static final class CallbackThread extends ForkJoinWorkerThread {
    CallbackThread(ForkJoinPool pool) {
      super(pool);
      setName("holdfast-callback");
    }
  }
}
