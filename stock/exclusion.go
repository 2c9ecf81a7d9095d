// This file has the table of features that exclude or require each other. It covers the settings of
// a SKU, and what an order can request of a SKU. Ranges, and comparisons of two values such as
// opens_at < closes_at, are checked beside each setting; start at spec.go.

package stock

import "math/bits"

// Features is a set of features. Each constant is a set with one element.
type Features uint32

// The features that a SKU has through its settings; see Spec.Features.
const (
	FeatureHold Features = 1 << iota
	FeatureOnOrder
	FeatureOnPayment
	FeatureLimitPerUser
	FeatureClosesAt
	FeatureLatePayment
	FeatureQueue
	FeatureRaffle
	FeatureByScore
	FeatureDrawAt
	FeatureWindow
	FeaturePublicSource
	FeatureWaves
	FeatureDeleteAfter
	FeatureCodes

	// The features that come from requests.

	FeatureOwnHold     // an order with hold_ttl_ms
	FeatureScore       // an order with score
	FeatureWave        // an order with wave
	FeatureWaitlist    // an order with waitlist
	FeatureEntry       // an order that could become an entry of a draw or a waitlist
	FeatureLines       // an order with several lines
	FeatureSeveralSKUs // an order with several SKUs
	FeatureRise        // a change that raises an order's quantity
	FeatureSwap        // a change that replaces a variant by another
	FeatureAnyOf       // a line with any_of
	FeatureEntrants    // a change of a SKU that is ranked or has entries
	FeatureShadow      // a SKU that a shadow key has created
	FeatureShadowTTL   // a request with shadow_ttl_ms
	FeatureRecovery    // a freeze that begins or ends the recovery from a restore

	ranks        = FeatureRaffle | FeatureByScore
	ranksOrWaves = ranks | FeatureWaves
)

// Exclusion is a row of the table: a feature is refused beside any of Excludes, or without at least
// one of Requires.
type Exclusion struct {
	Feature, Excludes, Requires Features
	// Field and Reason become the Detail of an InvalidValue.
	Field, Reason string
	// Why gives a shop the cause, in the reference.
	Why string
}

const (
	needsRanks    = "requires the allocation raffle or score"
	whyDrawOnly   = "Only a draw uses it."
	whyWinnerPays = "A winner needs a hold in which to pay."
	whyEntriesEnd = "Entries that have not won end when the sale closes."
	whyOneOrder   = "Each of them decides who buys next."
	whyCartsHold  = "The SKUs agree on an order while each of them holds its units."
	whyOneRanking = "An entry waits for one variant, and wins or loses as a whole."
	whyOneSKU     = "A rank, a wave or a place on a waitlist belongs to one SKU, but an order is decided as a whole."
)

