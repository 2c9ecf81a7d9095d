package client

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

var (
	// ErrAddr reports an invalid or missing listener address.
	ErrAddr = errors.New("client: address")
	// ErrNotHoldfast is the cause of a NoResponseError if the response was not Holdfast's JSON.
	ErrNotHoldfast = errors.New("client: not a Holdfast response")
	// ErrNotUTF8 is the cause of a NoResponseError if a call got text that JSON cannot carry.
	ErrNotUTF8 = errors.New("client: text is not valid UTF-8")
)

// Problem is an error response. docs/reference/api.md lists the optional fields of each code.
type Problem struct {
	Type      string `json:"type"`
	Title     string `json:"title"`
	Status    int    `json:"status"`
	Detail    string `json:"detail,omitempty"`
	Code      string `json:"code"`
	Retryable bool   `json:"retryable"`
	RequestID string `json:"request_id,omitempty"`

	Promotion      string     `json:"promotion,omitempty"`
	Field          string     `json:"field,omitempty"`
	Reason         string     `json:"reason,omitempty"`
	Differs        []string   `json:"differs,omitempty"`
	OpensAt        *time.Time `json:"opens_at,omitempty"`
	ClosesAt       *time.Time `json:"closes_at,omitempty"`
	ExpiredAt      *time.Time `json:"expired_at,omitempty"`
	CountedAt      *time.Time `json:"counted_at,omitempty"`
	NextReleaseAt  *time.Time `json:"next_release_at,omitempty"`
	Available      int64      `json:"available,omitempty"`
	Held           int64      `json:"held,omitempty"`
	Limit          int64      `json:"limit,omitempty"`
	Used           int64      `json:"used,omitempty"`
	MaxQty         int64      `json:"max_qty,omitempty"`
	MaxHoldMS      int64      `json:"max_hold_ms,omitempty"`
	LimitBytes     int64      `json:"limit_bytes,omitempty"`
	State          string     `json:"state,omitempty"`
	Returnable     int64      `json:"returnable,omitempty"`
	FirstPaymentID string     `json:"first_payment_id,omitempty"`
	OrderID        string     `json:"order_id,omitempty"`
	Bound          string     `json:"bound,omitempty"`
	Ahead          int64      `json:"ahead,omitempty"`
	RedirectURL    string     `json:"redirect_url,omitempty"`
	Degradation    string     `json:"degradation,omitempty"`
	Checks         []Check    `json:"checks,omitempty"`
	OldestCursor   string     `json:"oldest_cursor,omitempty"`
	// Revision is the order's current revision, after revision_mismatch.
	Revision int64 `json:"revision,omitempty"`
	// Quote is the new price, after price_changed.
	Quote *Quote `json:"quote,omitempty"`
	// Total is what the order costs, after underpaid.
	Total int64 `json:"total,omitempty"`
	// SKU, Variant and Ref name the line that the problem is about.
	SKU     string `json:"sku,omitempty"`
	Variant string `json:"variant,omitempty"`
	Ref     string `json:"ref,omitempty"`
	// Refused has all lines that were found to refuse a cart. Its entries have only the names of
	// the line, Code and the fields of that code. The problem itself repeats one entry.
	Refused []Problem `json:"refused,omitempty"`
	// LostAfter has the last log index that survived a restore, by shard.
	LostAfter map[uint32]uint64 `json:"lost_after,omitempty"`

	// RetryAfter is the Retry-After header, or 0.
	RetryAfter time.Duration `json:"-"`
	// Location is the URL of a diverted order on the overflow cluster.
	Location string `json:"-"`
}

// Error describes the problem. It never includes a payment ID.
func (p *Problem) Error() string {
	text := cmp.Or(p.Detail, p.Title)
	if more := p.extraFields(); more != "" {
		text += " (" + more + ")"
	}
	return fmt.Sprintf("%s (%d): %s", p.Code, p.Status, text)
}

