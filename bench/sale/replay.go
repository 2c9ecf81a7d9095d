// This file replays the change feed to check who got the units of raffles, waitlists and waves.
// entries.go has the rules for one SKU.

package sale

import (
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast/client"
	"holdfast/stock"
)

// Replay checks the events of SKUs against the rule "Who is next": the next entry is the
// best-ranked entry that fits into the available and held units and into its wave's cap, and no
// other order takes stock before it. The rule applies to each variant.
//
// It shares no logic with the state machine. The ranking comes from package client, as it does for
// a buyer who verifies a draw. A Replay is not safe for concurrent use.
type Replay struct {
	skus        map[string]*replayedSKU
	commitments map[string]string
	report      ReplayReport
	findings    findings
}

// ReplayReport is the result of a Replay. Entries == Won + Lost + Cancelled + Waiting.
type ReplayReport struct {
	SKUs      int64 `json:"skus"`
	Entries   int64 `json:"entries"`
	Won       int64 `json:"won"`
	Lost      int64 `json:"lost"`
	Cancelled int64 `json:"cancelled"` // before a win
	Waiting   int64 `json:"waiting"`
	Draws     int64 `json:"draws"`
	Waves     int64 `json:"waves_opened"`
	// Violations counts the broken rules, and Findings describes the first of them.
	Violations int64    `json:"violations"`
	Findings   []string `json:"findings,omitempty"`
}

// Err returns nil if no rule was broken, and otherwise an error that lists the findings.
func (r ReplayReport) Err() error {
	if r.Violations == 0 {
		return nil
	}
	return fmt.Errorf("violations of the allocation rules %d:\n%s", r.Violations, strings.Join(r.Findings, "\n"))
}

// NewReplay returns a Replay without events.
func NewReplay() *Replay {
	return &Replay{skus: make(map[string]*replayedSKU), commitments: make(map[string]string)}
}

// Commit records the commitment that a SKU has published. Call it before the SKU's draw is added.
// Without it, any seed is accepted.
func (r *Replay) Commit(sku, commitment string) { r.commitments[sku] = commitment }

// Add checks one event, which it does not retain. The events of a SKU must be complete and in
// order, but SKUs may be mixed. Add ignores a SKU whose creation it has not received.
func (r *Replay) Add(e *stock.Event) {
	if e.Type == stock.EventCreated {
		r.skus[e.SKU] = newReplayedSKU(r, e)
		r.report.SKUs++
	}
	s := r.skus[e.SKU]
	if s == nil || e.SKUDeleted {
		return
	}
	s.apply(e)
	if e.Type == stock.EventDeleted {
		delete(r.skus, e.SKU)
		delete(r.commitments, e.SKU)
	}
}

// AddFeed is Add for an event of the HTTP API.
func (r *Replay) AddFeed(event client.Event) error {
	e, err := EventOf(event)
	if err == nil {
		r.Add(&e)
	}
	return err
}

// Settled declares that all SKUs have done the steps that were due at the given time or at their
// last event. Add finds only wrong events; Settled finds missing draws, wins, losses and waves.
func (r *Replay) Settled(now stock.Time) {
	for _, name := range slices.Sorted(maps.Keys(r.skus)) {
		r.skus[name].settled(now)
	}
}

// Report returns the result so far.
func (r *Replay) Report() ReplayReport {
	report := r.report
	report.Waiting = report.Entries - report.Won - report.Lost - report.Cancelled
	report.Findings = slices.Clone(r.findings)
	return report
}

var eventTypesByName = func() map[string]stock.EventType {
	types := make(map[string]stock.EventType)
	for _, t := range stock.AllEventTypes() {
		types[t.String()] = t
	}
	return types
}()

// EventOf converts the fields of an event of the HTTP API that a Replay needs. An unknown type
// becomes 0.
func EventOf(event client.Event) (e stock.Event, err error) {
	n := event.Stock
	e = stock.Event{
		Type: eventTypesByName[event.Type], Index: event.Version, Time: stock.TimeOf(event.Timestamp),
		SKU: event.SKU, SKUDeleted: event.SKUDeleted, Stock: n.Stock, Available: n.Available, Held: n.Held, Sold: n.Sold,
	}
	if e.Type.Has(stock.FieldOrder) {
		err = addOrderData(&e, event)
	} else {
		err = addSKUData(&e, event)
	}
	return e, err
}

func addOrderData(e *stock.Event, event client.Event) error {
	d, err := event.OrderData()
	if err != nil {
		return err
	}
	id, ok := stock.ParseOrderID(d.Order)
	if !ok {
		return fmt.Errorf("event %s has the invalid order ID %q", event.ID, d.Order)
	}
	e.Order = id
	e.User = d.User
	e.Qty = d.Qty
	e.ExpiresAt = timeOf(d.ExpiresAt)
	e.Score = d.Score
	e.Wave = d.Wave
	e.Incentive = d.Incentive
	e.Variants = variantsOf(d.Variants)
	for _, line := range d.Lines {
		e.Lines = append(e.Lines, stock.EventLine{Address: stock.Address{SKU: line.SKU}, Variant: line.Variant, Ref: line.Ref, Qty: line.Qty})
	}
	return nil
}

func variantsOf(list []client.EventVariant) (variants []stock.EventVariant) {
	for _, v := range list {
		variants = append(variants, stock.EventVariant{Name: v.Variant, Stock: v.Stock, Available: v.Available, Held: v.Held, Sold: v.Sold})
	}
	return variants
}

func addSKUData(e *stock.Event, event client.Event) error {
	d, err := event.SKUData()
	if err != nil {
		return err
	}
	e.Reason = d.Reason
	e.Variants = variantsOf(d.Variants)
	e.Wave = d.Wave
	e.Incentive = d.Incentive
	e.PublicValue = d.PublicValue
	e.Seed = hashOf(d.Seed)
	e.Digest = hashOf(d.Digest)
	if !e.Type.Has(stock.FieldSettings) {
		return nil
	}
	allocation, ok := stock.ParseAllocation(d.Allocation)
	if !ok || d.HoldTTLMS == nil {
		return fmt.Errorf("event %s lacks hold_ttl_ms, or has the unknown allocation %q", event.ID, d.Allocation)
	}
	waves := make([]stock.Wave, len(d.Waves))
	for i, w := range d.Waves {
		waves[i] = stock.Wave{Name: w.Name, OpensAt: timeOf(w.OpensAt), Cap: w.Cap, Incentive: w.Incentive}
	}
	e.Spec = &stock.Spec{
		SKU: e.SKU, HoldTTLMS: *d.HoldTTLMS, OpensAt: timeOf(d.OpensAt), ClosesAt: timeOf(d.ClosesAt),
		Allocation: allocation, DrawAt: timeOf(d.DrawAt), WindowMS: int32(d.WindowMS), PublicSource: d.PublicSource,
		Waves: stock.WavesOf(waves...),
	}
	return nil
}

func timeOf(t *time.Time) stock.Time {
	if t == nil {
		return 0
	}
	return stock.TimeOf(*t)
}

// hashOf ignores malformed text, because the check of the draw reports a wrong hash.
func hashOf(text string) (h stock.Hash) {
	decoded, _ := hex.DecodeString(text)
	copy(h[:], decoded)
	return h
}
