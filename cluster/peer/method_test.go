package peer

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/stock"
)

func TestMethodReportsWhetherTheRequestWasExecuted(t *testing.T) {
	type message struct{ Text string }
	errHandler := errors.New("handler failed")
	same := func(b []byte) []byte { return b }
	truncated := func(b []byte) []byte { return b[:len(b)-1] }
	for encodingName, encoding := range map[string]Encoding{"strict": Strict, "json": JSON} {
		for _, c := range []struct {
			name, text        string
			request, response func([]byte) []byte
			want              string
			wantErr           error
			executed          bool
		}{
			{"success", "hello", same, same, "n1: hello", nil, true},
			{"damaged request", "hello", truncated, same, "", stock.ErrNotExecuted, false},
			{"damaged response", "hello", same, truncated, "", stock.ErrUnknown, true},
			{"failing handler", "", same, same, "", errHandler, true},
		} {
			t.Run(encodingName+"/"+c.name, func(t *testing.T) {
				method := Method[message, message]{Kind: KindWatch, Encoding: encoding}
				executed := false
				handler := method.Handler(func(_ context.Context, from string, in message) (message, error) {
					executed = true
					if in.Text == "" {
						return message{}, errHandler
					}
					return message{from + ": " + in.Text}, nil
				})
				send := func(ctx context.Context, node, address string, r Request) ([]byte, error) {
					if node != "n2" || address != "n2:1" || r.Kind != KindWatch {
						t.Errorf("sent kind %d to %s at %s", r.Kind, node, address)
					}
					body, err := handler(ctx, Request{From: "n1", Body: c.request(r.Body)})
					if err != nil {
						return nil, err
					}
					return c.response(body), nil
				}
				got, err := method.Call(t.Context(), send, "n2", "n2:1", message{c.text})
				if got.Text != c.want || !errors.Is(err, c.wantErr) || executed != c.executed {
					t.Errorf("got %q, %v, executed %t; want %q, %v, %t", got.Text, err, executed, c.want, c.wantErr, c.executed)
				}
			})
		}
	}
}

func TestCallAllOmitsFailedAndLateNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		nodes := []string{"late", "failed", "a", "bb"}
		got := CallAll(t.Context(), nodes, time.Second, func(ctx context.Context, node string) (int, error) {
			switch node {
			case "failed":
				return 0, ErrNotSent
			case "late":
				<-ctx.Done()
			}
			return len(node), ctx.Err()
		})
		if want := map[string]int{"a": 1, "bb": 2}; !maps.Equal(got, want) || time.Since(start) != time.Second {
			t.Errorf("got %v after %v, want %v after 1s", got, time.Since(start), want)
		}
	})
}
