package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/internal/platform"
	"holdfast/stock"
)

// BenchmarkConnection compares transport and net/http for one order over TCP, excluding the Core.
func BenchmarkConnection(b *testing.B) {
	for _, stack := range []string{"transport", "net-http"} {
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprintf("stack=%s/callers=%d", stack, callers), func(b *testing.B) {
				s := newFixture(b)
				s.core.Before = fixedOutcome(stock.Outcome{Code: stock.SoldOut})
				own := s.server.public.transport
				own.Handler = s.server.public // without the check of the contract
				std := &http.Server{
					Handler: own.Handler, ReadHeaderTimeout: headerTimeout, WriteTimeout: writeTimeout, IdleTimeout: DefaultIdleTimeout,
				}
				var server interface {
					Serve(l net.Listener) error
					Shutdown(ctx context.Context) error
				} = std
				if stack == "transport" {
					server = own
				}
				public := listening(b)
				served := make(chan error, 1)
				go func() { served <- server.Serve(public) }()
				benchmarkConnections(b, public.Addr().String(), callers)
				if err := server.Shutdown(context.Background()); err != nil {
					b.Error(err)
				}
				if err := <-served; !errors.Is(err, http.ErrServerClosed) {
					b.Error(err)
				}
			})
		}
	}
}

func listening(b *testing.B) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	return l
}

func benchmarkConnections(b *testing.B, addr string, callers int) {
	var left atomic.Int64
	left.Store(int64(b.N))
	var wg sync.WaitGroup
	b.ReportAllocs()
	b.ResetTimer()
	worked := platform.CPUTime()
	for range callers {
		wg.Go(func() {
			c, err := net.Dial("tcp", addr)
			if err != nil {
				b.Error(err)
				return
			}
			defer c.Close()
			order, answer := []byte(strings.Replace(rawOrder("k"), "Host: h", "Host: "+addr, 1)), make([]byte, 4096)
			for left.Add(-1) >= 0 {
				if _, err := c.Write(order); err != nil {
					b.Error(err)
					return
				}
				for n := 0; n == 0 || answer[n-1] != '}'; {
					more, err := c.Read(answer[n:])
					if err != nil {
						b.Error(err)
						return
					}
					n += more
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64((platform.CPUTime()-worked).Nanoseconds())/1000/float64(b.N), "cpu-us/order")
}
