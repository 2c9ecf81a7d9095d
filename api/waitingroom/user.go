package waitingroom

import (
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast/stock"
)

// maxIssuerSkew is how far the shop's clock may be ahead. Without it, a slightly fast clock would
// make fresh tokens invalid.
const maxIssuerSkew = time.Minute

// identityParser checks only the signature. VerifyIdentity checks the claims, so that it can name
// the reason.
var identityParser = jwt.NewParser(
	jwt.WithValidMethods([]string{jwt.SigningMethodHS256.Name}), jwt.WithStrictDecoding(), jwt.WithoutClaimsValidation())

// Identity is the content of an identity token.
type Identity struct {
	User string
	// SkipCaptcha is set if the shop has checked the user in another way.
	SkipCaptcha bool
}

// VerifyIdentity returns the user of an identity token, or the reason for rejecting it. The reason
// is a sentence for the client and never quotes the token.
func VerifyIdentity(token, sku string, keys [][]byte, maxAge time.Duration, now time.Time) (id Identity, reason string) {
	if len(keys) == 0 {
		return id, "This node has no key with the role identity."
	}
	var set jwt.VerificationKeySet
	for _, key := range keys {
		set.Keys = append(set.Keys, key)
	}
	var c struct {
		jwt.RegisteredClaims
		SkipCaptcha bool `json:"skip_captcha"`
	}
	switch _, err := identityParser.ParseWithClaims(token, &c, func(*jwt.Token) (any, error) { return set, nil }); {
	case errors.Is(err, jwt.ErrTokenMalformed):
		return id, "The identity token is not a JWT, or a claim has the wrong type. sub must be a string, and skip_captcha a boolean."
	case err != nil:
		return id, "The identity token has no valid HS256 signature."
	case stock.CheckText(c.Subject, 1, stock.MaxUserBytes) != "" || c.IssuedAt == nil:
		return id, "The identity token needs iat, and a valid user as sub."
	case len(c.Audience) > 0 && !slices.Contains(c.Audience, sku):
		return id, "The identity token is for another SKU."
	case c.IssuedAt.Sub(now) > maxIssuerSkew,
		c.NotBefore != nil && c.NotBefore.Sub(now) > maxIssuerSkew:
		return id, "The identity token is not valid yet. Its times must be in seconds." + clockHint(now)
	case now.Sub(c.IssuedAt.Time) > maxAge:
		return id, "The identity token has expired: iat is older than identity_ttl_ms." + clockHint(now)
	case c.ExpiresAt != nil && !now.Before(c.ExpiresAt.Time):
		return id, "The identity token has expired." + clockHint(now)
	}
	return Identity{c.Subject, c.SkipCaptcha}, ""
}

func clockHint(now time.Time) string {
	return " If the token is new, compare the shop's clock with this node's clock, which shows " + now.UTC().Format(time.RFC3339) + "."
}

// WindowMS is the minimum time between two joins, or two polls, of a user. It keeps one script from
// using up the node's budget.
const WindowMS = 500

// captchaWindowMS is the time in which only one CAPTCHA of a user has priority.
const captchaWindowMS = 30_000

// A slot of a Window holds the top bits of a user's hash, and the low bits of a time in
// milliseconds.
const (
	// windowSlots fixes the memory at 8 MiB for any number of users. A collision only admits an
	// extra request.
	windowSlots = 1 << 20
	timeMask    = 1<<32 - 1
)

// Action is what a Window limits.
type Action uint8

// The actions. They are limited separately, so that a poll may follow a join immediately.
const (
	Joining Action = iota
	Polling
	Ordering
	Paying
	rendering
	answering
)

// Subject is the user, or the order, whose requests a Window limits.
type Subject struct {
	// Caller is the key name, so that one caller cannot use up the window of another's user.
	Caller string
	// SKU is empty if the limit applies to all SKUs together.
	SKU  string
	Name string
}

// Window is a sliding window that admits one request per subject and action. Users that share a
// slot overwrite each other, so a full window admits too much and rejects no innocent user. The
// hash is keyed, so clients cannot choose a slot.
//
// The zero value is ready for use and allocates its 8 MiB at the first request.
type Window struct {
	once  sync.Once
	seed  maphash.Seed
	slots *[windowSlots]atomic.Uint64
}

// Allow records a request, unless the previous recorded request is less than WindowMS away.
func (w *Window) Allow(action Action, who Subject, now stock.Time) bool {
	return w.record(action, who, now, WindowMS, WindowMS)
}

// FirstCaptcha is like Allow for the rendering of a CAPTCHA, with a longer window. Each medium
// has its own, because a user who needs a recording has just received a picture.
func (w *Window) FirstCaptcha(user, medium string, now stock.Time) bool {
	return w.record(rendering, Subject{Caller: medium, Name: user}, now, captchaWindowMS, captchaWindowMS)
}

// record stores a time, unless it is less than beforeMS before or afterMS after the stored time.
func (w *Window) record(action Action, who Subject, now stock.Time, beforeMS, afterMS int32) bool {
	w.once.Do(func() {
		w.seed = maphash.MakeSeed()
		w.slots = new([windowSlots]atomic.Uint64)
	})
	type key struct {
		action Action
		who    Subject
	}
	hash := maphash.Comparable(w.seed, key{action, who})
	slot := &w.slots[hash%windowSlots]
	entry := hash&^timeMask | uint64(now)&timeMask
	for {
		old := slot.Load()
		// Concurrent requests can arrive out of order, so the age may be negative.
		if age := int32(entry - old); (entry^old)&^timeMask == 0 && -beforeMS < age && age < afterMS {
			return false
		}
		if slot.CompareAndSwap(old, entry) {
			return true
		}
	}
}
