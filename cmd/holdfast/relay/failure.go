package relay

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"time"
)

// failure is a failed attempt to deliver a message.
type failure struct {
	cause      *cause
	err        error
	cursor     string        // the destination's cursor, if it has reported that
	retryAfter time.Duration // the shortest pause that the destination has requested
}

// cause is a kind of failed delivery.
type cause struct {
	name string // in the log and in the metric
	// content is set if the page's size or one of its events can be the reason. The relay then
	// divides the page.
	content bool
	advice  string
}

// The causes of a failed webhook.
var (
	causeUnreachable = &cause{"unreachable", false, "check that the receiver runs, and the host and port in --url"}
	causeUntrusted   = &cause{"untrusted", false, "pass the certificate of the receiver's CA with --receiver-ca FILE"}
	causeCertificate = &cause{"certificate", false, "the receiver needs a valid certificate for the host in --url; if it has one, check this machine's clock"}
	causeNoTLS       = &cause{"no_tls", false, "the receiver does not use TLS; enable it, or use http:// with --allow-http"}
	causeRedirect    = &cause{"redirect", false, "the relay follows no redirects; if the location is the receiver, set --url to it"}
	causeWrongPath   = &cause{"not_found", false, "check the path in --url, and that the receiver accepts POST there"}
	causeBusy        = &cause{"busy", false, "the receiver asks for a pause; nothing is lost"}
	causeSignature   = &cause{"unauthorized", false, "check that the receiver has the secret of --secret-file, and both clocks"}
	// A firewall responds with 403 to a large body or to a suspicious string.
	causeForbidden = &cause{"forbidden", true, "check the receiver's secret, both clocks, and its firewall and CSRF protection"}
	causeTooLarge  = &cause{"too_large", true, "raise the receiver's limit for a body, or lower --max-page-bytes"}
	causeTimeout   = &cause{"timeout", true, "if the receiver needs more time, raise --receiver-timeout and its proxy's timeout"}
	causeClosed    = &cause{"closed", true, "the receiver closed the connection; see its log, and its limit for a body"}
	causeRejected  = &cause{"rejected", true, "see the receiver's log; if it rejects every page, check its secret and both clocks"}
	// The relay still divides the page, because that is how it goes through the cuts.
	causeCursor = &cause{"cursor", true, "if this persists, the page does not follow the receiver's cursor: " +
		"stop all its relays, move the state file away, and start one relay with --cursor set to the receiver's cursor"}
)

// response is the result of one request.
type response struct {
	status    int // 0 if there was no response
	header    http.Header
	connected bool
	err       error // nil after 2xx
}

func (r *response) cause() *cause {
	switch r.status {
	case 0:
		return r.causeWithoutStatus()
	case http.StatusUnauthorized:
		return causeSignature
	case http.StatusForbidden:
		return causeForbidden
	case http.StatusNotFound, http.StatusMethodNotAllowed:
		return causeWrongPath
	case http.StatusConflict:
		return causeCursor
	case http.StatusRequestEntityTooLarge:
		return causeTooLarge
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return causeTimeout
	}
	switch {
	case r.status/100 == 3:
		return causeRedirect
	case r.status == http.StatusTooManyRequests, r.status == http.StatusServiceUnavailable && r.retryAfter() > 0:
		return causeBusy
	}
	return causeRejected
}

func (r *response) causeWithoutStatus() *cause {
	switch {
	case is[x509.UnknownAuthorityError](r.err):
		return causeUntrusted
	case is[*tls.CertificateVerificationError](r.err):
		return causeCertificate
	case !r.connected && is[tls.RecordHeaderError](r.err):
		return causeNoTLS
	case !r.connected:
		return causeUnreachable
	case errors.Is(r.err, context.DeadlineExceeded):
		return causeTimeout
	}
	return causeClosed
}

func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}
