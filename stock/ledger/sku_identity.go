// This file keeps a late or repeated command from changing a later SKU with the same name (ADR 79).
// A command can name the SKU's ID. A client's deletion must do so, unless the shard has evidence
// that the name has had no other SKU.

package ledger

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// conditional is a command with the field IfID. Unless that is zero, the command applies only to
// the SKU with this ID.
type conditional interface{ ifID() stock.SKUID }

func (c *Update) ifID() stock.SKUID     { return c.IfID }
func (c *Upsert) ifID() stock.SKUID     { return c.IfID }
func (c *Adjust) ifID() stock.SKUID     { return c.IfID }
func (c *Freeze) ifID() stock.SKUID     { return c.IfID }
func (c *Delete) ifID() stock.SKUID     { return c.IfID }
func (c *SubmitDraw) ifID() stock.SKUID { return c.IfID }

// isForAnotherSKU reports whether a new command names another ID. That never changes, so the
// refusal need not be remembered (R4).
func (l *Ledger) isForAnotherSKU(c Command, now stock.Time) bool {
	k, ok := c.(conditional)
	if !ok || k.ifID() == 0 {
		return false
	}
	return k.ifID() != l.View().ID() && !l.hasKeyOf(c, now)
}

// MaxDeletedNames bounds the names in a nameHistory.
const MaxDeletedNames = 1024

// nameHistory records which names a shard has deleted. It outlives the deleted ledgers, because a
// purge removes those within seconds.
type nameHistory struct {
	// Deleted has the hashes of the names. It only grows, so a copy of the slice is a snapshot.
	Deleted []uint64
	// UnknownFrom is the first SKU number, without ShadowBit, whose predecessor may be missing from
	// Deleted. It is 0 until the list overflows or the shard is restored.
	UnknownFrom uint32
}

// historyOf separates the kinds, so that a rehearsal cannot fill the history of the real SKUs.
func (b *Book) historyOf(l *Ledger) *nameHistory {
	if l.Shadow() {
		return &b.shadowNames
	}
	return &b.realNames
}

// add records a deletion. last is the number of the newest SKU.
func (h *nameHistory) add(name string, last uint32) {
	switch hash := xxhash.Sum64String(name); {
	case h.UnknownFrom != 0, slices.Contains(h.Deleted, hash):
	case len(h.Deleted) < MaxDeletedNames:
		h.Deleted = append(h.Deleted, hash)
	default:
		h.endAt(last)
	}
}

// endAt makes the history unknown for all SKUs after the number last.
func (h *nameHistory) endAt(last uint32) {
	if h.UnknownFrom == 0 {
		h.UnknownFrom = last + 1
	}
}

// isFirst reports whether a live SKU is certainly the first with its name.
func (h *nameHistory) isFirst(l *Ledger) bool {
	unknown := h.UnknownFrom != 0 && l.number&^stock.ShadowBit >= h.UnknownFrom
	return !unknown && !slices.Contains(h.Deleted, xxhash.Sum64String(l.Name()))
}
