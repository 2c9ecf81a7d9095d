// This file has the commands that address a whole shard instead of one SKU.

package ledger

import (
	"fmt"
	"slices"

	"holdfast/stock"
)

// Init is the first command in a shard's log.
type Init struct {
	Epoch      uint16
	Issuer     stock.Issuer
	Partitions []stock.Partition
	Settings   stock.Settings
}

// Kind implements [Request].
func (*Init) Kind() Kind { return KindInit }

// Target implements [Request].
func (*Init) Target() Target { return Target{} }

// Head implements [Command].
func (*Init) Head() *Meta { return nil }

func (c *Init) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(validPartitions(c.Partitions), "invalid partitions")
	codec.Check(c.Issuer <= stock.MaxIssuer, "issuer out of range")
}

// applyToShard ignores a second Init, which a leader may propose before the first is applied.
func (c *Init) applyToShard(b *Book, _ stock.Position) stock.Outcome {
	if b.Initialized() {
		return stock.Outcome{Code: stock.OK}
	}
	if out := checkSettings(&c.Settings); out.Code != 0 {
		return out
	}
	b.epoch = c.Epoch
	b.issuer = c.Issuer
	b.settings = new(c.Settings)
	b.setPartitions(c.Partitions)
	return stock.Outcome{Code: stock.OK}
}

func validPartitions(ps []stock.Partition) bool {
	if len(ps) == 0 {
		return true
	}
	return len(ps) <= stock.Partitions && slices.Max(ps) < stock.Partitions
}

// OpenTerm starts a term. The leader admits orders only after applying it (R14).
type OpenTerm struct {
	Term uint64
}

// Kind implements [Request].
func (*OpenTerm) Kind() Kind { return KindOpenTerm }

// Target implements [Request].
func (*OpenTerm) Target() Target { return Target{} }

// Head implements [Command].
func (*OpenTerm) Head() *Meta { return nil }

func (c *OpenTerm) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
}

func (*OpenTerm) applyToShard(*Book, stock.Position) stock.Outcome {
	return stock.Outcome{Code: stock.OK}
}

// SetSettings replaces the shard's settings.
type SetSettings struct {
	Meta
	Settings stock.Settings
}

// Kind implements [Request].
func (*SetSettings) Kind() Kind { return KindSettings }

// Target implements [Request].
func (*SetSettings) Target() Target { return Target{} }

func (c *SetSettings) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
}

// applyToShard remembers the outcome in b.outcomes. Only commands for the shard write it, because
// it must not depend on which ledgers are detached.
func (c *SetSettings) applyToShard(b *Book, at stock.Position) stock.Outcome {
	b.outcomes.expire(at.Now)
	if out := b.checkSettings(at, c); out.Code != 0 {
		return out
	}
	b.settings = new(c.Settings)
	out := stock.Outcome{Code: stock.OK}
	b.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return out
}

// reach is empty unless the shard will accept the settings.
func (c *SetSettings) reach(b *Book, at stock.Position) Reach {
	if b.checkSettings(at, c).Code != 0 {
		return Reach{}
	}
	return allSKUs
}

func (c *SetSettings) apply(l *Ledger) stock.Outcome {
	l.settings = &c.Settings
	return stock.Outcome{Code: stock.OK}
}

// checkSettings returns the outcome of a duplicate, late or invalid command, or else zero.
func (b *Book) checkSettings(at stock.Position, c *SetSettings) stock.Outcome {
	if out, ok := b.outcomes.get(adminKey(&c.Meta), at.Now); ok {
		return out
	}
	if c.late(at.Now) {
		return refuse(stock.DeadlineExceeded)
	}
	return checkSettings(&c.Settings)
}

func checkSettings(s *stock.Settings) stock.Outcome {
	if field, reason := s.Check(); field != "" {
		return invalid(field, reason)
	}
	return stock.Outcome{}
}

// MaxEpoch is the highest epoch.
const MaxEpoch = 1<<15 - 1

// RaiseEpoch hands a restored shard to its new cluster. New orders get that cluster's issuer, so
// their IDs differ from the IDs in the old cluster and in other restores of the backup (R6).
// A restore writes it as the first entry after the snapshot. It deletes all shadow SKUs (R40), so
// their ledgers must be attached. From then on, new SKUs start recovering, until Reopen.
type RaiseEpoch struct {
	Epoch  uint16
	Issuer stock.Issuer
	// Secret comes from crypto/rand, and replaces the seeds that may be public; see renewSeed.
	Secret stock.Hash
}

// Kind implements [Request].
func (*RaiseEpoch) Kind() Kind { return KindRaiseEpoch }

// Target implements [Request].
func (*RaiseEpoch) Target() Target { return Target{} }

// Head implements [Command].
func (*RaiseEpoch) Head() *Meta { return nil }

func (c *RaiseEpoch) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	codec.Check(c.Epoch <= MaxEpoch, "epoch out of range")
	codec.Check(c.Issuer <= stock.MaxIssuer, "issuer out of range")
}

func (c *RaiseEpoch) applyToShard(b *Book, _ stock.Position) stock.Outcome {
	if c.Epoch > b.epoch {
		// The lost entries may have deleted any name.
		b.realNames.endAt(b.lastNumber)
		b.shadowNames.endAt(b.lastShadow)
		b.epoch = c.Epoch
		b.issuer = c.Issuer
		b.recovering = true
	}
	return stock.Outcome{Code: stock.OK}
}

func (*RaiseEpoch) reach(*Book, stock.Position) Reach { return allSKUs }

func (c *RaiseEpoch) apply(l *Ledger) stock.Outcome {
	if c.Epoch > l.epoch {
		l.forgetSales()
		l.epoch = c.Epoch
		l.issuer = c.Issuer
		if l.Shadow() && !l.Deleted() {
			l.dropShadow()
		}
		l.renewSeed(c.Secret)
	}
	return stock.Outcome{Code: stock.OK}
}

// Level returns the shard's current feature level.
func (b *Book) Level() uint16 { return b.level }

// RaiseLevel raises the shard's feature level. A binary that does not support the level fails to
// decode the command and stops its replica.
type RaiseLevel struct {
	Level uint16
}

// Kind implements [Request].
func (*RaiseLevel) Kind() Kind { return KindRaiseLevel }

// Target implements [Request].
func (*RaiseLevel) Target() Target { return Target{} }

// Head implements [Command].
func (*RaiseLevel) Head() *Meta { return nil }

func (c *RaiseLevel) fields(codec *stock.Codec) {
	codeByReflection(codec, c)
	if c.Level > stock.Level {
		codec.Stop(fmt.Errorf("%w: level %d", stock.ErrUnknownCommand, c.Level))
	}
}

func (c *RaiseLevel) applyToShard(b *Book, _ stock.Position) stock.Outcome {
	b.level = max(b.level, c.Level)
	return stock.Outcome{Code: stock.OK}
}

func (*RaiseLevel) reach(*Book, stock.Position) Reach { return allSKUs }

func (c *RaiseLevel) apply(l *Ledger) stock.Outcome {
	l.level = max(l.level, c.Level)
	return stock.Outcome{Code: stock.OK}
}
