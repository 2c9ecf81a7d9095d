// This file has the table of event types. To add one, follow docs/design/recipes.md.

package stock

import (
	"slices"
	"strconv"
	"strings"
)

// EventType is the kind of an Event. The numbers are stored in the feed's files, so they never
// change. Their order means nothing.
type EventType uint8

// The event types. eventTypes describes them.
const (
	EventHeld            EventType = 1
	EventOpened          EventType = 2
	EventConfirmed       EventType = 3
	EventChanged         EventType = 4
	EventCancelled       EventType = 5
	EventExpired         EventType = 6
	EventReturned        EventType = 7
	EventPaymentRecorded EventType = 8
	EventRefundDue       EventType = 9
	EventRefunded        EventType = 10
	EventDepleted        EventType = 11
	EventReplenished     EventType = 12
	EventCreated         EventType = 13
	EventUpdated         EventType = 14
	EventAdjusted        EventType = 15
	EventFrozen          EventType = 16
	EventUnfrozen        EventType = 17
	EventCounted         EventType = 18
	EventDeleted         EventType = 19
	EventStockChanged    EventType = 20
	EventEntered         EventType = 21
	EventLost            EventType = 22
	EventDrawn           EventType = 23
	EventWaveOpened      EventType = 24
)

// EventField is a member of an event's data in the API.
type EventField string

// The members of an event's data. Most are named after their field of Event.
const (
	FieldOrder        EventField = "order"
	FieldUser         EventField = "user"
	FieldClientRef    EventField = "client_ref"
	FieldQty          EventField = "qty"
	FieldAmount       EventField = "amount"
	FieldRefundAmount EventField = "refund_amount"
	FieldTotal        EventField = "total"
	FieldPaidAmount   EventField = "paid_amount"
	FieldExpiresAt    EventField = "expires_at"
	FieldPaymentID    EventField = "payment_id"
	FieldLate         EventField = "late"
	FieldRestocked    EventField = "restocked"
	FieldReason       EventField = "reason"
	FieldOwner        EventField = "owner"
	FieldDelta        EventField = "delta"
	FieldShortfall    EventField = "shortfall"
	FieldChanged      EventField = "changed"
	FieldScore        EventField = "score"
	FieldWave         EventField = "wave"
	FieldIncentive    EventField = "incentive"
	FieldSeed         EventField = "seed"
	FieldDigest       EventField = "digest"
	FieldPublicValue  EventField = "public_value"
	FieldRevision     EventField = "revision"
	FieldLines        EventField = "lines"
	FieldVariant      EventField = "variant"
	FieldVariants     EventField = "variants"
	// FieldSettings expands to one member per setting of the SKU.
	FieldSettings EventField = "the settings"
)

// EventTypeInfo is a row of the table of event types.
type EventTypeInfo struct {
	// Name is the type in the API. Consumers filter by its prefixes.
	Name string
	// Help describes what has happened, for the reference.
	Help string
	// Data lists the members of the event's data in the API.
	Data []EventField
	// State is the state that the event always gives its order, or 0.
	State State
	// payload reads what follows the balances in the feed's files. It must match the function in
	// ledger/changes_event.go that writes the event.
	payload func(*eventReader, *Event)
}

// orderData returns the members that most order events have, and the given ones.
func orderData(own ...EventField) []EventField {
	return slices.Concat([]EventField{FieldOrder, FieldUser, FieldClientRef, FieldQty, FieldAmount, FieldTotal}, own,
		[]EventField{FieldRevision, FieldLines, FieldVariants})
}

