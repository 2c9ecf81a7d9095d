package relay

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

const (
	// DefaultTimeout is the lowest timeout that Standard Webhooks recommends.
	DefaultTimeout = 15 * time.Second
	// maxWebhookPause is long, because a receiver can be down for hours.
	maxWebhookPause = 5 * time.Minute
	// maxRetryAfter keeps a mistaken header from stopping the relay until its cursor expires.
	maxRetryAfter = time.Hour
	// Standard Webhooks defines the size of a secret.
	minSecretBytes = 24
	maxSecretBytes = 64
	// The status decides a delivery. The response's body is read only so that the connection can be
	// reused, and beyond these limits a new connection is cheaper.
	maxBodyBytes = 64 << 10
	maxBodyWait  = 100 * time.Millisecond
	// maxLoggedBytes of an error's body or location are logged.
	maxLoggedBytes = 200
	// cursorHeader is optional in a response with 409, and has the receiver's stored cursor.
	cursorHeader = "Holdfast-Cursor"
)

// ErrGone means that the receiver wants no more webhooks.
var ErrGone = errors.New("the receiver responded with 410 Gone")

// ErrSecret means that the content of the secret file is invalid.
var ErrSecret = errors.New("invalid secret")

// ReceiverConfig configures a Receiver.
type ReceiverConfig struct {
	URL string
	// Secrets is the content of the secret file.
	Secrets string
	// Timeout ends a request to a hanging receiver, which blocks later webhooks. It is required.
	Timeout time.Duration
	// RootCAs verify the receiver. The default is the system pool.
	RootCAs *x509.CertPool
	// AllowHTTP permits plain HTTP to other hosts than loopback.
	AllowHTTP bool
}

// Receiver is the destination of the webhooks.
type Receiver struct {
	url       string
	timeout   time.Duration
	signers   atomic.Pointer[[]*webhooks.Webhook]
	transport atomic.Pointer[http.Transport] // Unlike an http.Client, it follows no redirects.
}

// NewReceiver validates the URL and the secrets. Errors contain neither.
func NewReceiver(cfg ReceiverConfig) (*Receiver, error) {
	u, err := url.Parse(cfg.URL)
	isHTTP := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	if !isHTTP || u.Hostname() == "" || u.User != nil {
		return nil, errors.New("--url must have the form https://HOST/PATH; on loopback, http://127.0.0.1:PORT/PATH is allowed too")
	}
	if u.Scheme == "http" && !isLoopback(u.Hostname()) && !cfg.AllowHTTP {
		return nil, errors.New("--url must use https, because events contain user names; in a private network, add --allow-http")
	}
	r := &Receiver{url: cfg.URL, timeout: cfg.Timeout}
	r.SetRootCAs(cfg.RootCAs)
	if err := r.SetSecrets(cfg.Secrets); err != nil {
		return nil, err
	}
	return r, nil
}

func isLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return host == "localhost" || ip.IsLoopback()
}

// SetRootCAs replaces ReceiverConfig.RootCAs for later requests.
func (r *Receiver) SetRootCAs(roots *x509.CertPool) {
	// This transport uses HTTP/1.1. One request is in flight at a time, so HTTP/2 would gain
	// nothing, and its flow control would cost a large page several round trips.
	old := r.transport.Swap(&http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: r.timeout, IdleConnTimeout: 90 * time.Second, MaxResponseHeaderBytes: maxBodyBytes,
	})
	if old != nil {
		old.CloseIdleConnections()
	}
}

// SetSecrets replaces ReceiverConfig.Secrets for later requests. After an error nothing changes.
func (r *Receiver) SetSecrets(text string) error {
	var signers []*webhooks.Webhook
	for secret := range strings.FieldsSeq(text) {
		encoded, ok := strings.CutPrefix(secret, "whsec_")
		key, err := base64.StdEncoding.DecodeString(encoded)
		if !ok || err != nil || len(key) < minSecretBytes || len(key) > maxSecretBytes {
			return fmt.Errorf("%w: it must be whsec_ and %d to %d bytes in base64", ErrSecret, minSecretBytes, maxSecretBytes)
		}
		signer, err := webhooks.NewWebhookRaw(key)
		if err != nil {
			return err
		}
		signers = append(signers, signer)
	}
	if len(signers) != 1 && len(signers) != 2 {
		return fmt.Errorf("%w: the file must have one secret, or two during a rotation", ErrSecret)
	}
	r.signers.Store(&signers)
	return nil
}

func (r *Receiver) traits() traits {
	return traits{checksCursor: true, timeout: r.timeout, maxPause: maxWebhookPause}
}

func (r *Receiver) disconnect() { r.transport.Load().CloseIdleConnections() }

func (r *Receiver) deliver(ctx context.Context, m *message) *failure {
	resp := r.post(ctx, m)
	if resp.err == nil {
		return nil
	}
	return &failure{cause: resp.cause(), err: resp.err, cursor: resp.header.Get(cursorHeader), retryAfter: resp.retryAfter()}
}

// post sends m once.
func (r *Receiver) post(ctx context.Context, m *message) response {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	req, err := r.newRequest(httptrace.WithClientTrace(ctx, trace), m)
	if err != nil {
		return response{err: err}
	}
	resp, err := r.transport.Load().RoundTrip(req)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no response within %v: %w", r.timeout, err)
	}
	if err != nil {
		return response{connected: connected.Load(), err: err}
	}
	defer resp.Body.Close()
	defer time.AfterFunc(maxBodyWait, cancel).Stop()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxBodyBytes))
	return response{status: resp.StatusCode, header: resp.Header, connected: true, err: statusError(resp, body)}
}

// newRequest signs m with the current time.
func (r *Receiver) newRequest(ctx context.Context, m *message) (*http.Request, error) {
	body := m.body()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	now := time.Now()
	signers := *r.signers.Load()
	signatures := make([]string, len(signers))
	for i, signer := range signers {
		signatures[i], err = signer.Sign(m.id, now, body)
		if err != nil {
			return nil, err
		}
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "holdfast-relay")
	req.Header.Set(webhooks.HeaderWebhookID, m.id)
	req.Header.Set(webhooks.HeaderWebhookTimestamp, strconv.FormatInt(now.Unix(), 10))
	req.Header.Set(webhooks.HeaderWebhookSignature, strings.Join(signatures, " "))
	return req, nil
}

// statusError returns nil for 2xx.
func statusError(resp *http.Response, body []byte) error {
	text := strings.Join(strings.Fields(string(body)), " ")
	switch location, err := resp.Location(); {
	case resp.StatusCode/100 == 2:
		return nil
	case resp.StatusCode == http.StatusGone:
		return ErrGone
	case resp.StatusCode/100 == 3 && err == nil:
		// The user and the query can repeat a token from --url.
		location.User = nil
		location.RawQuery = ""
		text = "location " + location.String()
	case text == "":
		text = http.StatusText(resp.StatusCode)
	}
	return fmt.Errorf("status %d: %.*s", resp.StatusCode, maxLoggedBytes, text)
}

// retryAfter accepts seconds or a date. The result is 0 or negative for any other value.
func (r *response) retryAfter() time.Duration {
	value := r.header.Get("Retry-After")
	if at, err := http.ParseTime(value); err == nil {
		return min(time.Until(at), maxRetryAfter)
	}
	seconds, _ := strconv.ParseUint(value, 10, 32)
	return min(time.Duration(seconds)*time.Second, maxRetryAfter)
}
