package holdfast;

import java.lang.System.Logger.Level;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** The thread that owns the state of calls, lanes and routes. Its tasks must not block. */
final class EventLoop {
  static final System.Logger LOG = System.getLogger("holdfast");

  private static final long ORIGIN = System.nanoTime();

  /** Timers get their turn after this many tasks. */
  private static final int TASKS_PER_TURN = 1024;

  private final ScheduledThreadPoolExecutor executor =
      new ScheduledThreadPoolExecutor(1, daemons("holdfast-loop"));

  /** Keeps callers off the executor's lock. It has a few tasks per running call at most. */
  private final Queue<Runnable> inbox = new ConcurrentLinkedQueue<>();

  private final AtomicBoolean awake = new AtomicBoolean();
  private final AtomicBoolean wakeScheduled = new AtomicBoolean();

  EventLoop() {
    executor.setRemoveOnCancelPolicy(true);
  }

  /** Returns the time of a monotonic clock, in milliseconds. It is never negative. */
  static long now() {
    return (System.nanoTime() - ORIGIN) / 1_000_000;
  }

  static ThreadFactory daemons(String name) {
    return task -> {
      var thread = new Thread(null, task, name, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }

  /** Runs a task after all earlier ones. Any thread may call it. */
  void execute(Runnable task) {
    inbox.add(task);
    wake();
  }

  /**
   * Like {@link #execute}, but the tasks of up to a millisecond share one wake-up of the thread.
   */
  void executeSoon(Runnable task) {
    inbox.add(task);
    if (wakeScheduled.compareAndSet(false, true)) {
      schedule(
          1,
          () -> {
            wakeScheduled.set(false);
            wake();
          });
    }
  }

  Future<?> schedule(long delayMs, Runnable task) {
    return executor.schedule(() -> run(task), delayMs, TimeUnit.MILLISECONDS);
  }

  /** Ends the thread once it is idle. A late task still runs, so no caller waits forever. */
  void close() {
    executor.setKeepAliveTime(10, TimeUnit.MILLISECONDS);
    executor.allowCoreThreadTimeOut(true);
  }

  private void wake() {
    if (awake.compareAndSet(false, true)) {
      executor.execute(this::drain);
    }
  }

  private void drain() {
    for (int i = 0; i < TASKS_PER_TURN && !inbox.isEmpty(); i++) {
      run(inbox.remove());
    }
    awake.set(false);
    if (!inbox.isEmpty()) {
      wake();
    }
  }

  private static void run(Runnable task) {
    try {
      task.run();
    } catch (RuntimeException | Error e) {
      // The loop must continue, so that the affected calls end at their deadlines.
      LOG.log(Level.ERROR, "A task of the Holdfast client has failed.", e);
    }
  }
}
