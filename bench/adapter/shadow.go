package adapter

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"holdfast/api/access"
	"holdfast/client"
)

// ErrNotShadow means that a listener does not treat a key as a shadow key with the role admin.
var ErrNotShadow = errors.New("not a shadow key with the role admin")

// Shadow is a running cluster as a shadow key sees it.
type Shadow struct {
	*HTTP
	// Real is a retrying client with the real key.
	Real *client.Client
	// Unreachable has an error for each listener that is not used, because it could not be checked.
	Unreachable []error
	// Admin is an admin listener that has responded.
	Admin string
	// CloneIDs has the ID of each name's latest clone, or "" if its creation got no response.
	CloneIDs map[string]string

	opts Options // with the shadow key
}

// OpenShadow connects with a shadow key, and only reads. opts.APIKey is the real key.
//
// Each node has its own keys file, and a real key would sell real stock. So the
// target uses only listeners that have confirmed the mark, and then demands it in every request.
func OpenShadow(ctx context.Context, addrs []string, shadowKey string, opts Options) (*Shadow, error) {
	t := &Shadow{CloneIDs: map[string]string{}}
	realKey := opts.APIKey
	opts.APIKey = shadowKey
	admins, err := t.confirmed(ctx, strings.Split(opts.AdminAddr, ","), opts, func(c *client.Client) error {
		_, err := c.SKU(ctx, "probe")
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("--admin-addr %w", err)
	}
	addrs, err = t.confirmed(ctx, addrs, opts, func(c *client.Client) error {
		_, err := c.Availability(ctx, "probe")
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("--target %w", err)
	}
	opts.APIKey = access.ShadowOnly + strings.TrimPrefix(shadowKey, access.ShadowOnly)
	t.opts = opts
	t.HTTP, err = newHTTP(addrs, opts)
	if err != nil {
		return nil, err
	}
	cfg := client.Config{
		Addr: addrs[0], Nodes: addrs, AdminAddr: admins[0], AdminNodes: admins, APIKey: opts.APIKey, RootCAs: opts.RootCAs,
		MaxConns: parallelism + opts.Connections, Timeout: 3 * CallTimeout,
	}
	t.client, err = client.New(cfg)
	if err != nil {
		return nil, err
	}
	cfg.APIKey = realKey
	reader, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	t.retrying = t.client.Retrying(client.RetryPolicy{WaitForLeader: true})
	t.Real = reader.Retrying(client.RetryPolicy{WaitForLeader: true})
	t.Admin = admins[0]
	t.about, err = describeCluster(ctx, t.Real)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read the cluster with --api-key-file, which needs a real key: %w", err), t.Close())
	}
	return t, nil
}

// confirmed returns the listeners whose response to read has the shadow mark, at least one.
func (t *Shadow) confirmed(ctx context.Context, addrs []string, opts Options, read func(*client.Client) error) ([]string, error) {
	var marked []string
	var unreachable error
	for _, addr := range addrs {
		c, transport, err := observedClient(addr, opts)
		if err != nil {
			return nil, err
		}
		err = read(c)
		switch code := client.CodeOf(err); {
		case transport.header == nil:
			unreachable = fmt.Errorf("%s: %w", addr, err)
			t.Unreachable = append(t.Unreachable, unreachable)
		case code == "route_not_found":
			return nil, fmt.Errorf("%s: %w: --target needs public listeners, and --admin-addr admin listeners", addr, client.ErrAddr)
		case code == "unauthenticated", code == "forbidden":
			return nil, fmt.Errorf("%s responds with %s: %w", addr, code, ErrNotShadow)
		case transport.header.Get("Holdfast-Shadow") != "true":
			return nil, fmt.Errorf("%s responds without Holdfast-Shadow: %w", addr, ErrNotShadow)
		default:
			marked = append(marked, addr)
		}
	}
	if len(marked) == 0 {
		return nil, cmp.Or(ctx.Err(), unreachable)
	}
	return marked, nil
}

// Clone creates a shadow SKU. Unlike the client, it fails if an equal SKU exists, because that
// belongs to a rehearsal that started at the same moment. A retry cannot detect that.
//
// spec can have any number of Variants, which then replace its Stock.
func (t *Shadow) Clone(ctx context.Context, spec client.SKUSpec) (mayExist bool, _ error) {
	c, transport, err := observedClient(t.Admin, t.opts)
	if err != nil {
		return false, err
	}
	n := min(len(spec.Variants), client.MaxVariantsPerRequest)
	later := spec.Variants[n:]
	if n > 0 {
		spec.Variants = spec.Variants[:n]
		spec.Stock = 0
	}
	clone, err := c.CreateSKU(ctx, spec)
	if transport.status == http.StatusOK {
		return false, errors.New("another rehearsal has just created it; wait until that ends")
	}
	if err != nil {
		clone, err = t.retrying.CreateSKU(ctx, spec)
	}
	t.CloneIDs[spec.SKU] = clone.ID
	if err != nil {
		return client.IsUnknown(err), err
	}
	if len(later) > 0 {
		_, err = t.retrying.IfID(clone.ID).AddVariants(ctx, spec.SKU, later)
	}
	return true, err
}

// LimitLookups sets about how many orders the next Audit reads.
func (t *Shadow) LimitLookups(n int) { t.maxLookups = n }

// Delete deletes shadow SKUs, and returns the SKUs that may remain.
func (t *Shadow) Delete(ctx context.Context, skus []string) (remaining []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*CallTimeout)
	defer cancel()
	errs := make([]error, len(skus))
	// The errors go to errs, so that one failure does not stop the other deletions.
	_ = Parallel(context.WithoutCancel(ctx), len(skus), func(_ context.Context, i int) error {
		errs[i] = t.deleteOne(ctx, skus[i])
		return nil
	})
	for i, sku := range skus {
		delete(t.lastIDs, sku)
		if errs[i] != nil {
			remaining = append(remaining, sku)
		}
	}
	return remaining, cmp.Or(errs...)
}

// deleteOne retries until the clone is gone or the call is rejected. It spares the clone of a later
// rehearsal.
func (t *Shadow) deleteOne(ctx context.Context, sku string) error {
	c := t.client
	if id := t.CloneIDs[sku]; id != "" {
		c = c.IfID(id)
	}
	var rejected error
	err := Retry(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, CallTimeout)
		defer cancel()
		_, err := c.DeleteSKU(ctx, sku, false)
		switch client.CodeOf(err) {
		case "unauthenticated", "sku_id_required":
			rejected = err
			return nil
		case "sku_not_found", "sku_replaced":
			return nil
		}
		return err
	})
	return cmp.Or(rejected, err)
}

// Close closes the connections.
func (t *Shadow) Close() error {
	t.Real.Close()
	return t.HTTP.Close()
}

// observedClient returns a client for one listener, which keeps no connection open.
func observedClient(addr string, opts Options) (*client.Client, *headerTransport, error) {
	transport := &headerTransport{Transport: http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: opts.RootCAs}}}
	c, err := client.New(client.Config{Addr: addr, AdminAddr: addr, APIKey: opts.APIKey, HTTP: &http.Client{Transport: transport}})
	return c, transport, err
}

// headerTransport keeps the status and the header of the last response.
type headerTransport struct {
	http.Transport
	status int
	header http.Header
}

// RoundTrip implements http.RoundTripper.
func (t *headerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if err == nil {
		t.status = resp.StatusCode
		t.header = resp.Header
	}
	return resp, err
}
