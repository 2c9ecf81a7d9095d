// Package reconcile compares a payment provider's statement with the database. It changes nothing.
// Start reading at Compare.
//
// Both sides are summed per payment ID. Every payment of the statement is compared, whenever
// Holdfast recorded it. The period only selects the records that the statement must have.
//
// Nothing is skipped silently. A row that cannot be interpreted is an error, and the report counts
// the rows that move no buyer's money, and the payments that can be compared only in part.
package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/storage"
)

// Scope selects the records that the statement must have.
type Scope struct {
	// The period includes From, and excludes To.
	From, To stock.Time
	// Owner, unless it is empty, leaves out the records of other key names.
	Owner string
}

func (s Scope) includes(t stock.Time) bool { return t != 0 && s.From <= t && t < s.To }

// Report is the result of a comparison.
type Report struct {
	// Matched counts the payments that both sides have, and that show no difference.
	Matched     int          `json:"matched"`
	Differences []Difference `json:"differences"`
	// PartlyCompared has the payments of which the statement may lack refunds from other periods.
	PartlyCompared []string          `json:"partly_compared"`
	Columns        map[string]string `json:"columns"`
	IgnoredRows    map[string]int    `json:"ignored_rows"`
	Warnings       []string          `json:"warnings"`
}

// Difference is one finding. Its amounts are in minor units, and nil if that side has none.
type Difference struct {
	Kind      string   `json:"kind"`
	PaymentID string   `json:"payment_id,omitempty"`
	OrderIDs  []string `json:"order_ids,omitempty"`
	Statement *int64   `json:"statement,omitempty"`
	Holdfast  *int64   `json:"holdfast,omitempty"`
	NextStep  string   `json:"next_step"`
}

// ErrNothingCompared keeps an empty export from passing as a correct one.
var ErrNothingCompared = errors.New("nothing was compared: the statement has no successful payment or refund; " +
	"check the export, --currency, --type and --status")

type comparison struct {
	Report
	Scope
	statement *Statement
	// These count records or payments for the warnings.
	inPeriod, onBothSides, withoutAmount, otherAmount int
	// foreign has the unknown payments in other currencies.
	foreign []string
}

// Compare returns the differences, sorted by kind and payment. It keeps only the records that are
// in the period or in the statement.
func Compare(s *Statement, records iter.Seq2[storage.PaymentRow, error], scope Scope) (*Report, error) {
	c := &comparison{Scope: scope, statement: s}
	c.Report = Report{Differences: []Difference{}, PartlyCompared: []string{}, Warnings: []string{}, Columns: s.columns, IgnoredRows: s.ignored}
	accounts := make(map[string]*account)
	for id, m := range s.payments {
		accounts[id] = &account{id: id, movements: m, inStatement: true}
	}
	for r, err := range records {
		if err != nil {
			return nil, err
		}
		c.addRecord(accounts, r)
	}
	for _, a := range accounts {
		before := len(c.Differences)
		c.compare(a)
		if a.inStatement && len(a.records) > 0 {
			c.onBothSides++
			if len(c.Differences) == before {
				c.Matched++
			}
		}
	}
	if c.Matched+len(c.Differences) == 0 {
		return nil, ErrNothingCompared
	}
	slices.Sort(c.PartlyCompared)
	slices.SortFunc(c.Differences, func(a, b Difference) int {
		return cmp.Or(strings.Compare(a.Kind, b.Kind), strings.Compare(a.PaymentID, b.PaymentID), slices.Compare(a.OrderIDs, b.OrderIDs))
	})
	c.addWarnings()
	return &c.Report, nil
}

func (c *comparison) addRecord(accounts map[string]*account, r storage.PaymentRow) {
	if c.Owner != "" && r.Owner != c.Owner {
		return
	}
	inPeriod := c.includes(r.At) || c.includes(r.RefundedAt)
	if inPeriod {
		c.inPeriod++
	}
	switch {
	case r.PaymentID == "":
		if c.includes(r.At) && r.Total != stock.AmountOf(0) {
			c.report(&account{records: []storage.PaymentRow{r}}, noPayment, nil, optional(r.Total))
		}
	case accounts[r.PaymentID] != nil:
		accounts[r.PaymentID].add(r)
	case inPeriod:
		accounts[r.PaymentID] = &account{id: r.PaymentID}
		accounts[r.PaymentID].add(r)
	}
}

func (c *comparison) report(a *account, f finding, statement, holdfast *int64) {
	var orders []string
	for _, r := range a.records {
		orders = append(orders, r.OrderID)
	}
	slices.Sort(orders)
	c.Differences = append(c.Differences, Difference{f.kind, a.id, slices.Compact(orders), statement, holdfast, f.nextStep})
}

func (c *comparison) addWarnings() {
	warn := func(applies bool, format string, args ...any) {
		if applies {
			c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
		}
	}
	s := c.statement
	warn(c.onBothSides == 0, "no payment ID is on both sides; before you act, check the database, and that the column %q has "+
		"the IDs that your shop reports (--column payment_id=HEADER)", s.columns["payment_id"])
	warn(c.otherAmount > 0 && c.otherAmount == c.onBothSides, "all amounts differ; before you act, check --decimals, and that "+
		"the column %q has the amounts before fees", s.columns["amount"])
	warn(c.inPeriod == 0, "the database has no payment in the period; check --from, --to and --owner")
	warn(!s.has("type") && !s.has("disputed") && !s.has("dispute_status"),
		"the statement has no column for types or disputes, so it may lack chargebacks")
	warn(c.withoutAmount > 0, "payments that were reported without an amount, and are compared only with a total, if any: %d", c.withoutAmount)
	slices.Sort(c.foreign)
	warn(len(c.foreign) > 0, "payments in other currencies, which Holdfast never saw: %d, such as %q",
		len(c.foreign), c.foreign[:min(len(c.foreign), 10)])
	warn(len(c.PartlyCompared) > 0, "payments whose refunds may be in another statement: %d; -o json lists them, and a "+
		"longer export and period compares them", len(c.PartlyCompared))
}

func optional(a stock.Amount) *int64 {
	if !a.Present() {
		return nil
	}
	return new(a.Value())
}
