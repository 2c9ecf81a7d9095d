package relay_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/api/contracttest"
	"holdfast/client"
	"holdfast/cmd/holdfast/relay"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/vfs/vfstest"
	"holdfast/stock"
)

type webhook struct {
	header http.Header
	body   string
}

// firstWebhook relays a feed with every event type, and returns the relay's first request.
func firstWebhook(t *testing.T, single bool) webhook {
	feed := &apitest.Feed{}
	feed.Append(apitest.EveryEventType(time.Now())...)
	server, err := api.New(api.Config{
		Core:  apitest.NewCore(func() stock.Time { return stock.TimeOf(time.Now()) }),
		Feed:  feed,
		Ready: func() []api.Check { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Shutdown(t.Context())
	admin := httptest.NewServer(server.Admin())
	defer admin.Close()
	node, err := client.New(client.Config{AdminAddr: admin.URL, HTTP: admin.Client()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	requests := make(chan webhook, 1)
	shop := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // A truncated body fails the validation.
		select {
		case requests <- webhook{header: r.Header, body: string(body)}:
		default:
		}
		stop()
	}))
	defer shop.Close()
	secrets := "whsec_" + strings.Repeat("A", 32) + " whsec_" + strings.Repeat("B", 32)
	receiver, err := relay.NewReceiver(relay.ReceiverConfig{URL: shop.URL, Secrets: secrets, Timeout: api.MaxTimeout})
	if err != nil {
		t.Fatal(err)
	}
	err = relay.Run(ctx, relay.Config{
		Nodes: func() []*client.Client { return []*client.Client{node} },
		Query: client.FeedQuery{Cursor: client.FeedStart}, Single: single, Destination: receiver,
		MaxEvents: relay.DefaultPageEvents, MaxBytes: relay.DefaultPageBytes, StateFile: "dir/state", FS: vfstest.NewFS(),
		Logger: slog.New(slog.DiscardHandler), WithHint: func(err error) error { return err }, SkipCommand: strings.Clone,
	})
	if err != nil {
		t.Fatal(err)
	}
	return <-requests
}

func TestWebhooksMatchTheContract(t *testing.T) {
	t.Parallel()
	spec := contracttest.Load([]byte(docstest.Read(t, "api/openapi.yaml")))
	for name, single := range map[string]bool{"feedPage": false, "feedEvent": true} {
		op, got := spec.Webhooks[name].Post, firstWebhook(t, single)
		media := op.RequestBody.Value.Content.Get(got.header.Get("Content-Type"))
		if err := spec.ValidateJSON(media.Schema.Value, got.body); err != nil {
			t.Errorf("%s: %v\n%s", name, err, got.body)
		}
		for _, p := range op.Parameters {
			if err := spec.ValidateJSON(p.Value.Schema.Value, strconv.Quote(got.header.Get(p.Value.Name))); err != nil {
				t.Errorf("%s, header %s: %v", name, p.Value.Name, err)
			}
			got.header.Del(p.Value.Name)
		}
		for header := range got.header {
			if strings.HasPrefix(header, "Webhook-") {
				t.Errorf("%s: the header %s is not documented", name, header)
			}
		}
	}
}