func (p *Problem) extraFields() string {
	var all []string
	add := func(present bool, name string, value any) {
		if present {
			all = append(all, fmt.Sprintf("%s %v", name, value))
		}
	}
	at := func(name string, t *time.Time) {
		if t != nil {
			add(true, name, t.UTC().Format("2006-01-02T15:04:05.000Z"))
		}
	}
	add(p.SKU != "", "sku", p.SKU)
	add(p.Variant != "", "variant", p.Variant)
	add(p.Ref != "", "ref", p.Ref)
	add(p.Promotion != "", "promotion", p.Promotion)
	switch {
	case p.Field != "" && p.Reason != "":
		all = append(all, p.Field+" "+p.Reason)
	case p.Field != "":
		all = append(all, p.Field)
	}
	add(len(p.Differs) > 0, "differs:", strings.Join(p.Differs, ", "))
	at("opens_at", p.OpensAt)
	at("closes_at", p.ClosesAt)
	at("expired_at", p.ExpiredAt)
	at("counted_at", p.CountedAt)
	add(p.LostAfter != nil, "lost_after", strings.TrimPrefix(fmt.Sprint(p.LostAfter), "map"))
	add(p.Code == "insufficient_stock" || p.Available > 0, "available", p.Available)
	add(p.Held > 0, "held", p.Held)
	at("next_release_at", p.NextReleaseAt)
	add(p.Limit > 0, "limit", p.Limit)
	add(p.Code == "limit_exceeded" || p.Used > 0, "used", p.Used)
	add(p.OrderID != "", "order_id", p.OrderID)
	add(p.MaxQty > 0, "max_qty", p.MaxQty)
	add(p.MaxHoldMS > 0, "max_hold_ms", p.MaxHoldMS)
	add(p.LimitBytes > 0, "limit_bytes", p.LimitBytes)
	add(p.State != "", "state", p.State)
	add(p.Returnable > 0, "returnable", p.Returnable)
	add(p.Bound != "", "bound", p.Bound)
	add(p.Ahead > 0, "ahead", p.Ahead)
	add(p.Degradation != "", "degradation", p.Degradation)
	add(p.Location != "", "location", p.Location)
	add(p.Revision > 0, "revision", p.Revision)
	add(p.Total > 0, "total", p.Total)
	if p.Quote != nil {
		add(true, "new total", p.Quote.Total)
	}
	for _, line := range p.Refused {
		add(line.lineName() != p.lineName(), "also "+line.lineName(), line.Code)
	}
	return strings.Join(all, "; ")
}

func (p *Problem) lineName() string {
	name := p.SKU
	if p.Variant != "" {
		name += " variant " + p.Variant
	}
	if p.Ref != "" {
		name += " ref " + p.Ref
	}
	return name
}

// NoResponseError reports a request that got no usable response.
type NoResponseError struct {
	// Sent is true if the request may have reached the server.
	Sent bool
	// Err is the error of the last attempt.
	Err error

	permanent  bool          // the request could not be built
	retryAfter time.Duration // of a proxy's response
}

// Error implements error.
func (e *NoResponseError) Error() string {
	cause := e.Err.Error()
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](e.Err); ok && invalid.Reason == x509.Expired {
		cause += "; check this machine's clock, or renew the node's certificate"
	}
	if e.Sent {
		return "client: outcome unknown: " + cause
	}
	return "client: not sent: " + cause
}

// Unwrap returns the cause.
func (e *NoResponseError) Unwrap() error { return e.Err }

// IsRefused reports whether the server rejected the request with a 4xx status.
func IsRefused(err error) bool {
	if _, ok := errors.AsType[*NoResponseError](err); ok {
		return false
	}
	p, ok := errors.AsType[*Problem](err)
	return ok && p.Status >= 400 && p.Status < 500
}

// IsNotExecuted reports whether the request has no effect: it got 4xx or 503, or was never sent.
func IsNotExecuted(err error) bool {
	if e, ok := errors.AsType[*NoResponseError](err); ok {
		return !e.Sent
	}
	p, ok := errors.AsType[*Problem](err)
	return ok && (p.Status < 500 || p.Status == http.StatusServiceUnavailable)
}

