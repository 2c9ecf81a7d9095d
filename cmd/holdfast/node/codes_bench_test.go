package node

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

var benchCodes = flag.Int("codes", stock.MaxVariants, "how many single-use codes BenchmarkCodes imports and redeems")

// BenchmarkCodes imports single-use codes into one node, and redeems each with a paid order. It
// then repeats the import, and requires that no code gives a second discount.
func BenchmarkCodes(b *testing.B) {
	f := fleetOf(b, 1, func(c *Config) {
		c.WALSegmentBytes, c.HotRPS = DefaultConfig().WALSegmentBytes, DefaultConfig().HotRPS
	})
	c := f.client("n1").Retrying(client.RetryPolicy{})
	defer c.Close()
	var importing, redeeming, refusing time.Duration
	var rounds float64
	for b.Loop() {
		rounds++
		s := newCodeSale(b, c, fmt.Sprint(rounds))
		importing += s.importCodes()
		redeeming += s.withEachCode(s.redeem)
		s.importCodes()
		refusing += s.withEachCode(s.reuse)
		waittest.Until(b, "each code is sold once", func() bool {
			coupon, err := c.SKU(b.Context(), s.coupon)
			return err == nil && coupon.Sold == int64(*benchCodes) && coupon.Stock == coupon.Sold
		})
	}
	codes := rounds * float64(*benchCodes)
	b.ReportMetric(importing.Seconds()/rounds, "s-import")
	b.ReportMetric(codes/redeeming.Seconds(), "redeemed/s")
	b.ReportMetric(codes/refusing.Seconds(), "refused/s")
}

// codeSale sells goods for 1000, or for 900 with a code.
type codeSale struct {
	b             *testing.B
	c             *client.Client
	goods, coupon string
	codes         []client.NewVariant
}

func newCodeSale(b *testing.B, c *client.Client, round string) *codeSale {
	s := &codeSale{b: b, c: c, goods: "cap-" + round, coupon: "codes-" + round}
	for i := range *benchCodes {
		s.codes = append(s.codes, client.NewVariant{Variant: catalogueName("Code-", i), Stock: 1})
	}
	for _, spec := range []client.SKUSpec{{SKU: s.goods, Stock: 2 * stock.MaxVariants}, {SKU: s.coupon, Codes: true}} {
		if _, err := c.CreateSKU(b.Context(), spec); err != nil {
			b.Fatal(err)
		}
	}
	promotion := map[string]any{"id": "once", "scope": "platform", "type": "discount", "amount_off": 100, "coupon": s.coupon}
	if err := c.CallAdmin(b.Context(), "PUT", "/v1/promotions", map[string]any{"promotions": []any{promotion}}, new(any)); err != nil {
		b.Fatal(err)
	}
	return s
}

func (s *codeSale) importCodes() time.Duration {
	began := time.Now()
	if _, err := s.c.AddVariants(s.b.Context(), s.coupon, s.codes); err != nil {
		s.b.Fatal(err)
	}
	return time.Since(began)
}

func (s *codeSale) withEachCode(use func(code string) error) time.Duration {
	began := time.Now()
	buyers, ctx := errgroup.WithContext(s.b.Context())
	buyers.SetLimit(128)
	for i := 0; i < len(s.codes) && ctx.Err() == nil; i++ {
		buyers.Go(func() error { return use(strings.ToLower(s.codes[i].Variant)) })
	}
	if err := buyers.Wait(); err != nil {
		s.b.Fatal(err)
	}
	return time.Since(began)
}

func (s *codeSale) order(user, code string) (client.Order, error) {
	placed, err := s.c.PlaceOrderUntilKnown(s.b.Context(), user, client.NewOrder{
		SKU: s.goods, User: user, UnitPrice: new(int64(1000)), Codes: []string{code}, ExpectedTotal: new(int64(900)),
	})
	return placed.Order, err
}

func (s *codeSale) redeem(code string) error {
	o, err := s.order("first-"+code, code)
	if err == nil {
		_, err = s.c.Confirm(s.b.Context(), o.ID, client.Charge{PaymentID: code, Amount: o.Total})
	}
	return err
}

func (s *codeSale) reuse(code string) error {
	if _, err := s.order("second-"+code, code); client.CodeOf(err) != "price_changed" {
		return fmt.Errorf("the second use of %s: got %v, want price_changed", code, err)
	}
	return nil
}