// exclusions is the table. A feature's rows are tried in turn. Spec.Check enforces the rows of
// settings, and the rules of orders call Features.Conflict. "make docs" copies the table to
// docs/reference/api.md.
var exclusions = []Exclusion{
	{
		Feature: FeatureQueue, Requires: FeatureLimitPerUser, Why: "Without a limit, the first user could buy everything.",
		Field: "queue", Reason: "requires limit_per_user",
	},
	{
		Feature: FeatureQueue, Excludes: FeatureOnPayment, Why: "The order of the payments would decide, and not the queue.",
		Field: "queue", Reason: "is not allowed in mode on_payment",
	},
	{
		Feature: FeatureQueue, Excludes: ranksOrWaves, Why: whyOneOrder,
		Field: "queue", Reason: "is not allowed with ranks or waves",
	},
	{
		Feature: ranks, Requires: FeatureHold, Why: whyWinnerPays,
		Field: "allocation", Reason: "requires mode hold",
	},
	{
		Feature: ranks, Requires: FeatureLimitPerUser, Why: "Without a limit, a user could enter any number of times.",
		Field: "allocation", Reason: "requires limit_per_user",
	},
	{
		Feature: ranks, Requires: FeatureClosesAt, Why: whyEntriesEnd,
		Field: "allocation", Reason: "requires closes_at",
	},
	{
		Feature: ranks, Requires: FeatureDrawAt | FeatureWindow, Why: "The entry period needs an end.",
		Field: "allocation", Reason: "requires draw_at or window_ms",
	},
	{
		Feature: FeatureDrawAt, Requires: ranks, Why: whyDrawOnly,
		Field: "draw_at", Reason: needsRanks,
	},
	{
		Feature: FeatureWindow, Requires: ranks, Why: whyDrawOnly,
		Field: "window_ms", Reason: needsRanks,
	},
	{
		Feature: FeatureWindow, Excludes: FeatureDrawAt, Why: "Each of them ends the entry period.",
		Field: "window_ms", Reason: "is not allowed with draw_at; set only one of them",
	},
	{
		Feature: FeaturePublicSource, Requires: ranks, Why: whyDrawOnly,
		Field: "public_source", Reason: needsRanks,
	},
	{
		Feature: FeatureWaves, Excludes: FeatureOnPayment, Why: "An early order would reserve nothing.",
		Field: "waves", Reason: "is not allowed in mode on_payment",
	},
	{
		Feature: FeatureDeleteAfter, Requires: FeatureClosesAt, Why: "The time counts from the end of the sale.",
		Field: "delete_after_ms", Reason: "requires closes_at",
	},
	{
		Feature: FeatureCodes, Requires: FeatureHold, Why: "A code is held and sold together with the goods.",
		Field: "codes", Reason: "requires mode hold",
	},
	{
		Feature: FeatureCodes, Excludes: FeatureQueue | ranksOrWaves, Why: "The code itself decides who gets the discount.",
		Field: "codes", Reason: "is not allowed with a queue, ranks or waves",
	},

	{
		Feature: FeatureOwnHold, Excludes: FeatureEntry, Why: "All winners get the same time to pay.",
		Field: "hold_ttl_ms", Reason: "is not allowed on an order that could become an entry; a winner gets the SKU's hold",
	},
	{
		Feature: FeatureOwnHold, Excludes: FeatureOnOrder, Why: "The order is sold at once, without a hold.",
		Field: "hold_ttl_ms", Reason: "is not allowed in mode on_order",
	},
	{
		Feature: FeatureScore, Requires: FeatureByScore, Why: "The score would have no effect.",
		Field: "score", Reason: "needs a SKU with the allocation score",
	},
	{
		Feature: FeatureWave, Requires: FeatureWaves, Why: "The wave would have no effect.",
		Field: "wave", Reason: "is not allowed, because the SKU has no waves",
	},
	{
		Feature: FeatureWaitlist, Requires: FeatureHold, Why: whyWinnerPays,
		Field: "waitlist", Reason: "needs a SKU in mode hold",
	},
	{
		Feature: FeatureWaitlist, Excludes: FeatureQueue, Why: whyOneOrder,
		Field: "waitlist", Reason: "is not allowed on a SKU with a queue",
	},
	{
		Feature: FeatureWaitlist, Requires: FeatureClosesAt, Why: whyEntriesEnd,
		Field: "waitlist", Reason: "needs a SKU with closes_at, so that every entry ends",
	},
	{
		Feature: FeatureSeveralSKUs, Requires: FeatureHold, Why: whyCartsHold,
		Field: "lines", Reason: "can have several SKUs only if all are in mode hold",
	},
	{
		Feature: FeatureSeveralSKUs, Excludes: ranksOrWaves, Why: whyOneSKU,
		Field: "lines", Reason: "cannot have a SKU with ranks or waves beside other SKUs; order that SKU by itself",
	},
	{
		Feature: FeatureSeveralSKUs, Excludes: FeatureScore, Why: whyOneSKU,
		Field: "lines", Reason: "cannot be combined with score if they have several SKUs; order each SKU by itself",
	},
	{
		Feature: FeatureSeveralSKUs, Excludes: FeatureWave, Why: whyOneSKU,
		Field: "lines", Reason: "cannot be combined with wave if they have several SKUs; order each SKU by itself",
	},
	{
		Feature: FeatureSeveralSKUs, Excludes: FeatureWaitlist, Why: whyOneSKU,
		Field: "lines", Reason: "cannot be combined with waitlist if they have several SKUs; order each SKU by itself",
	},
	{
		Feature: FeatureLines, Excludes: FeatureEntry, Why: whyOneRanking,
		Field: "lines", Reason: "must be one line on an order that could become an entry; place an order for each line",
	},
	{
		Feature: FeatureAnyOf, Excludes: FeatureEntry, Why: whyOneRanking,
		Field: "any_of", Reason: "is not allowed on an order that could become an entry; name one variant",
	},
	{
		Feature: FeatureAnyOf, Excludes: FeatureOnPayment, Why: "An open order reserves nothing, so all buyers would be given the same variant.",
		Field: "any_of", Reason: "is not allowed in mode on_payment; name a variant",
	},
	{
		Feature: FeatureRise, Excludes: ranks, Why: "The further units would bypass the ranking.",
		Field: "qty", Reason: "cannot rise on a SKU with ranks; place another order",
	},
	{
		Feature: FeatureSwap, Excludes: ranks, Why: "A buyer could enter for an unpopular size, win, and swap it.",
		Field: "variant", Reason: "cannot change on a SKU with ranks; cancel the order and place another",
	},
	// A general check refuses the next one as invalid_state. The API explains that with Reason.
	{
		Feature: FeatureRise | FeatureSwap, Excludes: FeatureOnOrder, Why: "The order is sold at once. Return it, and order again.",
		Field: "lines", Reason: "cannot change once the order is sold, which in mode on_order is at once",
	},

	{
		Feature: FeatureEntrants, Requires: FeatureClosesAt, Why: whyEntriesEnd,
		Field: "closes_at", Reason: "cannot be cleared on a SKU that is ranked or has entries",
	},
	{
		Feature: FeatureEntrants, Excludes: FeatureQueue, Why: whyOneOrder,
		Field: "queue", Reason: "cannot be turned on for a SKU that is ranked or has entries",
	},
	{
		Feature: FeatureShadowTTL, Requires: FeatureShadow, Why: "It deletes the SKU even while that sells.",
		Field: "shadow_ttl_ms", Reason: "is only for shadow SKUs; omit it, or use a shadow key",
	},
	{
		Feature: FeatureRecovery, Excludes: FeatureShadow, Why: "A rehearsal has no real orders to recover.",
		Field: "sku", Reason: "is a shadow SKU, which has no recovery",
	},
}

