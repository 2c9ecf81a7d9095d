package reconcile

import (
	"fmt"
	"strings"
	"testing"
)

func TestExportsAreRead(t *testing.T) {
	for name, text := range map[string]string{
		"Stripe's payments": "id,Amount,Amount Refunded,Currency,Captured,Fee,Status,Disputed Amount,Dispute Status,PaymentIntent ID\n" +
			"ch_1,\"1,200.10\",0.00,eur,false,0.00,Failed,,,p\n,9.00,,eur,,,requires_payment_method,,,q\nch_2,9.00,0.00,eur,false,0,Paid,,,r\n" +
			"ch_3,\"1,200.10\",0.29,eur,true,18.25,Paid,5.00,needs_response,p\n",
		"Stripe's balance": "balance_transaction_id,currency,gross,fee,net,reporting_category,source_id,payment_intent_id\n" +
			"t1,eur,1200.10,18.25,1181.85,charge,ch_1,p\nt2,eur,-0.29,0,-0.29,refund,re_1,p\nt3,eur,-5,15,-20,dispute,du_1,p\n" +
			"t4,usd,-2,0,-2,fee,,\nt5,eur,-900,0,-900,payout,po_1,\n",
		"a spreadsheet": "\ufeffID;Type;Amount\r\np;Zahlung;1.200,10\r\np;Refund;0,29\r\np;Chargeback;5,00\r\n",
		"only signs":    "payment_id,amount,disputed\np,1200.1,5\np,-0.29,\n",
	} {
		s, err := ReadStatement(strings.NewReader(text), &Format{Decimals: 2, Types: map[string]string{"zahlung": payment}})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if m := s.payments["p"]; len(s.payments) != 1 || m.charged != 120010 || m.refunds() != 29 || m.disputed != 500 {
			t.Errorf("%s: %+v", name, s.payments)
		}
	}
}

func TestDoubtfulStatementsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"Referenz,amount\np,5":                      "--column payment_id=HEADER",
		"id,amount,type\np,-5,adjustment":           `--type "adjustment=MEANING"`,
		"id,amount,status\np,5,odd":                 `--status "odd=MEANING"`,
		"id,amount,status\np,5,Refunded":            "--column refunded=HEADER",
		"id,amount\np,5,00":                         "3 cells instead of 2",
		"id,amount\n,5":                             "row 2 (line 2): the payment ID",
		"id,amount\np,":                             "not a number",
		"id,amount,currency\np,5,eur\nq,5,usd":      "--currency",
		"id,amount,type\np,-5,charge":               "wrong sign",
		"id,amount,type\np,-5,refund\np,5,refund\n": "wrong sign",
	} {
		if _, err := ReadStatement(strings.NewReader(text), &Format{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestAmountsAreExact(t *testing.T) {
	for _, c := range []struct {
		text, decimal string
		decimals      int
		want          string // empty for an error
	}{
		{"19.99", "", 2, "19.99"}, {"-0,05", "", 2, "-0.05"}, {"1 234,5", "", 2, "1234.50"}, {"9999999999999.99", "", 2, "9999999999999.99"},
		{"4750", "", 0, "4750"}, {"4750.00", "", 0, "4750"}, {"4,750", "point", 0, "4750"}, {"4,750", "comma", 3, "4.750"},
		{"4,750", "", 2, ""}, {"47.50", "", 0, ""}, {"47.50", "comma", 2, ""}, {"1e3", "", 2, ""}, {"99999999999999999999", "", 2, ""},
	} {
		f := Format{Decimal: c.decimal, Decimals: c.decimals}
		got := ""
		if n, err := f.parseAmount(c.text); err == nil {
			got = f.Show(&n)
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
