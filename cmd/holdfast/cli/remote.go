package cli

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/cmd/holdfast/config"
	"holdfast/internal/platform"
	"holdfast/internal/secrets"
)

const (
	defaultAddr      = "http://127.0.0.1:8080"
	defaultAdminAddr = "http://127.0.0.1:8081"
	// keyVariable holds the API key. It has no flag, because command lines are not secret.
	keyVariable = config.Prefix + "API_KEY"

	keyFileUsage = "file with the API key (default: the key in " + keyVariable + ")"
	caUsage      = "PEM CA certificates for verifying the server (default: system CAs)"
)

// remote holds the flags of commands that call a node.
type remote struct {
	addr, adminAddr string
	timeout         time.Duration
	conns           int // 0 means 1
	recovery        bool
	credentials
}

// public adds the flags for calling the public listener.
func (r *remote) public(cmd *cobra.Command) {
	cmd.PersistentFlags().StringVar(&r.addr, "addr", defaultAddr, "comma-separated public listeners")
	r.common(cmd)
}

// admin adds the flags for calling the admin listener.
func (r *remote) admin(cmd *cobra.Command) {
	cmd.PersistentFlags().StringVar(&r.adminAddr, "admin-addr", defaultAdminAddr, "comma-separated admin listeners")
	r.common(cmd)
}

func (r *remote) common(cmd *cobra.Command) {
	r.credentials.flags(cmd)
	cmd.PersistentFlags().DurationVar(&r.timeout, "timeout", client.DefaultTimeout, "request timeout")
}

// run adapts do to cobra's RunE.
func (r *remote) run(do func(context.Context, *client.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return r.call(cmd.Context(), func(ctx context.Context, c *client.Client) error { return do(ctx, c, args) })
	}
}

// call runs do with a new client within --timeout and attaches an exit code to its error.
func (r *remote) call(ctx context.Context, do func(context.Context, *client.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	return r.stream(ctx, do)
}

// stream is like call, but --timeout does not limit the total duration.
func (r *remote) stream(ctx context.Context, do func(context.Context, *client.Client) error) error {
	c, err := r.newClient()
	if err != nil {
		return err
	}
	defer c.Close()
	if r.recovery {
		c = c.ForRecovery()
	}
	return remoteError(r.withHint(do(ctx, c)))
}

// clientConfig leaves the addresses to the caller.
func (r *remote) clientConfig() (client.Config, error) {
	cfg := client.Config{MaxConns: max(1, r.conns), Timeout: r.timeout}
	if r.timeout <= 0 {
		return cfg, usagef("--timeout must be positive")
	}
	err := r.apply(&cfg)
	return cfg, err
}

// newClient returns a client that skips the listeners to which it cannot connect.
func (r *remote) newClient() (*client.Client, error) {
	cfg, err := r.clientConfig()
	if err != nil {
		return nil, err
	}
	cfg.Nodes = strings.Split(r.addr, ",")
	cfg.AdminNodes = strings.Split(r.adminAddr, ",")
	c, err := client.New(cfg)
	if err != nil {
		return nil, exitWith(ExitUsage, err)
	}
	return c, nil
}

// withHint names the flag that most likely caused err.
func (r *remote) withHint(err error) error {
	flag := "--addr"
	addr := r.addr
	listener := "public"
	if r.adminAddr != "" {
		flag = "--admin-addr"
		addr = r.adminAddr
		listener = "admin"
	}
	switch _, untrusted := errors.AsType[x509.UnknownAuthorityError](err); {
	case untrusted:
		return fmt.Errorf("%w; pass the CA certificate with --ca FILE", err)
	case client.CodeOf(err) == "unauthenticated":
		return fmt.Errorf("%w Pass the key with --api-key-file FILE or in %s", err, keyVariable)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w; this listener has no TLS, so use http:// in %s", err, flag)
	case client.IsUnreachable(err):
		return fmt.Errorf("%w; start the node, or pass the HOST:PORT of its %s listener with %s", err, listener, flag)
	case errors.Is(err, client.ErrNotHoldfast):
		const hint = "%w; check that %s %s is the node's %s listener, or has the scheme and path prefix of your proxy"
		return fmt.Errorf(hint, err, flag, addr, listener)
	case platform.Is(err, syscall.ECONNRESET), errors.Is(err, io.EOF):
		return fmt.Errorf("%w; if the node is running, check that %s %s is its %s listener", err, flag, addr, listener)
	case client.CodeOf(err) == "route_not_found":
		return fmt.Errorf("%w Is %s the %s listener? Check %s", err, addr, listener, flag)
	case client.CodeOf(err) == "sku_exists":
		return fmt.Errorf("%w Use 'holdfast sku update', 'holdfast sku count' or 'holdfast sku adjust'", err)
	}
	return err
}

// remoteError attaches an exit code to a client error. ExitUnreachable guarantees that nothing was
// sent; after a lost response the request may have been executed.
func remoteError(err error) error {
	switch lost, ok := errors.AsType[*client.NoResponseError](err); {
	case errors.Is(err, client.ErrAddr):
		return exitWith(ExitUsage, err)
	case ok && !lost.Sent && !errors.Is(err, context.Canceled):
		return exitWith(ExitUnreachable, err)
	}
	return err
}

// idempotencyKey returns key, or generates one and prints it so that the user can retry.
func (a *app) idempotencyKey(key string) string {
	if key == "" {
		key = uuid.Must(uuid.NewV7()).String() // crypto/rand does not fail
		a.note("idempotency key: %s", key)
	}
	return key
}

// adviseRetry explains how to resolve an unknown outcome. key is "" if the command needs none.
func (a *app) adviseRetry(err error, key string) {
	if !client.IsUnknown(err) {
		return
	}
	if key != "" {
		key = " with --key " + shellWord(key)
	}
	a.note("The outcome is unknown. Running the same command again%s is safe.", key)
}

// credentials locate the client's API key and trusted CAs.
type credentials struct {
	keyFile, caFile string
	env             []string
}

func (c *credentials) flags(cmd *cobra.Command) {
	f := cmd.PersistentFlags()
	f.StringVar(&c.keyFile, "api-key-file", "", keyFileUsage)
	f.StringVar(&c.caFile, "ca", "", caUsage)
}

// apply loads the credentials into cfg. Errors never contain the key.
func (c *credentials) apply(cfg *client.Config) (err error) {
	cfg.APIKey, err = c.key()
	if err != nil {
		return usagef("--api-key-file: %w", err)
	}
	if c.caFile == "" {
		return nil
	}
	cfg.RootCAs = x509.NewCertPool()
	return addCertificates(cfg.RootCAs, "--ca", c.caFile)
}

// addCertificates adds the certificates in the file that a flag names.
func addCertificates(pool *x509.CertPool, flag, file string) error {
	pem, err := os.ReadFile(file)
	if err := cmp.Or(err, secrets.CheckPEM(file, pem)); err != nil {
		return usagef("%s: %w", flag, err)
	}
	if !pool.AppendCertsFromPEM(pem) {
		return usagef("%s: no certificate found in %s", flag, file)
	}
	return nil
}

func (c *credentials) key() (string, error) {
	if c.keyFile == "" {
		return getenv(c.env, keyVariable), nil
	}
	f, err := os.Open(c.keyFile)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, 4096))
	if err != nil {
		return "", err
	}
	words := strings.Fields(string(text))
	if len(words) != 1 {
		return "", fmt.Errorf("%s must contain one key and nothing else; 'holdfast keys new --key-file' writes such a file",
			c.keyFile)
	}
	return words[0], nil
}
