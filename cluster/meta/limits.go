package meta

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"holdfast/stock"
)

// Ranges of the members of Limits.
const (
	// MaxRate applies to the rates and to Burst. No node reaches it; it only rejects absurd values.
	MaxRate = 100_000_000
	// MinLimitIntervalMS applies to IdentityTTLMS and ReportIntervalMS. It catches seconds given
	// as milliseconds.
	MinLimitIntervalMS = 1000
	MaxLimitIntervalMS = 30 * 86_400_000
	MaxURLBytes        = 512 // a rejection contains the URL and has at most 1 KiB
	// MaxTracePPM traces every request.
	MaxTracePPM = 1_000_000
)

// Limits protect the nodes from overload. The cluster stores one value, and each node enforces it
// on the requests that enter there. No outcome in a shard's log depends on it, because apply may
// read only the shard's own state (R1).
//
// A rate is per node and second, and 0 means no limit. An empty URL means none.
type Limits struct {
	// Enabled turns rates and reports on. IdentityTTLMS, Degradation and TracePPM always apply.
	Enabled bool `json:"enabled"`
	// Above LimitedRPS a node accepts only priority orders, and above RejectRPS no orders.
	LimitedRPS int64 `json:"limited_rps"`
	RejectRPS  int64 `json:"reject_rps"`
	// Burst is the capacity of both token buckets.
	Burst int64 `json:"burst"`
	// IdentityTTLMS is the maximum age of an identity token.
	IdentityTTLMS int64 `json:"identity_ttl_ms"`
	// RedirectURL is a page for users, returned with each rejection.
	RedirectURL string `json:"redirect_url"`
	// DivertURL is the base URL of the overflow cluster.
	DivertURL string `json:"divert_url"`
	// ReportURL is the base URL of a Prometheus Pushgateway, which gets a push per interval.
	ReportURL        string      `json:"report_url"`
	ReportIntervalMS int64       `json:"report_interval_ms"`
	PaymentRPS       int64       `json:"payment_rps"`
	Degradation      Degradation `json:"degradation"`
	// TracePPM is the number of traces in a million that nodes export; see EffectiveTracePPM.
	TracePPM int64 `json:"trace_ppm"`
}

// DefaultLimits returns the limits of a new cluster. Burst admits the largest batch.
func DefaultLimits() Limits {
	return Limits{Burst: 8192, IdentityTTLMS: 600_000, ReportIntervalMS: 15_000, TracePPM: MaxTracePPM}
}

// EffectiveTracePPM returns the sampling rate, which each degradation level divides by ten.
func (l Limits) EffectiveTracePPM() int64 {
	ppm := l.TracePPM
	for range l.Degradation {
		ppm /= 10
	}
	return ppm
}

// Check returns an InvalidValue outcome for the first invalid member. Each member is valid or not
// regardless of the others, so valid patches can be applied in any order.
func (l Limits) Check() Outcome {
	return cmp.Or(
		checkRange("limited_rps", l.LimitedRPS, 0, MaxRate),
		checkRange("reject_rps", l.RejectRPS, 0, MaxRate),
		checkRange("burst", l.Burst, 1, MaxRate),
		checkRange("identity_ttl_ms", l.IdentityTTLMS, MinLimitIntervalMS, MaxLimitIntervalMS),
		checkURL("redirect_url", l.RedirectURL, false),
		checkURL("divert_url", l.DivertURL, true),
		checkURL("report_url", l.ReportURL, true),
		checkRange("report_interval_ms", l.ReportIntervalMS, MinLimitIntervalMS, MaxLimitIntervalMS),
		checkRange("payment_rps", l.PaymentRPS, 0, MaxRate),
		checkRange("degradation", int64(l.Degradation), 0, int64(DegradationPaymentsOnly)),
		checkRange("trace_ppm", l.TracePPM, 0, MaxTracePPM),
		accepted,
	)
}

// checkRange returns the zero Outcome for a valid value, and so does checkURL.
func checkRange(field string, value, least, most int64) Outcome {
	if value < least || value > most {
		return invalid(field, fmt.Sprintf("must be %d to %d", least, most))
	}
	return Outcome{}
}

// urlSyntax captures the user and password. The rules of net/url change between Go versions, and
// all replicas must decide alike (R1).
var urlSyntax = regexp.MustCompile(
	`^https?://([^/?#]*@)?(?:[\w.-]+|\[[[:xdigit:]:.]+\])(?::\d{1,5})?(?:[/?#](?:[^%]|%[[:xdigit:]]{2})*)?$`)

