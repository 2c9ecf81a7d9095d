// This file has the setting waves: groups of buyers that may order from different times, each with
// an optional cap and incentive. Waves do not affect the rank of an entry.

package stock

import (
	"math"
	"slices"
	"strings"
)

// Limits of the setting waves.
const (
	MaxWaves         = 8
	MaxWaveNameBytes = 32
	MaxIncentive     = 1_000_000_000_000_000
	// maxWavesBytes exceeds the length of a valid Waves.
	maxWavesBytes = MaxWaves * (MaxWaveNameBytes + 48)
)

// Wave is one element of Spec.Waves.
type Wave struct {
	// Name matches [a-z0-9_-]{1,32}.
	Name string
	// The wave opens at OpensAt or, if Relative is set, AfterMS after the creation of the SKU. Only
	// SKU.Effective sets both.
	OpensAt  Time
	Relative bool
	AfterMS  int64
	// Cap bounds the wave's held and sold units, and reserves none; 0 means no limit.
	Cap int64
	// Incentive is 0 to MaxIncentive. Holdfast only copies it to the wave's orders and events.
	Incentive int64
}

// Waves is an encoded list of waves. It is one string, so that a Spec is comparable.
type Waves string

// WavesOf encodes a list that has passed CheckWaves.
func WavesOf(list ...Wave) Waves {
	if len(list) == 0 {
		return ""
	}
	return Waves(Encode((*Codec).waves, &list))
}

// List is the inverse of WavesOf. It returns nil for any other string.
func (w Waves) List() (list []Wave) {
	if w == "" || Decode((*Codec).waves, []byte(w), &list) != nil {
		return nil
	}
	return list
}

// waves has no limits, so that checkWaves can name the exceeded limit.
func (c *Codec) waves(list *[]Wave) {
	for i := range Slice(c, list, math.MaxInt) {
		w := &(*list)[i]
		c.Array(6)
		c.Text(&w.Name, math.MaxInt)
		c.Time(&w.OpensAt)
		c.Bool(&w.Relative)
		c.Int(&w.AfterMS)
		c.Int(&w.Cap)
		c.Int(&w.Incentive)
	}
}

// From returns the waves of a SKU that was created at a time, each with its OpensAt.
func (w Waves) From(created Time) []Wave {
	list := w.List()
	for i := range list {
		if list[i].Relative {
			list[i].OpensAt = created.Add(list[i].AfterMS)
		}
	}
	return list
}

// CheckWaves returns why a list cannot be the waves of any SKU, or "".
func CheckWaves(list []Wave) string {
	if len(list) < 1 || len(list) > MaxWaves {
		return "must have 1 to 8 waves"
	}
	for i, w := range list {
		switch {
		case CheckWaveName(w.Name) != "":
			return "has a name that does not match [a-z0-9_-]{1,32}"
		case slices.ContainsFunc(list[:i], func(other Wave) bool { return other.Name == w.Name }):
			return "has the name " + w.Name + " twice"
		case w.Relative == (w.OpensAt != 0), !w.Relative && w.AfterMS != 0:
			return "needs either opens_at or after_ms in the wave " + w.Name
		case w.AfterMS < 0 || w.AfterMS > MaxRetentionMS:
			return "needs an after_ms of 0 to 315360000000 in the wave " + w.Name
		case w.Cap < 0 || w.Cap > MaxStock:
			return "needs a cap of 0 (no limit) to 9007199254740991 in the wave " + w.Name
		case w.Incentive < 0 || w.Incentive > MaxIncentive:
			return "needs an incentive of 0 to 1000000000000000 in the wave " + w.Name
		}
	}
	return ""
}

// CheckWaveName returns why no wave can have the name, or "".
func CheckWaveName(name string) string {
	const alphabet = "abcdefghijklmnopqrstuvwxyz0123456789_-"
	if name == "" || len(name) > MaxWaveNameBytes || strings.Trim(name, alphabet) != "" {
		return "must match [a-z0-9_-]{1,32}"
	}
	return ""
}

func checkWaves(s *Spec) string {
	if s.Waves == "" {
		return ""
	}
	return CheckWaves(s.Waves.List())
}
