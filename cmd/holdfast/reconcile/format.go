// This file has the vocabulary of statements: headers, types of rows, and statuses.

package reconcile

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
)

// Format describes a statement.
type Format struct {
	// Encoding is a label of the WHATWG Encoding Standard. The default is UTF-8.
	Encoding string
	// Decimal is "comma" or "point". It is needed only for amounts such as 1,200.
	Decimal string
	// Decimals is the position of the minor unit: 2 for cents, and 0 for yen.
	Decimals int
	// Currency is that of Holdfast's amounts. Without it, the statement must have only one.
	Currency string
	// Columns maps fields to headers. An empty header ignores the field.
	Columns map[string]string
	// Types and Statuses map further values of these columns to their meaning.
	Types, Statuses map[string]string
}

// headers lists the usual headers of each field. A row's value is in the first of these columns
// that is not empty, because Stripe leaves the more specific ones empty where they do not apply.
var headers = map[string][]string{
	"payment_id":     {"payment_id", "payment_intent_id", "payment_intent", "charge_id", "source_id", "source", "id"},
	"amount":         {"customer_facing_amount", "gross", "amount"},
	"currency":       {"customer_facing_currency", "currency"},
	"refunded":       {"refunded", "amount_refunded", "refunded_amount"},
	"type":           {"reporting_category", "type"},
	"status":         {"status"},
	"captured":       {"captured"},
	"disputed":       {"disputed", "disputed_amount"},
	"dispute_status": {"dispute_status"},
}

// The meanings of types and statuses.
const (
	payment            = "payment"
	paymentReversal    = "payment_reversal"
	refund             = "refund"
	refundReversal     = "refund_reversal"
	chargeback         = "chargeback"
	chargebackReversal = "chargeback_reversal"
	settled            = "settled"
	ignore             = "ignore"
)

// types lacks Stripe's "adjustment", because that can be a fee or a chargeback.
var types = map[string][]string{
	payment:            {"charge", "sale", "capture"},
	paymentReversal:    {"charge_failure", "payment_failure_refund", "partial_capture_reversal"},
	refund:             {"payment_refund"},
	refundReversal:     {"refund_failure"},
	chargeback:         {"dispute"},
	chargebackReversal: {"dispute_reversal"},
	ignore: {
		"fee", "stripe_fee", "stripe_fx_fee", "network_cost", "tax", "tax_fee", "topup", "topup_reversal",
		"payout", "payout_reversal", "payout_cancel", "payout_failure", "transfer", "transfer_reversal",
		"payout_minimum_balance_hold", "payout_minimum_balance_release", "reserved_funds", "risk_reserved_funds",
	},
}

var statuses = map[string][]string{
	settled:    {"paid", "succeeded", "completed", "captured", "available", "refunded", "partially_refunded", "dispute_won"},
	chargeback: {"disputed", "dispute_lost", "charged_back"},
	ignore: {
		"failed", "canceled", "cancelled", "declined", "blocked", "expired", "voided", "incomplete", "pending", "processing",
		"uncaptured", "requires_payment_method", "requires_confirmation", "requires_action", "requires_capture",
	},
}

// fold makes "PaymentIntent ID" equal to "payment_intent_id".
func fold(word string) string {
	return strings.Map(func(r rune) rune {
		if r == '_' || r == '-' || unicode.IsSpace(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, word)
}

func listKeys[V any](m map[string]V) string {
	return strings.Join(slices.Sorted(maps.Keys(m)), ", ")
}

// vocabulary has the meanings of the values of one field.
type vocabulary struct {
	field    string
	choices  string
	meanings map[string]string // by folded value
}

func newVocabulary(field string, usual map[string][]string, custom map[string]string) (vocabulary, error) {
	v := vocabulary{field, listKeys(usual), make(map[string]string)}
	for meaning, values := range usual {
		v.meanings[fold(meaning)] = meaning
		for _, value := range values {
			v.meanings[fold(value)] = meaning
		}
	}
	for value, meaning := range custom {
		if usual[meaning] == nil {
			return v, fmt.Errorf("--%s: the meaning must be one of %s, not %q", field, v.choices, meaning)
		}
		v.meanings[fold(value)] = meaning
	}
	return v, nil
}

func (v vocabulary) meaning(value string) (string, error) {
	if meaning := v.meanings[fold(value)]; meaning != "" {
		return meaning, nil
	}
	return "", fmt.Errorf("the %s %.60q is unknown; pass --%s %.70q with one of %s", v.field, value, v.field, value+"=MEANING", v.choices)
}

// findColumns returns the positions of each field that the statement has.
func (f *Format) findColumns(header []string) (map[string][]int, error) {
	find := func(name string) int {
		return slices.IndexFunc(header, func(h string) bool { return fold(h) == fold(name) })
	}
	columns := make(map[string][]int)
	for field, names := range headers {
		for _, name := range names {
			if at := find(name); at >= 0 {
				columns[field] = append(columns[field], at)
			}
		}
	}
	for field, name := range f.Columns {
		switch at := find(name); {
		case headers[field] == nil:
			return nil, fmt.Errorf("--column: the field must be one of %s, not %q", listKeys(headers), field)
		case name == "":
			delete(columns, field)
		case at < 0:
			return nil, fmt.Errorf("--column: the file has no column %q, but %.40q", name, header)
		default:
			columns[field] = []int{at}
		}
	}
	for _, field := range []string{"payment_id", "amount"} {
		if columns[field] == nil {
			return nil, fmt.Errorf("the file has no column %s; pass --column %s=HEADER with one of %.40q", field, field, header)
		}
	}
	return columns, nil
}
