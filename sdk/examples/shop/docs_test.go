package shop

import (
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
)

// quotes lists the code that the guides show. The section of a quote is "shop's " and its name.
var quotes = []struct {
	page, name, file string
	// declarations has a part of each quoted top-level statement.
	declarations []string
}{
	{"docs/guides/sdks.md", "client", "config.js", []string{"new Holdfast("}},
	{"docs/guides/sdks.md", "offer", "checkout.js", []string{"function makeOffer("}},
	{"docs/guides/sdks.md", "buy", "checkout.js", []string{"function buy("}},
	{"docs/guides/sdks.md", "place", "checkout.js", []string{"function place(", "function record("}},
	{"docs/guides/sdks.md", "recovery", "checkout.js", []string{"function resolve(", "function abandon("}},
	{"docs/guides/payments.md", "webhook", "payments.js", []string{"function reportPayment("}},
	{"docs/guides/stripe.md", "page", "payments.js", []string{"const PAGE_MS", "function startPayment(", "function extendHold("}},
	{"docs/guides/stripe.md", "webhook", "payments.js", []string{"webhook.post(", "function reportPayment(", "function amountOf("}},
	{"docs/guides/stripe.md", "refund", "refunds.js", []string{"function refund("}},
	{"docs/guides/feed.md", "consumer", "feed.js", []string{"function followFeed(", "function apply("}},
	{"docs/guides/waiting-room.md", "identity token", "queue.js", []string{"function sendToQueue("}},
	{"docs/guides/waiting-room.md", "turn", "queue.js", []string{"function takeTurn("}},
}

// The guides show the code that TestShop runs.
func TestDocsQuoteTheShop(t *testing.T) {
	for _, q := range quotes {
		all := statements(docstest.Read(t, "sdk/examples/shop/"+q.file))
		var code []string
		for _, declaration := range q.declarations {
			i := slices.IndexFunc(all, func(statement string) bool { return strings.Contains(statement, declaration) })
			if i < 0 {
				t.Fatalf("%s lacks %q", q.file, declaration)
			}
			code = append(code, all[i])
		}
		docstest.Section(t, q.page, "shop's "+q.name, "\n```js\n"+strings.Join(code, "\n\n")+"\n```\n\n")
	}
}

// statements splits source code at the blank lines between its top-level statements.
func statements(source string) []string {
	var all []string
	for paragraph := range strings.SplitSeq(strings.TrimSpace(source), "\n\n") {
		if strings.HasPrefix(paragraph, " ") {
			all[len(all)-1] += "\n\n" + paragraph
		} else {
			all = append(all, paragraph)
		}
	}
	return all
}
