package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Method is a kind of request together with the types of its request and its response. The caller
// and the handler use the same Method value, so the compiler checks that they agree.
//
// Forwarded orders, snapshots and database rows have their own binary formats and use Port.Call.
type Method[In, Out any] struct {
	Kind     Kind
	Encoding Encoding
}

// Encoding converts the messages of a Method. Both functions receive a pointer to the message.
type Encoding struct {
	Marshal   func(message any) ([]byte, error)
	Unmarshal func(data []byte, message any) error
}

var (
	// Strict accepts only the bytes that the receiver would have written itself. It is for
	// messages that decide something, where a silently dropped field would do harm.
	Strict = Encoding{meta.EncodeMessage, meta.DecodeMessage}
	// JSON ignores unknown fields, so nodes of different versions can exchange reports.
	JSON = Encoding{json.Marshal, json.Unmarshal}
)

// SendFunc is Port.Call, or a function that wraps it.
type SendFunc func(ctx context.Context, node, address string, r Request) ([]byte, error)

// Call sends a request to one node and returns its response. It returns the errors of send
// unchanged. Its own errors wrap stock.ErrNotExecuted or stock.ErrUnknown.
func (m Method[In, Out]) Call(ctx context.Context, send SendFunc, node, address string, in In) (Out, error) {
	var out, zero Out
	request, err := m.Encoding.Marshal(&in)
	if err != nil {
		return zero, fmt.Errorf("%w: encode request: %w", stock.ErrNotExecuted, err)
	}
	response, err := send(ctx, node, address, Request{Kind: m.Kind, Body: request})
	if err != nil {
		return zero, err
	}
	if err := m.Encoding.Unmarshal(response, &out); err != nil {
		return zero, fmt.Errorf("%w: decode response: %w", stock.ErrUnknown, err)
	}
	return out, nil
}

// Handler returns the receiving side of Call, for Port.Handle. from is the caller's node id.
func (m Method[In, Out]) Handler(handle func(ctx context.Context, from string, in In) (Out, error)) Handler {
	return func(ctx context.Context, r Request) ([]byte, error) {
		var in In
		if err := m.Encoding.Unmarshal(r.Body, &in); err != nil {
			return nil, fmt.Errorf("%w: decode request: %w", stock.ErrNotExecuted, err)
		}
		out, err := handle(ctx, r.From, in)
		if err != nil {
			return nil, err
		}
		return m.Encoding.Marshal(&out)
	}
}

// CallAll runs call for all nodes concurrently, and returns the results by node. A node is missing
// if its call failed. call must return when its context ends, which happens after timeout.
func CallAll[Out any](
	ctx context.Context, nodes []string, timeout time.Duration, call func(ctx context.Context, node string) (Out, error),
) map[string]Out {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex // guards results
	var wg sync.WaitGroup
	results := make(map[string]Out)
	for _, node := range nodes {
		wg.Go(func() {
			out, err := call(ctx, node)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			results[node] = out
		})
	}
	wg.Wait()
	return results
}
