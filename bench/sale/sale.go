// Package sale decides whether a sale was correct. The benchmark, the demo, the cluster simulation
// and the process tests all use it.
//
// Clients write every reply they receive to a [Log]. After the sale, [Log.Check] compares the log
// with any number of sources, such as a leader's memory, a database or a replayed Raft log:
//
//	log := sale.NewLog(1)
//	log.AddSKUs(sale.SKU{Name: "shoe", Stock: 100})
//	log.Placed(order, reply)
//	verdict, err := log.Check(sale.Source{Name: "database", Orders: sale.List(rows)})
//
// The log keeps the set of states that each order may be in. An accepted update replaces the set,
// and an update with an unknown outcome extends it. [Violations] lists what the check can find.
//
// Orders with several lines go to [Log.PlacedCart], and changes to [Log.Changed]. Read a source's
// counters only after all decisions have reached their SKUs, because the check reports counters
// that differ from the orders' lines as a partial order. Stock is checked for each variant too.
//
// The log does not check who wins a raffle or a waitlist. [Replay] does that, from the change feed.
//
// A benchmark places more orders than fit in memory. Above four million orders, the log keeps a
// sample chosen by the hash of the order ID. Totals of orders and units per SKU stay exact, and all
// carts are kept. The check assumes that no two order IDs share a 64-bit hash.
package sale

import (
	"slices"
	"strings"
	"time"

	"holdfast/stock"
)

// SKU describes an item on sale.
type SKU struct {
	Name         string
	Stock        int64
	LimitPerUser int64         // 0 means no limit
	Mode         string        // hold (default), on_order or on_payment
	HoldTTL      time.Duration // 0 means that holds outlast the sale
	Hot          bool          // the SKU gets its own actor
	// Variants divide Stock, which is their sum.
	Variants []stock.VariantSpec
	// Accessory leaves its lines in carts out of Summary.Units. They are checked all the same.
	Accessory bool
	// Mutable means that adjustments, limit changes and returns happen without being logged.
	// The check then compares orders, but not unit totals or limits.
	Mutable bool
	// Entries means that an accepted order may be an entry, which wins or loses without a request.
	Entries bool
}

// Order is a request for Qty units. Key is its idempotency key.
type Order struct {
	Key, SKU, User string
	Qty            int64
	// A SKU with variants needs one of these two; see Line. AnyOf needs a Qty of 1.
	Variant, AnyOf string
}

func (o *Order) line() Line { return Line{SKU: o.SKU, Variant: o.Variant, AnyOf: o.AnyOf, Qty: o.Qty} }

// Status classifies a reply.
type Status uint8

// The zero Status is Unknown, so that a missing reply never counts as a definite one.
const (
	Unknown  Status = iota // the request may have been executed
	Accepted               // the request was executed and is durable
	Refused                // a business refusal, such as sold out
	Failed                 // this attempt was not executed; an earlier attempt may have been
	Fenced                 // no attempt with this key was executed or ever will be
)

// Reply is the response to one request.
type Reply struct {
	Status Status
	Reason string // code of a refusal or failure, such as sold_out
	ID     string // ID of the accepted order
}

// ReplyOf classifies the outcome of a request.
func ReplyOf(out *stock.Outcome) Reply {
	switch out.Code {
	case stock.OK:
		if out.Order == nil {
			return Reply{Status: Accepted}
		}
		return Reply{Status: Accepted, ID: out.Order.ID.String()}
	case stock.OutcomeFenced:
		return Reply{Status: Fenced, Reason: stock.Fenced.String()}
	case stock.OutcomeUnknown, stock.Internal:
		return Reply{Status: Unknown, Reason: out.Code.String()}
	case stock.Overloaded, stock.NoLeader, stock.Draining, stock.DeadlineExceeded:
		return Reply{Status: Failed, Reason: out.Code.String()}
	}
	return Reply{Status: Refused, Reason: out.Code.String()}
}

// Step is a state change of an accepted order.
type Step uint8

// The steps.
const (
	Pay Step = iota + 1
	Cancel
	Return // returns and restocks all units
	Expire // a reply reported that the order has expired
)

// Update is a step applied to the accepted order with the given ID.
type Update struct {
	Order   Order
	ID      string
	Step    Step
	Payment string // payment ID, for Pay
	// Revision is the revision that a Pay names, or 0.
	Revision int64

	mayBeLate bool // the payment may buy an expired order
}

// Counters are the units of a SKU. Stock == Available + Held + Sold.
type Counters struct{ Stock, Available, Held, Sold int64 }

// CountersOf returns the counters of a SKU.
func CountersOf(s *stock.SKU) Counters {
	return Counters{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}
}

// Record is an order as a source stores it.
type Record struct {
	ID, User string
	Key      string // empty if the source does not expose keys
	State    string // held, open, confirmed, cancelled, expired, returned, entered or lost
	Payment  string // compared only if Source.Payments is set
	Revision int64  // 0 if the source has no changes
	// An order has either these fields, for one line without a ref, or Lines.
	SKU, Variant  string
	Qty, Returned int64
	Lines         []Line
}

// WithLines returns the record with the given lines.
func (r Record) WithLines(lines []Line) Record {
	var only Line
	r.Lines = lines
	if len(lines) == 1 && lines[0].Ref == "" {
		only = lines[0]
		r.Lines = nil
	}
	r.SKU = only.SKU
	r.Variant = only.Variant
	r.Qty = only.Qty
	r.Returned = only.Returned
	return r
}

// AllLines is the inverse of WithLines.
func (r *Record) AllLines() []Line {
	if len(r.Lines) > 0 {
		return r.Lines
	}
	return []Line{{SKU: r.SKU, Variant: r.Variant, Qty: r.Qty, Returned: r.Returned}}
}

// RecordOf converts an order of the state machine.
func RecordOf(o *stock.Order) Record {
	r := Record{ID: o.ID.String(), Key: o.Key, User: o.User, State: o.State.String(), Payment: o.PaymentID, Revision: o.Revision()}
	return r.WithLines(LinesOf(o))
}

// states is a set of order states.
type states uint8

const (
	held states = 1 << iota
	open
	confirmed
	cancelled
	expired
	returned
	entered
	notWon // the state lost

	unpaid   = held | open
	active   = held | confirmed // the order has taken stock
	released = cancelled | expired | returned | notWon
)

var (
	stateNames = []string{"held", "open", "confirmed", "cancelled", "expired", "returned", "entered", "lost"}
	stateAfter = [...]states{Pay: confirmed, Cancel: cancelled, Return: returned, Expire: expired}
)

// parseState returns the empty set for an unknown name.
func parseState(name string) states {
	if i := slices.Index(stateNames, name); i >= 0 {
		return 1 << i
	}
	return 0
}

// String joins the names of the states.
func (s states) String() string {
	var names []string
	for i, name := range stateNames {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

func (s *SKU) initialState() states {
	switch s.Mode {
	case "on_order":
		return confirmed
	case "on_payment":
		return open
	}
	if s.Entries {
		return held | entered | notWon
	}
	return held
}