var eventTypes = [...]EventTypeInfo{
	EventHeld: {
		Name: "order.held", payload: orderPayload, State: StateHeld,
		Data: orderData(FieldExpiresAt, FieldWave, FieldIncentive),
		Help: "an order holds units until its deadline; for an entry, this is its win",
	},
	EventEntered: {
		Name: "order.entered", payload: orderPayload, State: StateEntered,
		Data: []EventField{FieldOrder, FieldUser, FieldClientRef, FieldQty, FieldAmount, FieldTotal, FieldScore, FieldWave, FieldIncentive, FieldLines, FieldVariants},
		Help: "an order became an entry of a draw or a waitlist, and holds no units",
	},
	EventLost: {
		Name: "order.lost", payload: orderPayload, State: StateLost,
		Data: []EventField{FieldOrder, FieldUser, FieldClientRef, FieldQty, FieldAmount, FieldTotal, FieldLines},
		Help: "an entry had not won when the sale closed",
	},
	EventOpened: {
		Name: "order.opened", payload: orderPayload, State: StateOpen,
		Data: orderData(FieldExpiresAt),
		Help: "an order in mode on_payment awaits its payment and holds no units",
	},
	EventConfirmed: {
		Name: "order.confirmed", payload: orderPayload, State: StateConfirmed,
		Data: orderData(FieldPaymentID, FieldPaidAmount, FieldLate, FieldWave, FieldIncentive),
		Help: "an order bought its units; in mode on_order, this is its first event",
	},
	EventChanged: {
		Name: "order.changed", payload: orderPayload,
		Data: orderData(FieldExpiresAt),
		Help: "an unpaid order got another deadline or other lines",
	},
	EventCancelled: {
		Name: "order.cancelled", payload: orderPayload, State: StateCancelled,
		Data: orderData(FieldRestocked),
		Help: "an unpaid order was cancelled",
	},
	EventExpired: {
		Name: "order.expired", payload: orderPayload, State: StateExpired,
		Data: orderData(FieldRestocked),
		Help: "an unpaid order reached its deadline",
	},
	EventReturned: {
		Name: "order.returned", payload: orderPayload,
		Data: orderData(FieldRestocked, FieldPaidAmount, FieldRefundAmount),
		Help: "some or all units of a confirmed order were returned",
	},
	EventPaymentRecorded: {
		Name: "payment.recorded", payload: orderPayload,
		Data: []EventField{FieldOrder, FieldUser, FieldClientRef, FieldTotal, FieldPaymentID, FieldPaidAmount},
		Help: "an order that was already confirmed got its payment ID",
	},
	EventRefundDue: {
		Name: "payment.refund_due", payload: refundPayload,
		Data: []EventField{FieldOrder, FieldUser, FieldClientRef, FieldPaymentID, FieldAmount, FieldReason, FieldOwner},
		Help: "a payment bought nothing, so the shop must refund it",
	},
	EventRefunded: {
		Name: "payment.refunded", payload: refundPayload,
		Data: []EventField{FieldOrder, FieldUser, FieldClientRef, FieldPaymentID, FieldAmount, FieldReason, FieldOwner},
		Help: "the shop marked a refund as paid",
	},
	EventDepleted: {
		Name: "stock.depleted", payload: noPayload,
		Help: "the available units reached 0",
	},
	EventReplenished: {
		Name: "stock.replenished", payload: noPayload,
		Help: "units are available again",
	},
	EventStockChanged: {
		Name: "stock.changed", payload: stockPayload,
		Data: []EventField{FieldOrder, FieldRestocked, FieldVariants},
		Help: "an order of several SKUs moved units of this SKU, and no order event has these counters",
	},
	EventCreated: {
		Name: "sku.created", payload: skuPayload,
		Data: []EventField{FieldSettings, FieldVariants},
		Help: "a SKU was created",
	},
	EventUpdated: {
		Name: "sku.updated", payload: skuPayload,
		Data: []EventField{FieldSettings, FieldChanged, FieldVariants},
		Help: "the settings of a SKU changed, or it got further variants",
	},
	EventAdjusted: {
		Name: "sku.adjusted", payload: skuPayload,
		Data: []EventField{FieldDelta, FieldReason, FieldVariant, FieldVariants},
		Help: "units were added to the stock or removed from it",
	},
	EventCounted: {
		Name: "sku.counted", payload: skuPayload,
		Data: []EventField{FieldDelta, FieldShortfall, FieldVariant, FieldVariants},
		Help: "a count changed the stock or the shortfall",
	},
	EventFrozen: {
		Name: "sku.frozen", payload: skuPayload,
		Data: []EventField{FieldReason},
		Help: "the sale was paused; unless an operator did it, the reason is auto_freeze, recovery, or broken for a violated invariant",
	},
	EventUnfrozen: {
		Name: "sku.unfrozen", payload: skuPayload,
		Help: "the sale was resumed",
	},
	EventDeleted: {
		Name: "sku.deleted", payload: skuPayload,
		Help: "a SKU was deleted; later events of its orders have sku_deleted",
	},
	EventDrawn: {
		Name: "sku.drawn", payload: drawPayload,
		Data: []EventField{FieldSeed, FieldDigest, FieldPublicValue},
		Help: "the draw of a ranked SKU took place, and its seed is now public",
	},
	EventWaveOpened: {
		Name: "wave.opened", payload: wavePayload,
		Data: []EventField{FieldWave, FieldIncentive},
		Help: "a wave is open, and more units are available than the entries need",
	},
}

// AllEventTypes returns the types in the table.
func AllEventTypes() (all []EventType) {
	for t, info := range eventTypes {
		if info.Name != "" {
			all = append(all, EventType(t))
		}
	}
	return all
}

// Info returns the type's row, which is zero for an unknown type. Do not change its Data.
func (t EventType) Info() EventTypeInfo {
	if int(t) >= len(eventTypes) {
		return EventTypeInfo{}
	}
	return eventTypes[t]
}

// String returns the type's name in the API.
func (t EventType) String() string {
	if name := t.Info().Name; name != "" {
		return name
	}
	return "EventType(" + strconv.Itoa(int(t)) + ")"
}

// Has reports whether events of this type have the field in their data.
func (t EventType) Has(f EventField) bool { return slices.Contains(t.Info().Data, f) }

// EventTypes is a set of types, with one bit for each. Zero means all types.
type EventTypes uint64

// EventTypesOf returns the types whose name starts with prefix, or 0 if there is none.
func EventTypesOf(prefix string) (s EventTypes) {
	for t, info := range eventTypes {
		if info.Name != "" && strings.HasPrefix(info.Name, prefix) {
			s |= 1 << t
		}
	}
	return s
}

// Has reports whether t is in the set.
func (s EventTypes) Has(t EventType) bool { return s == 0 || s&(1<<t) != 0 }
