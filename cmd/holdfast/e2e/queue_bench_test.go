package e2e

import (
	"bufio"
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

var (
	nodeCPUs   = flag.String("node-cpus", "", "processors for the node of BenchmarkQueue, as a list for taskset")
	queuePolls = flag.Int("queue-polls", 0, "--max-queue-polls for the flood of BenchmarkQueue")
)

const (
	// queueBenchUsers is so large that no user polls twice within the window.
	queueBenchUsers = 100_000
	queueBenchConns = 64
	// queueBenchTurn is short, so that both sides of a ratio meet the same noise.
	queueBenchTurn = 200 * time.Millisecond
)

// BenchmarkQueue compares two loads on one node, in alternating turns. Keep the clients off the
// node's processors:
//
//	go test ./cmd/holdfast/e2e -exec 'taskset -c 1' -run '^$' -bench Queue -benchtime 50x \
//		-args -node-cpus 0
func BenchmarkQueue(b *testing.B) {
	compare := func(name string, maxPolls int, loads func(*queueBench) (measured, base func() int64)) {
		b.Run("ratio="+name, func(b *testing.B) {
			measured, base := loads(newQueueBench(b, maxPolls))
			var m, n int64
			for b.Loop() {
				m, n = m+measured(), n+base()
			}
			b.ReportMetric(float64(m)/float64(n), "ratio")
			b.ReportMetric(float64(n)/float64(b.N)/queueBenchTurn.Seconds(), "base/s")
		})
	}
	compare("polls:availability", 1<<30, func(q *queueBench) (_, _ func() int64) {
		return q.load(q.at.WaitingRoom, "200", 0, q.poll), q.load(q.at.HTTP, "200", 0, q.availability)
	})
	compare("ticket:plain", 1<<30, func(q *queueBench) (_, _ func() int64) {
		return q.load(q.at.HTTP, "201", 0, q.order("queue")), q.load(q.at.HTTP, "201", 0, q.order("plain"))
	})
	// The default follows the clients' processors, so the node must have as many.
	capacity := cmp.Or(*queuePolls, api.DefaultMaxQueuePolls())
	compare("flooded:quiet", capacity, func(q *queueBench) (_, _ func() int64) {
		orders := q.load(q.at.HTTP, "201", 0, q.order("plain"))
		flood := q.load(q.at.WaitingRoom, "", 2*int64(capacity), q.poll)
		return func() int64 {
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() { flood() })
			return orders()
		}, orders
	})
}

// queueBench is a node with the SKUs queue and plain, and an active ticket for each user.
type queueBench struct {
	b       *testing.B
	at      child.Ready
	tickets []string
}

func newQueueBench(b *testing.B, maxPolls int) *queueBench {
	args := append([]string{program(b)}, serveArgs(b.TempDir(), "--sink", "none", "--shards", "1",
		"--waiting-room", anyPort, "--max-queue-polls", strconv.Itoa(maxPolls))...)
	if *nodeCPUs != "" {
		args = append([]string{"taskset", "-c", *nodeCPUs}, args...)
	}
	ctx := waittest.Context(b)
	n, err := child.Start(ctx, args[0], args[1:], nil)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(n.Kill)
	c := clientOf(b, n)
	for sku, queue := range map[string]bool{"queue": true, "plain": false} {
		waittest.UntilNil(b, "the SKU exists", func() error {
			_, err := c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 1e9, LimitPerUser: 1e6, Queue: queue, Hot: true})
			return err
		})
	}
	q := &queueBench{b: b, at: n.Ready, tickets: make([]string, queueBenchUsers)}
	var joins sync.WaitGroup
	for first := range queueBenchConns {
		joins.Go(func() {
			for user := first; user < queueBenchUsers && ctx.Err() == nil; {
				if joined, err := c.JoinQueue(ctx, "queue", strconv.Itoa(user)); err == nil && joined.State == "active" {
					q.tickets[user], user = joined.Ticket, user+queueBenchConns
				}
			}
		})
	}
	joins.Wait()
	if ctx.Err() != nil {
		b.Fatal("not all users got an active ticket")
	}
	return q
}

const benchHost = " HTTP/1.1\r\nHost: localhost\r\n"

func (q *queueBench) availability(b []byte, _ int64) []byte {
	return append(b, "GET /v1/skus/queue/availability"+benchHost+"\r\n"...)
}

func (q *queueBench) poll(b []byte, i int64) []byte {
	b = append(b, "GET /v1/queues/queue/position"+benchHost+"Queue-Ticket: "...)
	return append(append(b, q.tickets[i%queueBenchUsers]...), "\r\n\r\n"...)
}

func (q *queueBench) order(sku string) func([]byte, int64) []byte {
	return func(b []byte, i int64) []byte {
		user := i % queueBenchUsers
		member := ""
		ticket := ""
		if sku == "queue" {
			member, ticket = `","ticket":"`, q.tickets[user]
		}
		body := `{"sku":"` + sku + `","user":"` + strconv.FormatInt(user, 10) + member + ticket + `"}`
		return fmt.Appendf(b, "POST /v1/orders"+benchHost+
			"Content-Type: application/json\r\nIdempotency-Key: %d\r\nContent-Length: %d\r\n\r\n%s", i, len(body), body)
	}
}

// load returns a function that sends requests for one turn and counts the responses. Their status
// must start with want. A positive perSecond paces the requests.
func (q *queueBench) load(addr, want string, perSecond int64, request func([]byte, int64) []byte) func() int64 {
	conns := make([]*bufio.ReadWriter, queueBenchConns)
	for i := range conns {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			q.b.Fatal(err)
		}
		q.b.Cleanup(func() { _ = c.Close() })
		conns[i] = bufio.NewReadWriter(bufio.NewReader(c), bufio.NewWriter(c))
	}
	var sent atomic.Int64
	status := []byte("HTTP/1.1 " + want)
	return func() int64 {
		var wg sync.WaitGroup
		before, start := sent.Load(), time.Now()
		for _, c := range conns {
			wg.Go(func() {
				for time.Since(start) < queueBenchTurn {
					i := sent.Add(1)
					if perSecond > 0 {
						<-time.After(time.Duration((i-before)*int64(time.Second)/perSecond) - time.Since(start))
					}
					_, _ = c.Write(request(c.AvailableBuffer(), i)) // The read reports any error.
					_ = c.Flush()
					if err := skipResponse(c.Reader, status); err != nil {
						q.b.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
		return sent.Load() - before
	}
}

// skipResponse reads a response whose first line must start with status. Package net/http would
// take more processor time than the node that is measured.
func skipResponse(r *bufio.Reader, status []byte) error {
	line, err := r.ReadSlice('\n')
	if err == nil && !bytes.HasPrefix(line, status) {
		rest, _ := r.Peek(r.Buffered())
		return fmt.Errorf("unexpected response: %s%s", line, rest)
	}
	length := 0
	for err == nil && len(line) > len("\r\n") {
		if value, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			length, _ = strconv.Atoi(string(bytes.TrimSpace(value)))
		}
		line, err = r.ReadSlice('\n')
	}
	if err == nil {
		_, err = r.Discard(length)
	}
	return err
}
