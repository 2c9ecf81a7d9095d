package reconcile

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/storage"
)

// Times relative to the period of the tests.
const (
	before stock.Time = 50
	during stock.Time = 150
	after  stock.Time = 200
)

type record storage.PaymentRow

// sale is an order of 50.00, for which the payment p has paid 4.90 of shipping too.
func sale(at stock.Time) record {
	return record{OrderID: "o1", PaymentID: "p", At: at, Total: stock.AmountOf(5000), Paid: stock.AmountOf(5490)}
}

func refused(at, marked stock.Time) record {
	return record{OrderID: "o2", PaymentID: "p", Reason: "sold_out", At: at, RefundedAt: marked, Paid: stock.AmountOf(5490)}
}

func (r record) returned(amount int64, at stock.Time) record {
	r.Refunded = stock.AmountOf(amount)
	r.RefundedAt = at
	return r
}

func compareText(t *testing.T, text string, records ...record) (*Report, error) {
	t.Helper()
	s, err := ReadStatement(strings.NewReader(text), &Format{Decimals: 2, Currency: "eur"})
	if err != nil {
		t.Fatal(err)
	}
	return Compare(s, func(yield func(storage.PaymentRow, error) bool) {
		for _, r := range records {
			yield(storage.PaymentRow(r), nil)
		}
	}, Scope{From: 100, To: after})
}

// Both kinds of statement start with a payment that matches.
const (
	balance = "id,type,amount\nok,charge,1\n"
	export  = "id,amount,refunded,status\nok,1,0,paid\n"
	charge  = balance + "p,charge,54.90\n"
)

// partly is the result of a case whose payment is in Report.PartlyCompared.
var partly = finding{kind: "partly"}

