// This file sums the rows of a statement per payment.

package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"holdfast/cmd/holdfast/skucsv"
	"holdfast/stock"
)

// Statement is the provider's side of the comparison.
type Statement struct {
	payments map[string]movements
	columns  map[string]string // the header of each field
	ignored  map[string]int    // rows by their type or status
}

// movements are the sums of one payment's rows.
type movements struct {
	// listed is set if the statement has the payment itself, and not only a later refund.
	listed                      bool
	charged, refunded, disputed int64
	// refundedSoFar is the column refunded. It includes the rows of refunds, if a file has both.
	refundedSoFar int64
	otherCurrency bool
}

func (m movements) refunds() int64 {
	if m.refundedSoFar == 0 {
		return m.refunded
	}
	return max(m.refunded, m.refundedSoFar)
}

func (s *Statement) has(field string) bool { return s.columns[field] != "" }

// cumulative reports whether a payment's row has all its refunds up to the export. Otherwise the
// statement has a row for each refund of the period, also for those of older payments.
func (s *Statement) cumulative() bool { return s.has("refunded") }

type reader struct {
	*Statement
	format          *Format
	types, statuses vocabulary
	positions       map[string][]int
	currency        string          // of the format, or else of the first row
	negative        map[string]bool // the sign of the earlier rows of each meaning
	cells           []string
}

// ReadStatement parses a CSV file. It fails at the first row that it cannot interpret, because a
// skipped row could hide a difference.
func ReadStatement(in io.Reader, f *Format) (_ *Statement, err error) {
	s := &Statement{make(map[string]movements), make(map[string]string), make(map[string]int)}
	r := reader{Statement: s, format: f, currency: f.Currency, negative: make(map[string]bool)}
	r.types, err = newVocabulary("type", types, f.Types)
	if err != nil {
		return nil, err
	}
	r.statuses, err = newVocabulary("status", statuses, f.Statuses)
	if err != nil {
		return nil, err
	}
	return s, skucsv.ReadRows(in, f.Encoding, r.readHeader, r.readRow)
}

func (r *reader) readHeader(header []string) (err error) {
	r.positions, err = r.format.findColumns(header)
	for field, at := range r.positions {
		r.columns[field] = header[at[0]]
	}
	return err
}

func (r *reader) cell(field string) string {
	for _, at := range r.positions[field] {
		if text := strings.TrimSpace(r.cells[at]); text != "" {
			return text
		}
	}
	return ""
}

// amount returns 0 for an empty cell of an optional field.
func (r *reader) amount(field string) (int64, error) {
	text := r.cell(field)
	if text == "" && field != "amount" {
		return 0, nil
	}
	n, err := r.format.parseAmount(text)
	if err != nil {
		return 0, fmt.Errorf("%s %.40q %w", field, text, err)
	}
	return n, nil
}

// meaning returns the fallback if the statement lacks the vocabulary's column.
func (r *reader) meaning(v vocabulary, fallback string) (string, error) {
	if !r.has(v.field) {
		return fallback, nil
	}
	return v.meaning(r.cell(v.field))
}

func (r *reader) readRow(cells []string) error {
	r.cells = cells
	kind, typeErr := r.meaning(r.types, payment)
	status, statusErr := r.meaning(r.statuses, settled)
	switch {
	case kind == ignore:
		r.ignored[strings.ToLower(r.cell("type"))]++
	case typeErr != nil, statusErr != nil:
		return cmp.Or(typeErr, statusErr)
	case kind == chargeback: // Whatever its status is, a person must see it.
		return r.addRow(kind, settled)
	case status == ignore:
		r.ignored[strings.ToLower(r.cell("status"))]++
	case kind == payment && fold(r.cell("captured")) == "false":
		r.ignored["uncaptured"]++
	case strings.HasSuffix(fold(r.cell("status")), "refunded") && !r.has("refunded") && !r.has("type"):
		return errors.New("the payment is refunded, but no column has the amount; pass --column refunded=HEADER")
	default:
		return r.addRow(kind, status)
	}
	return nil
}

func (r *reader) addRow(kind, status string) (err error) {
	id := strings.Clone(r.cell("payment_id"))
	if reason := stock.CheckText(id, 1, stock.MaxPaymentIDBytes); reason != "" {
		return fmt.Errorf("the payment ID %s; check --column payment_id=HEADER, and remove rows with totals", reason)
	}
	m := r.payments[id]
	currency := r.cell("currency")
	r.currency = cmp.Or(r.currency, currency)
	switch {
	case currency == "", strings.EqualFold(currency, r.currency):
		err = r.addMovement(&m, kind, status)
	case r.format.Currency == "":
		err = fmt.Errorf("the file has the currencies %.10q and %.10q; pass that of your prices with --currency", r.currency, currency)
	default:
		m.otherCurrency = true
	}
	r.payments[id] = m
	return err
}

// addMovement takes the direction from the type, because providers disagree about a refund's sign.
func (r *reader) addMovement(m *movements, kind, status string) error {
	amount, err := r.amount("amount")
	if err != nil {
		return err
	}
	if amount < 0 && !r.has("type") {
		kind = refund
	}
	if err := r.checkSign(kind, amount); err != nil {
		return err
	}
	amount = abs(amount)
	switch kind {
	case payment:
		return r.addPayment(m, amount, status)
	case paymentReversal:
		m.charged = add(m.charged, -amount)
	case refund:
		m.refunded = add(m.refunded, amount)
	case refundReversal:
		m.refunded = add(m.refunded, -amount)
	case chargeback:
		m.disputed = add(m.disputed, amount)
	case chargebackReversal:
		m.disputed = add(m.disputed, -amount)
	}
	return nil
}

// checkSign rejects a reversal that has the type of what it reverses, because it would count twice.
func (r *reader) checkSign(kind string, amount int64) error {
	if amount == 0 {
		return nil
	}
	negative, seen := r.negative[kind]
	if (seen || kind == payment) && negative != (amount < 0) {
		return fmt.Errorf("the amount has the wrong sign for a %s; give the row another type, one of %s", kind, r.types.choices)
	}
	r.negative[kind] = amount < 0
	return nil
}

func (r *reader) addPayment(m *movements, amount int64, status string) error {
	refunded, refundedErr := r.amount("refunded")
	disputed, disputedErr := r.amount("disputed")
	switch dispute := fold(r.cell("dispute_status")); {
	case dispute == "won", dispute == "warningclosed":
		disputed = 0
	case dispute != "", status == chargeback:
		disputed = cmp.Or(disputed, amount)
	}
	m.listed = true
	m.charged = add(m.charged, amount)
	m.refundedSoFar = add(m.refundedSoFar, abs(refunded))
	m.disputed = add(m.disputed, abs(disputed))
	return cmp.Or(refundedErr, disputedErr)
}

func abs(n int64) int64 { return max(n, -n) }
