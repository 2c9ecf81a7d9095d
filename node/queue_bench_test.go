package node

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/api/waitingroom"
	"holdfast/stock"
)

const (
	// queueBenchUsers is so large that no user polls twice within the window.
	queueBenchUsers = 200_000
	queueBenchConns = 64
	// queueBenchTurn is short, so that both sides of a ratio meet the same noise.
	queueBenchTurn = 200 * time.Millisecond
)

// BenchmarkQueue compares two loads on one node over TCP, in alternating turns. The clients run in
// the same process. Use -benchtime 20x.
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
	compare("flooded:quiet", api.DefaultMaxQueuePolls, func(q *queueBench) (_, _ func() int64) {
		orders := q.load(q.at.HTTP, "201", 0, q.order("plain"))
		flood := q.load(q.at.WaitingRoom, "", 2*api.DefaultMaxQueuePolls, q.poll)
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
	at      Addrs
	tickets []string
}

func newQueueBench(b *testing.B, maxPolls int) *queueBench {
	c := config(b.TempDir())
	c.WaitingRoom, c.MaxQueuePolls, c.Sink, c.Shards = "127.0.0.1:0", maxPolls, "none", 1
	n := open(b, c)
	b.Cleanup(func() { drain(b, n) })
	q := &queueBench{b: b, at: n.Addrs()}
	for sku, queue := range map[string]bool{"queue": true, "plain": false} {
		callUntil(b, "success", "PUT "+q.at.Admin+"/v1/skus/"+sku,
			fmt.Sprintf(`{"stock":1000000000,"limit_per_user":1000000,"queue":%v}`, queue))
	}
	first := callUntil(b, "active", "POST "+q.at.HTTP+"/v1/queues/queue/tickets", `{"user":"first"}`).Ticket
	key := n.members.Table().TicketKey
	signer := waitingroom.NewSigner(key[:])
	t, _, _ := signer.Verify("queue", first)
	for user := range queueBenchUsers {
		_, text := signer.Issue("queue", strconv.Itoa(user), &stock.Queue{ID: t.Queue, Open: t.Cohort})
		q.tickets = append(q.tickets, text)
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
		user, member, ticket := i%queueBenchUsers, "", ""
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
					if response, err := c.ReadSlice('}'); err != nil || !bytes.HasPrefix(response, status) {
						q.b.Errorf("%v: %s", err, response)
						return
					}
				}
			})
		}
		wg.Wait()
		return sent.Load() - before
	}
}