var comparisons = []struct {
	name, statement string
	records         []record
	want            finding
}{
	{"equal", charge, []record{sale(during)}, finding{}},
	{"ID outside the period", charge, []record{sale(after)}, finding{}},
	{"sale of another period", balance, []record{sale(after)}, finding{}},
	{"lost webhook", charge, nil, unknownPayment},
	{"lost webhook, refunded", charge + "p,refund,-54.90", nil, unknownAndReversed},
	{"lost in a restore", charge, []record{{PaymentID: "p", Lost: true}}, lostInRestore},
	{"repeated after a restore", charge, []record{{PaymentID: "p", Lost: true}, sale(during)}, finding{}},
	{"forged webhook", balance, []record{sale(during)}, missingPayment},
	{"forged webhook, refund due", balance, []record{refused(during, 0)}, missingAndRefused},
	{"failed payment bought", export + "p,54.90,0,Failed", []record{sale(during)}, missingPayment},
	{"failed, then paid", export + "p,54.90,0,Failed\np,54.90,0,Paid", []record{sale(during)}, finding{}},
	{"debit failed", charge + "p,charge_failure,-54.90", []record{sale(during)}, missingPayment},
	{"older debit failed", balance + "p,charge_failure,-54.90", []record{sale(before)}, chargedBack},
	{"never paid", balance, []record{{At: during}}, noPayment},
	{"free order", balance, []record{{At: during, Total: stock.AmountOf(0)}, {At: during, PaymentID: "p", Paid: stock.AmountOf(0)}}, finding{}},
	{"voided", balance, []record{{PaymentID: "p", Reason: "unreported", At: during, RefundedAt: during}}, finding{}},
	{"a cent less", balance + "p,charge,54.89", []record{sale(during)}, chargedLess},
	{"a cent more", balance + "p,charge,54.91", []record{sale(during)}, chargedMore},
	{"no amount, below the total", charge, []record{{PaymentID: "p", Total: stock.AmountOf(5491)}}, chargedLess},
	{"no amount, above the total", charge, []record{{PaymentID: "p", Total: stock.AmountOf(5000)}}, finding{}},
	{"one payment used twice", charge, []record{sale(during), {PaymentID: "p", Paid: stock.AmountOf(5490)}}, chargedLess},
	{"other currency", "id,amount,currency\nok,1,EUR\np,5490,jpy", []record{sale(during)}, otherCurrency},
	{"chargeback", balance + "p,dispute,-54.90", []record{sale(before)}, chargedBack},
	{"chargeback of a due refund", charge + "p,dispute,-54.90", []record{refused(during, 0)}, chargedBack},
	{"chargeback won", charge + "p,dispute,-54.90\np,dispute_reversal,54.90", []record{sale(during)}, finding{}},

	{"refunds add up", charge + "p,refund,-10\np,refund,-15", []record{sale(during).returned(2500, during)}, finding{}},
	{"shipping refunded", export + "p,54.90,54.90,Refunded", []record{sale(during).returned(5000, during)}, finding{}},
	{"more than shipping refunded", charge + "p,refund,29.91", []record{sale(during).returned(2500, during)}, refundUnrecorded},
	{"refund without a return", charge + "p,refund,1", []record{sale(during)}, refundUnrecorded},
	{"a cent too little refunded", charge + "p,refund,24.99", []record{sale(during).returned(2500, during)}, refundMissing},
	{"refund failed", charge + "p,refund,-25\np,refund_failure,25", []record{sale(during).returned(2500, during)}, refundMissing},
	{"older refund failed", balance + "p,refund_failure,25", []record{sale(before).returned(2500, before)}, refundMissing},
	{"return without amounts", charge, []record{{PaymentID: "p", RefundedAt: during}}, refundMissing},
	{"return before the payment", charge, []record{sale(during).returned(0, during)}, finding{}},
	{"later return", charge, []record{sale(during).returned(2500, after)}, partly},
	{"later return, cumulative", export + "p,54.90,0,paid", []record{sale(during).returned(2500, after)}, refundMissing},
	{"older sale, refunded", balance + "p,refund,25", []record{sale(before).returned(2500, during)}, finding{}},
	{"older sale, second return", balance + "p,refund,25", []record{sale(before).returned(5000, during)}, partly},
	{"older sale, not refunded", balance, []record{sale(before).returned(2500, during)}, refundMissing},
	{"older sale, cumulative", export, []record{sale(before).returned(2500, during)}, partly},
	{"due", charge, []record{refused(during, 0)}, refundDue},
	{"due, but refunded", charge + "p,refund,54.90", []record{refused(during, 0)}, refundUnmarked},
	{"marked, but not refunded", charge, []record{refused(during, during)}, refundMissing},
	{"reported by two keys", charge + "p,refund,54.90", []record{refused(during, 0), refused(during, during)}, finding{}},
	{"a key invents a refund", charge, []record{{OrderID: "o1", PaymentID: "p", Reason: "too_late"}, sale(during)}, finding{}},
	{"half a basket is due", balance + "p,charge,109.80", []record{sale(during), refused(during, 0)}, refundShared},
}

func TestDifferences(t *testing.T) {
	for _, c := range comparisons {
		t.Run(c.name, func(t *testing.T) {
			r, err := compareText(t, c.statement, append(c.records, record{PaymentID: "ok"})...)
			if err != nil {
				t.Fatal(err)
			}
			got := slices.Repeat([]finding{partly}, len(r.PartlyCompared))
			for _, d := range r.Differences {
				got = append(got, finding{d.Kind, d.NextStep})
			}
			if len(got) > 1 || append(got, finding{})[0] != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestComparingNothingFails(t *testing.T) {
	for _, text := range []string{"id,amount", "id,amount,type\n,5,payout", "id,amount,status\np,5,failed", "id,amount,currency\nq,5,usd"} {
		if r, err := compareText(t, text, sale(before)); !errors.Is(err, ErrNothingCompared) {
			t.Errorf("%q: %+v, %v", text, r, err)
		}
	}
}
