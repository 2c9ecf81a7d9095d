package e2e

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"holdfast/bench/benchtest"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/kafkatest"
	"holdfast/internal/testkit/waittest"
)

var relayBacklog = flag.Int("relay-events", 200_000, "events that each relay of BenchmarkRelay sends")

// BenchmarkRelay measures relay processes with default flags that send the same backlog of one SKU:
// to a real Kafka broker, to a receiver that verifies and decodes each page, and to that receiver
// with a round trip of 50 ms. An iteration runs each once, so use -benchtime 5x. The time includes
// the relay's start and the growth of its pages.
func BenchmarkRelay(b *testing.B) {
	broker := kafkatest.Start(b)
	broker.CreateTopic(b, "events", 6)
	n := launch(b, b.TempDir(), "--sink", "none")
	c := clientOf(b, n).Retrying(client.RetryPolicy{})
	_, err := c.CreateSKU(b.Context(), client.SKUSpec{SKU: "concert", Stock: int64(*relayBacklog), Mode: "on_order"})
	benchtest.Must(b, err)
	placeOrders(b, c, []string{"concert"}, 0, *relayBacklog)

	urls := map[string]string{"http": decodingReceiver(b, 0), "http50ms": decodingReceiver(b, 50*time.Millisecond)}
	measure := func(name string) (rate, mebibytes float64) {
		return measureRelay(b, func(metrics string) *relayProcess {
			if name == "kafka" {
				return launchRelayTo(b, b.TempDir(), n.Ready.Admin, metrics, "--types=order", "--kafka-topic=events", "--kafka-brokers", broker.Addr)
			}
			return launchRelay(b, b.TempDir(), n.Ready.Admin, urls[name], metrics)
		})
	}
	measure("kafka") // warms up the JVM
	samples := make(map[string][]float64)
	add := func(unit string, value float64) { samples[unit] = append(samples[unit], value) }
	names := []string{"kafka", "http", "http50ms"}
	for b.Loop() {
		rates := make(map[string]float64)
		for _, name := range names {
			rate, mebibytes := measure(name)
			rates[name] = rate
			add(name+"-events/s", rate)
			add(name+"-MiB", mebibytes)
		}
		add("kafka/http", rates["kafka"]/rates["http"])
		slices.Reverse(names)
	}
	for unit, values := range samples {
		slices.Sort(values)
		b.ReportMetric(values[len(values)/2], unit)
		b.Logf("%s: %.2f to %.2f", unit, values[0], values[len(values)-1])
	}
}

// measureRelay returns the events per second and the peak resident memory of a new relay.
func measureRelay(b *testing.B, launch func(metricsFlag string) *relayProcess) (rate, mebibytes float64) {
	addrs, err := child.FreeAddrs(1)
	benchtest.Must(b, err)
	begin := time.Now()
	relay := launch("--metrics-addr=" + addrs[0])
	defer relay.end(syscall.SIGTERM)
	poll := time.Tick(25 * time.Millisecond) // Each request costs the relay some time.
	waittest.Until(b, "the backlog is sent", func() bool {
		<-poll
		return relayedEvents(addrs[0]) >= *relayBacklog
	})
	rate = float64(*relayBacklog) / time.Since(begin).Seconds()
	// The peak in the process's rusage would include this process, from before the exec.
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", relay.Process.Pid))
	benchtest.Must(b, err)
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes float64
	_, err = fmt.Sscan(peak, &kibibytes)
	benchtest.Must(b, err)
	return rate, kibibytes / 1024
}

func decodingReceiver(b *testing.B, roundTrip time.Duration) (url string) {
	hook, _ := webhooks.NewWebhook(hookSecret)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct {
			Data struct{ Events []struct{ ID string } }
		}
		body, err := io.ReadAll(r.Body)
		if err := errors.Join(err, hook.Verify(body, r.Header), json.Unmarshal(body, &message)); err != nil {
			b.Error(err)
		}
		<-time.After(roundTrip)
	}))
	b.Cleanup(receiver.Close)
	return receiver.URL
}
