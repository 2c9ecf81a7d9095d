package webhook

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

const (
	// sendTimeout ends a delivery to a hanging receiver, which blocks all later webhooks.
	sendTimeout = 15 * time.Second
	// maxRetryAfter keeps a mistaken header from stopping the relay until its cursor expires.
	maxRetryAfter = time.Hour
	// Standard Webhooks defines the size of a secret.
	minSecretBytes, maxSecretBytes = 24, 64
	// maxDiscardedBytes of a response are read so that the connection can be reused. Beyond that, a
	// new connection is cheaper.
	maxDiscardedBytes = 64 << 10
)

// ErrGone means that the receiver wants no more webhooks.
var ErrGone = errors.New("the receiver responded with 410 Gone")

// ErrSecret means that the content of the secret file is invalid.
var ErrSecret = errors.New("invalid secret")

// Receiver is the destination of the webhooks.
type Receiver struct {
	url       string
	signers   []*webhooks.Webhook
	transport http.RoundTripper // Unlike an http.Client, it follows no redirects.
}

// NewReceiver validates a URL and the content of a secret file. Errors contain neither.
func NewReceiver(address, secrets string) (*Receiver, error) {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.User != nil {
		return nil, errors.New("--url must have the form https://HOST/PATH; on loopback, http://127.0.0.1:PORT/PATH is allowed too")
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	if loopback := u.Hostname() == "localhost" || ip.IsLoopback(); u.Scheme != "https" && (u.Scheme != "http" || !loopback) {
		return nil, errors.New("--url must use https, or http with a loopback address")
	}
	r := &Receiver{url: address, transport: http.DefaultTransport}
	for secret := range strings.FieldsSeq(secrets) {
		encoded, ok := strings.CutPrefix(secret, "whsec_")
		key, err := base64.StdEncoding.DecodeString(encoded)
		if !ok || err != nil || len(key) < minSecretBytes || len(key) > maxSecretBytes {
			return nil, fmt.Errorf("%w: it must be whsec_ and %d to %d bytes in base64", ErrSecret, minSecretBytes, maxSecretBytes)
		}
		signer, err := webhooks.NewWebhookRaw(key)
		if err != nil {
			return nil, err
		}
		r.signers = append(r.signers, signer)
	}
	if len(r.signers) != 1 && len(r.signers) != 2 {
		return nil, fmt.Errorf("%w: the file must have one secret, or two during a rotation", ErrSecret)
	}
	return r, nil
}

// post sends m once, signed with the current time. The status is 0 after an error.
func (r *Receiver) post(ctx context.Context, m message) (status int, retryAfter time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url, strings.NewReader(m.Body))
	if err != nil {
		return 0, 0, err
	}
	now, signatures := time.Now(), make([]string, len(r.signers))
	for i, signer := range r.signers {
		signatures[i], err = signer.Sign(m.ID, now, []byte(m.Body))
		if err != nil {
			return 0, 0, err
		}
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "holdfast-relay")
	req.Header.Set(webhooks.HeaderWebhookID, m.ID)
	req.Header.Set(webhooks.HeaderWebhookTimestamp, strconv.FormatInt(now.Unix(), 10))
	req.Header.Set(webhooks.HeaderWebhookSignature, strings.Join(signatures, " "))
	resp, err := r.transport.RoundTrip(req)
	if err != nil {
		return 0, 0, err
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxDiscardedBytes) // lets the connection be reused
	return resp.StatusCode, parseRetryAfter(resp.Header.Get("Retry-After")), nil
}

// parseRetryAfter accepts seconds or a date. The result is 0 or negative for any other value.
func parseRetryAfter(value string) time.Duration {
	if at, err := http.ParseTime(value); err == nil {
		return min(time.Until(at), maxRetryAfter)
	}
	seconds, _ := strconv.ParseUint(value, 10, 32)
	return min(time.Duration(seconds)*time.Second, maxRetryAfter)
}
