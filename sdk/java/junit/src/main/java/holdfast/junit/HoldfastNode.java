package holdfast.junit;

import holdfast.HoldfastClient;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/**
 * A {@code holdfast serve} process with free loopback ports and a temporary data directory.
 *
 * <p>The program is {@code holdfast} in PATH, or the file that the system property {@code
 * holdfast.binary} names. A node that is not closed ends when the JVM exits.
 */
public final class HoldfastNode implements AutoCloseable {
  private static final int START_SECONDS = 120;

  /** These flags make a node small, and tolerant of a busy machine. Later flags override them. */
  private static final List<String> DEFAULT_FLAGS =
      List.of("--shards=1", "--wal-segment-bytes=4194304", "--disk-stall-exit=2m");

  private final List<String> flags;
  private final Path directory;
  private final Thread exitHook = new Thread(this::remove, "holdfast-node-exit");
  private final ReservedPort http = ReservedPort.reserve();
  private final ReservedPort admin = ReservedPort.reserve();
  private final ReservedPort peer = ReservedPort.reserve();

  private Process process;
  private HoldfastClient client;
  private boolean closed;

  private HoldfastNode(List<String> flags) {
    this.flags = flags;
    try {
      directory = Files.createTempDirectory("holdfast-node-");
    } catch (IOException e) {
      throw new UncheckedIOException("Cannot create the node's directory in java.io.tmpdir", e);
    }
  }

  /**
   * Starts an empty node, and waits until it is ready.
   *
   * @param flags further flags of {@code holdfast serve}
   * @throws IllegalStateException if the node does not start; the message contains its log
   */
  public static HoldfastNode start(String... flags) {
    var node = new HoldfastNode(List.of(flags));
    Runtime.getRuntime().addShutdownHook(node.exitHook);
    try {
      node.ensureRunning();
      return node;
    } catch (RuntimeException e) {
      node.close();
      throw e;
    }
  }

  /** Returns the URL of the public listener. */
  public String url() {
    return "http://" + http.address();
  }

  /** Returns the URL of the admin listener. */
  public String adminUrl() {
    return "http://" + admin.address();
  }

  /** Returns a client for both listeners, which is closed with the node. */
  public synchronized HoldfastClient client() {
    requireOpen();
    if (client == null) {
      client = HoldfastClient.builder().nodes(url()).adminNodes(adminUrl()).build();
    }
    return client;
  }

  /** Returns what the node has logged, including before a restart. */
  public String log() {
    try {
      return Files.readString(logFile());
    } catch (IOException e) {
      throw new UncheckedIOException("Cannot read the node's log", e);
    }
  }

  /** Ends the process as a crash would, and keeps its data. */
  public synchronized void kill() {
    if (process != null) {
      process.destroyForcibly().onExit().join();
    }
  }

  /** Kills the node if it is running, and starts it again with the same data and ports. */
  public synchronized void restart() {
    kill();
    ensureRunning();
  }

  /** Kills the node and deletes its data. */
  @Override
  public void close() {
    remove();
    try {
      Runtime.getRuntime().removeShutdownHook(exitHook);
    } catch (IllegalStateException exiting) {
      // Another shutdown hook, such as Spring's, has called this method.
    }
  }

  synchronized void ensureRunning() {
    requireOpen();
    if (process != null && process.isAlive()) {
      return;
    }
    process = spawn();
    awaitReadyLine();
  }

  private Process spawn() {
    String binary = System.getProperty("holdfast.binary", "holdfast");
    var command =
        new ArrayList<>(List.of(binary, "serve", "--data-dir=" + directory.resolve("data")));
    command.addAll(
        List.of(
            "--http=" + http.address(), "--admin=" + admin.address(), "--peer=" + peer.address()));
    command.addAll(DEFAULT_FLAGS);
    command.addAll(flags);
    var builder = new ProcessBuilder(command);
    builder.redirectError(ProcessBuilder.Redirect.appendTo(logFile().toFile()));
    // A developer's own settings could point the node at a real cluster or database.
    builder.environment().keySet().removeIf(name -> name.startsWith("HOLDFAST_"));
    try {
      return builder.start();
    } catch (IOException e) {
      throw new IllegalStateException(
          "Cannot run " + binary + "; put holdfast into PATH, or set -Dholdfast.binary=FILE", e);
    }
  }

  private void awaitReadyLine() {
    // A read from a pipe has no timeout. The thread ends with the line or with the process.
    var firstLine = new FutureTask<>(process.inputReader()::readLine);
    new Thread(firstLine, "holdfast-node-start").start();
    try {
      String line = firstLine.get(START_SECONDS, TimeUnit.SECONDS);
      if (line == null) {
        throw abortStart("exited with code " + process.waitFor(), null);
      }
    } catch (TimeoutException e) {
      throw abortStart("was not ready within " + START_SECONDS + " seconds", e);
    } catch (ExecutionException e) {
      throw abortStart("did not print its ready line", e);
    } catch (InterruptedException e) {
      IllegalStateException failure = abortStart("was interrupted while it started", e);
      Thread.currentThread().interrupt();
      throw failure;
    }
  }

  private IllegalStateException abortStart(String reason, Exception cause) {
    kill();
    return new IllegalStateException("The Holdfast node " + reason + ". Its log:\n" + log(), cause);
  }

  private synchronized void remove() {
    if (closed) {
      return;
    }
    closed = true;
    if (client != null) {
      client.close();
    }
    kill();
    List.of(http, admin, peer).forEach(ReservedPort::release);
    try (Stream<Path> files = Files.walk(directory)) {
      for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
        Files.delete(file);
      }
    } catch (IOException e) {
      throw new UncheckedIOException("Cannot delete " + directory, e);
    }
  }

  private void requireOpen() {
    if (closed) {
      throw new IllegalStateException("The node is closed; to stop it for a while, use kill()");
    }
  }

  private Path logFile() {
    return directory.resolve("holdfast.log");
  }
}
