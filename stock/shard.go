// This file has the commands that address a whole shard instead of one SKU.

package stock

import "slices"

// Init is the first command in a shard's log.
type Init struct {
	Epoch      uint16
	Issuer     Issuer
	Partitions []Partition
	Settings   Settings
}

// Kind implements [Request].
func (*Init) Kind() Kind { return KindInit }

// Target implements [Request].
func (*Init) Target() Target { return Target{} }

// Head implements [Command].
func (*Init) Head() *Meta { return nil }

func (c *Init) fields(codec *Codec) {
	codec.byReflection(c)
	codec.Check(validPartitions(c.Partitions), "invalid partitions")
	codec.Check(c.Issuer <= MaxIssuer, "issuer out of range")
}

// applyToShard ignores a second Init, which a leader may propose before the first is applied.
func (c *Init) applyToShard(b *Book, _ Position) Outcome {
	if b.Initialized() {
		return Outcome{Code: OK}
	}
	if out := c.Settings.refusal(); out.Code != 0 {
		return out
	}
	b.epoch, b.issuer, b.settings = c.Epoch, c.Issuer, c.Settings
	b.setPartitions(c.Partitions)
	return Outcome{Code: OK}
}

func validPartitions(ps []Partition) bool {
	return len(ps) == 0 || len(ps) <= Partitions && slices.Max(ps) < Partitions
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

func (c *OpenTerm) fields(codec *Codec) {
	codec.byReflection(c)
}

func (*OpenTerm) applyToShard(*Book, Position) Outcome { return Outcome{Code: OK} }

// SetSettings replaces the shard's settings.
type SetSettings struct {
	Meta
	Settings Settings
}

// Kind implements [Request].
func (*SetSettings) Kind() Kind { return KindSettings }

// Target implements [Request].
func (*SetSettings) Target() Target { return Target{} }

func (c *SetSettings) fields(codec *Codec) {
	codec.byReflection(c)
}

// applyToShard remembers the outcome in b.outcomes. Only commands for the shard write it, because
// it must not depend on which ledgers are detached.
func (c *SetSettings) applyToShard(b *Book, at Position) Outcome {
	b.outcomes.expire(at.Now)
	if out := b.checkSettings(at, c); out.Code != 0 {
		return out
	}
	b.settings = c.Settings
	out := Outcome{Code: OK}
	b.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return out
}

// reach is empty unless the shard will accept the settings.
func (c *SetSettings) reach(b *Book, at Position) Reach {
	if b.checkSettings(at, c).Code != 0 {
		return Reach{}
	}
	return allSKUs
}

func (c *SetSettings) apply(l *Ledger) Outcome {
	l.settings = c.Settings
	return Outcome{Code: OK}
}

// checkSettings returns the outcome of a duplicate, late or invalid command, or else zero.
func (b *Book) checkSettings(at Position, c *SetSettings) Outcome {
	if out, ok := b.outcomes.get(adminKey(&c.Meta), at.Now); ok {
		return out
	}
	if c.late(at.Now) {
		return refuse(DeadlineExceeded)
	}
	return c.Settings.refusal()
}

// MaxEpoch is the highest epoch.
const MaxEpoch = 1<<15 - 1

// RaiseEpoch hands a restored shard to its new cluster. New orders get that cluster's issuer, so
// their IDs differ from the IDs in the old cluster and in other restores of the backup (R6).
// A restore writes it as the first entry after the snapshot. It deletes all shadow SKUs (R40), so
// their ledgers must be attached.
type RaiseEpoch struct {
	Epoch  uint16
	Issuer Issuer
}

// Kind implements [Request].
func (*RaiseEpoch) Kind() Kind { return KindRaiseEpoch }

// Target implements [Request].
func (*RaiseEpoch) Target() Target { return Target{} }

// Head implements [Command].
func (*RaiseEpoch) Head() *Meta { return nil }

func (c *RaiseEpoch) fields(codec *Codec) {
	codec.byReflection(c)
	codec.Check(c.Epoch <= MaxEpoch, "epoch out of range")
	codec.Check(c.Issuer <= MaxIssuer, "issuer out of range")
}

func (c *RaiseEpoch) applyToShard(b *Book, _ Position) Outcome {
	if c.Epoch > b.epoch {
		b.epoch, b.issuer = c.Epoch, c.Issuer
	}
	return Outcome{Code: OK}
}

func (*RaiseEpoch) reach(*Book, Position) Reach { return allSKUs }

func (c *RaiseEpoch) apply(l *Ledger) Outcome {
	if c.Epoch > l.epoch {
		l.forgetSales()
		l.epoch, l.issuer = c.Epoch, c.Issuer
		if l.Shadow() && !l.Deleted() {
			l.dropShadow()
		}
	}
	return Outcome{Code: OK}
}
