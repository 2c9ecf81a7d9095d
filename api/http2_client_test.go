package api

import (
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"

	"holdfast/api/transport/transporttest"
)

// frameClient adds orders to the HTTP/2 client.
type frameClient struct{ *transporttest.FrameClient }

func dialHTTP2(t *testing.T, l *transporttest.Listener, settings ...http2.Setting) *frameClient {
	t.Helper()
	return &frameClient{transporttest.DialHTTP2(t, l, settings...)}
}

// openOrder starts an order and waits until the server needs its body.
func (f *frameClient) openOrder(key string, headers ...string) uint32 {
	id := f.Open(postOrder, append(headers, "content-type: application/json", "idempotency-key: "+key)...)
	synctest.Wait()
	return id
}

func (f *frameClient) finishOrder(id uint32) {
	f.Must(f.Framer.WriteData(id, true, []byte(orderText)))
	synctest.Wait()
}

func (f *frameClient) order(key string, headers ...string) uint32 {
	id := f.openOrder(key, headers...)
	f.finishOrder(id)
	return id
}