// Features returns the features that the settings turn on.
func (s *Spec) Features() Features {
	return FeatureHold.If(s.Mode == ModeHold) |
		FeatureOnOrder.If(s.Mode == ModeOnOrder) |
		FeatureOnPayment.If(s.Mode == ModeOnPayment) |
		FeatureLimitPerUser.If(s.LimitPerUser != 0) |
		FeatureClosesAt.If(s.ClosesAt != 0) |
		FeatureLatePayment.If(s.LatePaymentMS != 0) |
		FeatureQueue.If(s.Queue) |
		FeatureRaffle.If(s.Allocation == AllocationRaffle) |
		FeatureByScore.If(s.Allocation == AllocationScore) |
		FeatureDrawAt.If(s.DrawAt != 0) |
		FeatureWindow.If(s.WindowMS != 0) |
		FeaturePublicSource.If(s.PublicSource != "") |
		FeatureWaves.If(s.Waves != "") |
		FeatureCodes.If(s.Codes) |
		FeatureDeleteAfter.If(s.DeleteAfterMS >= MinDeleteAfterMS)
}

// If returns f if the condition holds, and otherwise the empty set.
func (f Features) If(condition bool) Features {
	if condition {
		return f
	}
	return 0
}

// Conflict returns a row that refuses one of the wanted features beside f, or nil. For
// example, spec.Features().Conflict(FeatureWaitlist) is nil if the SKU can have a waitlist.
func (f Features) Conflict(wanted Features) *Exclusion {
	all := f | wanted
	for wanted != 0 {
		bit := bits.TrailingZeros32(uint32(wanted))
		wanted &^= 1 << bit
		for _, e := range exclusionsByBit[bit] {
			lacks := e.Requires != 0 && all&e.Requires == 0
			if lacks || all&e.Excludes != 0 {
				return e
			}
		}
	}
	return nil
}

// exclusionsByBit has the rows of each feature, so that an order does not scan the whole table.
var exclusionsByBit = func() (rows [32][]*Exclusion) {
	for bit := range rows {
		for i, e := range exclusions {
			if e.Feature&(1<<bit) != 0 {
				rows[bit] = append(rows[bit], &exclusions[i])
			}
		}
	}
	return rows
}()

// Refusal returns the outcome of a request that breaks the row.
func (e *Exclusion) Refusal() Outcome {
	return Outcome{Code: InvalidValue, Detail: &Detail{Field: e.Field, Reason: e.Reason}}
}