// checkURL validates a URL. Nodes append a path to a base URL.
func checkURL(field, text string, base bool) Outcome {
	switch parts := urlSyntax.FindStringSubmatch(text); {
	case text == "":
	case len(text) > MaxURLBytes || !printable(text):
		return invalid(field, fmt.Sprintf("must be at most %d bytes of printable ASCII without spaces", MaxURLBytes))
	case parts == nil:
		return invalid(field, "must be an absolute http or https URL")
	case parts[1] != "":
		return invalid(field, "must not contain a user or password, because read-only keys can see it")
	case base && strings.ContainsAny(text, "?#"):
		return invalid(field, "must not contain a query or fragment")
	}
	return Outcome{}
}

// LimitsPatch changes the limits whose fields are not nil.
type LimitsPatch struct {
	Enabled          *bool        `json:"enabled,omitempty"`
	LimitedRPS       *int64       `json:"limited_rps,omitempty"`
	RejectRPS        *int64       `json:"reject_rps,omitempty"`
	Burst            *int64       `json:"burst,omitempty"`
	IdentityTTLMS    *int64       `json:"identity_ttl_ms,omitempty"`
	RedirectURL      *string      `json:"redirect_url,omitempty"`
	DivertURL        *string      `json:"divert_url,omitempty"`
	ReportURL        *string      `json:"report_url,omitempty"`
	ReportIntervalMS *int64       `json:"report_interval_ms,omitempty"`
	PaymentRPS       *int64       `json:"payment_rps,omitempty"`
	Degradation      *Degradation `json:"degradation,omitempty"`
	TracePPM         *int64       `json:"trace_ppm,omitempty"`
}

// Apply returns l with the patch applied.
func (p LimitsPatch) Apply(l Limits) Limits {
	return Limits{
		Enabled:          *cmp.Or(p.Enabled, &l.Enabled),
		LimitedRPS:       *cmp.Or(p.LimitedRPS, &l.LimitedRPS),
		RejectRPS:        *cmp.Or(p.RejectRPS, &l.RejectRPS),
		Burst:            *cmp.Or(p.Burst, &l.Burst),
		IdentityTTLMS:    *cmp.Or(p.IdentityTTLMS, &l.IdentityTTLMS),
		RedirectURL:      *cmp.Or(p.RedirectURL, &l.RedirectURL),
		DivertURL:        *cmp.Or(p.DivertURL, &l.DivertURL),
		ReportURL:        *cmp.Or(p.ReportURL, &l.ReportURL),
		ReportIntervalMS: *cmp.Or(p.ReportIntervalMS, &l.ReportIntervalMS),
		PaymentRPS:       *cmp.Or(p.PaymentRPS, &l.PaymentRPS),
		Degradation:      *cmp.Or(p.Degradation, &l.Degradation),
		TracePPM:         *cmp.Or(p.TracePPM, &l.TracePPM),
	}
}

// Check refuses a patch with an invalid member.
func (p LimitsPatch) Check() Outcome { return p.Apply(DefaultLimits()).Check() }

// Limits returns the limits in effect.
func (t *Table) Limits() Limits { return cmp.Or(t.StoredLimits, DefaultLimits()) }

// SetLimits changes the cluster's limits. The log holds the patch, not its result, so concurrent
// changes of different members all take effect.
type SetLimits struct {
	Header
	Patch LimitsPatch
}

func (c *SetLimits) apply(t *Table, _ stock.Time) Outcome {
	if out := c.Patch.Check(); out != accepted {
		return out
	}
	return assign(&t.StoredLimits, c.Patch.Apply(t.Limits()))
}

// Degradation selects the calls that nodes reject. Each level includes the lower levels.
type Degradation uint8

// The degradation levels.
const (
	DegradationNone         Degradation = iota
	DegradationReduced                  // no SKU listings, backups or profiles
	DegradationPriorityOnly             // no orders without priority
	DegradationPaymentsOnly             // no new orders, quotes or queue tickets
)

var degradations = enum[Degradation]{
	DegradationNone: "none", DegradationReduced: "reduced",
	DegradationPriorityOnly: "priority_only", DegradationPaymentsOnly: "payments_only",
}

// ParseDegradation is the inverse of String.
func ParseDegradation(name string) (d Degradation, ok bool) {
	for d := range DegradationPaymentsOnly + 1 {
		if d.String() == name {
			return d, true
		}
	}
	return 0, false
}

// String returns the name in the API.
func (d Degradation) String() string { return degradations[d] }

// MarshalJSON implements json.Marshaler.
func (d Degradation) MarshalJSON() ([]byte, error) { return json.Marshal(d.String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *Degradation) UnmarshalJSON(data []byte) error { return degradations.parse(data, d) }
