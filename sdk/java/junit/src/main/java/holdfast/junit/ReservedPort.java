package holdfast.junit;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.DatagramSocket;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.util.concurrent.ThreadLocalRandom;

/**
 * A TCP port that stays free while its node is down. It is below the ephemeral range, so the system
 * does not give it to another socket. A UDP socket with the same number keeps other test nodes off
 * it, in any JVM.
 */
record ReservedPort(DatagramSocket marker, String address) {
  private static final String HOST = "127.0.0.1";
  private static final int FIRST = 12_000;
  private static final int END = 32_000;
  private static final int ATTEMPTS = 1000;

  static ReservedPort reserve() {
    for (int attempt = 1; ; attempt++) {
      try {
        return reserve(ThreadLocalRandom.current().nextInt(FIRST, END));
      } catch (IOException e) {
        if (attempt == ATTEMPTS) {
          throw new UncheckedIOException("Cannot find a free port on " + HOST, e);
        }
      }
    }
  }

  private static ReservedPort reserve(int port) throws IOException {
    var address = new InetSocketAddress(HOST, port);
    var marker = new DatagramSocket(address);
    try (var probe = new ServerSocket()) {
      probe.bind(address);
    } catch (IOException e) {
      marker.close();
      throw e;
    }
    return new ReservedPort(marker, HOST + ":" + port);
  }

  void release() {
    marker.close();
  }
}
