package formstest

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// An item of a batch can set every field of its command. ByStaff comes from the key's role or the
// listener, and staff send no batches.
func TestNoOpForgetsAField(t *testing.T) {
	const payment = `"payment_id":"p","revision":2,"amount":3`
	for op, members := range map[string]string{
		"pay": payment, "confirm": payment, "cancel": `"reason":"r"`, "change": `"expires_at":"2030-01-01T00:00:00Z"`,
		"return": `"key":"k","sku":"s","variant":"v","ref":"r","qty":2`,
	} {
		var command ledger.Request
		handler := newAPI(t, func(_ context.Context, r ledger.Request) stock.Outcome {
			command = r
			return stock.Outcome{Code: stock.OrderNotFound}
		})
		body := fmt.Sprintf(`{"orders":[{"op":%q,"id":"h3vk7m2q119",%s}]}`, op, members)
		r := httptest.NewRequest(http.MethodPost, "/v1/orders:batch", strings.NewReader(body))
		r.Header = http.Header{"Content-Type": {"application/json"}, "Holdfast-Recovery": {"true"}}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		if command == nil {
			t.Fatalf("%s: %s", op, w.Body)
		}
		settable := fieldsOf(command).without(fieldsOf(&ledger.Meta{}).names()...)
		if op == "change" {
			settable = settable.without("ByStaff")
		}
		mustSet(t, "an item with op "+op, settable)
	}
}