// IsUnknown reports whether the request may have been executed. To resolve the outcome, repeat the
// call with the same key through Client.AsRetry, or see OutcomeUnknownError.
func IsUnknown(err error) bool {
	if e, ok := errors.AsType[*NoResponseError](err); ok {
		return e.Sent
	}
	p, ok := errors.AsType[*Problem](err)
	return ok && p.Status >= 500 && p.Status != http.StatusServiceUnavailable
}

// IsUnreachable reports whether no connection to the server could be made.
func IsUnreachable(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// CodeOf returns the problem code of err, or "".
func CodeOf(err error) string {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p.Code
	}
	return ""
}

// requiresTLSHeader marks a TLS listener's response to a plain HTTP request, which it did not
// execute.
const requiresTLSHeader = "Holdfast-Requires-Tls"

// isBusinessRefusal reports whether a leader refused the request after checking its key.
func isBusinessRefusal(err error) bool {
	switch CodeOf(err) {
	case "not_started", "ended", "frozen", "sku_not_found", "order_not_found", "outcome_not_seen",
		"variant_not_found", "ticket_required", "ticket_not_active", "ticket_used":
		return IsRefused(err)
	}
	p, ok := errors.AsType[*Problem](err)
	return ok && (p.Status == http.StatusConflict || p.Status == http.StatusUnprocessableEntity)
}

// isRateLimit reports whether the node rejected an order because of limited_rps or reject_rps.
func isRateLimit(err error) bool {
	p, ok := errors.AsType[*Problem](err)
	return ok && (p.Bound == "limited_rps" || p.Bound == "reject_rps")
}

// isBatchLimit reports whether the node rejected a request because of a limit on batches.
func isBatchLimit(err error) bool {
	p, ok := errors.AsType[*Problem](err)
	return ok && (p.Bound == "max-batch-wait" || p.Bound == "max-body-memory")
}

// isTransient reports whether a retry may get a different result.
func isTransient(err error) bool {
	if e, ok := errors.AsType[*NoResponseError](err); ok {
		return !e.permanent
	}
	p, ok := errors.AsType[*Problem](err)
	return ok && p.Status >= 500
}

// retryAfter returns the pause that the response with this error requests, or 0.
func retryAfter(err error) time.Duration {
	if p, ok := errors.AsType[*Problem](err); ok {
		return p.RetryAfter
	}
	if e, ok := errors.AsType[*NoResponseError](err); ok {
		return e.retryAfter
	}
	return 0
}

// parseRetryAfter reads seconds, or the date that a proxy may send instead.
func parseRetryAfter(h http.Header) time.Duration {
	value := h.Get("Retry-After")
	if value == "" {
		return 0
	}
	seconds, err := strconv.ParseUint(value, 10, 32) // A larger number becomes the maximum.
	if !errors.Is(err, strconv.ErrSyntax) {
		return time.Duration(seconds) * time.Second
	}
	at, _ := http.ParseTime(value) // An invalid date is in the past.
	return max(0, time.Until(at))
}

// problemURN prefixes the type of every problem of Holdfast.
const problemURN = "urn:holdfast:problem:"

// newProblem returns a problem that the client has found itself.
func newProblem(status int, code, detail string) *Problem {
	return &Problem{Type: problemURN + code, Status: status, Code: code, Detail: detail}
}

// readProblem converts an error response. A proxy may send its error after it has forwarded the
// request, even as JSON with a code. So the outcome is unknown unless the problem is Holdfast's.
func readProblem(resp *http.Response) error {
	body, err := readAndClose(resp, nil)
	if err != nil {
		return err
	}
	p := &Problem{}
	if err := json.Unmarshal(body, p); err != nil || p.Code == "" || !strings.HasPrefix(p.Type, problemURN) {
		if resp.StatusCode == http.StatusBadRequest && resp.Header.Get(requiresTLSHeader) != "" {
			return &NoResponseError{Err: errors.New("this listener requires TLS, use https")}
		}
		cause := fmt.Errorf("%w: status %d", ErrNotHoldfast, resp.StatusCode)
		return &NoResponseError{Sent: true, Err: cause, retryAfter: parseRetryAfter(resp.Header)}
	}
	p.Status = resp.StatusCode
	p.RetryAfter = parseRetryAfter(resp.Header)
	p.Location = resp.Header.Get("Location")
	return p
}
