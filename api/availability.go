// This file serves the availability of a SKU and of its variants. No request enters an actor.
//
// The response for variants grows with their number, so all requests for a SKU share one body for
// variantViewLifetime. Invariants:
//
//   - A node builds at most one body at a time for a SKU, and none while the last one is fresh.
//   - A body counts in variantViews.memory while it is cached, and while browsers receive it. For
//     other callers it counts as body memory.

package api

import (
	"context"
	"net/http"
	"strconv"
	"sync"
	"time"

	"holdfast/internal/share"
	"holdfast/stock"
)

const (
	variantViewLifetime = 250 * time.Millisecond
	// A build reserves these bytes first, so that the memory limit also bounds the running builds.
	variantViewBytes    = 512
	typicalVariantBytes = 24
	// browsers is the party of the waiting-room listener. It is no valid key name.
	browsers = "(browsers)"
)

func (req *request) getAvailability(sku string) *problem {
	a, p := req.findAvailability(sku)
	if p != nil {
		return p
	}
	now := stock.TimeOf(req.server.cfg.Now())
	req.out = beginAvailability(req.out, &a, now)
	req.allowCaching(req.server.limiter.Load().availabilityCacheControl())
	if req.notModified(weakETag(req.out)) { // the ETag excludes server_time
		return nil
	}
	return req.writeJSON(http.StatusOK, append(timeField(req.out, "server_time", now), '}'))
}

func (req *request) findAvailability(sku string) (stock.Availability, *problem) {
	if a, ok := req.scope.core.Availability(sku); ok {
		return a, nil
	}
	ctx, cancel := req.context()
	defer cancel()
	a, code := req.scope.core.RemoteAvailability(ctx, sku)
	if code != stock.OK {
		return a, &problem{code: code}
	}
	return a, nil
}

func (req *request) getVariantAvailability(sku string) *problem {
	ctx, cancel := req.context()
	defer cancel()
	a, p := req.findAvailability(sku)
	if p != nil {
		return p
	}
	view, p := req.server.variantViews.get(ctx, req.scope, &a, req.caller.Party())
	if p != nil {
		return p
	}
	if !req.reserveLarge(len(view.body)) {
		return req.outOfMemory()
	}
	req.allowCaching(req.server.limiter.Load().availabilityCacheControl())
	return req.writeView(view)
}

// writeView does not use writeJSON, which would make the shared body the buffer of a later request.
func (req *request) writeView(view *variantView) *problem {
	if !req.notModified(view.etag) {
		req.write(http.StatusOK, contentJSON, view.body)
	}
	return nil
}

// variantView is a response with the availability of a SKU's variants.
type variantView struct {
	key viewKey
	// done is closed when the build has ended. After that, body is nil only if the build failed.
	done    chan struct{}
	body    []byte
	etag    string
	expires time.Time
	// party has taken reserved bytes of variantViews.memory.
	party    string
	reserved int64
	// receivers counts the browsers to which body is being sent. variantViews.mu guards it.
	receivers int
}

// viewKey includes the setting public, so that browsers never get the view of a private SKU that
// had the name before.
type viewKey struct {
	sku            string
	shadow, public bool
}

// variantViews caches the views of a node. Requests remove the expired ones.
type variantViews struct {
	now      func() time.Time
	maxBytes int64
	memory   share.Pool

	mu    sync.Mutex               // guards the fields below
	byKey map[viewKey]*variantView // built, or being built
	built []*variantView           // in the order in which they expire
}

func newVariantViews(cfg *Config) *variantViews {
	return &variantViews{now: cfg.Now, maxBytes: cfg.MaxBodyMemoryBytes / 2, byKey: make(map[viewKey]*variantView)}
}

// get returns a fresh view. If another request fails to build it, this request tries in turn,
// because the cause may have been that request's timeout or share.
func (c *variantViews) get(ctx context.Context, sc *scope, a *stock.Availability, party string) (*variantView, *problem) {
	for {
		view, isNew := c.find(viewKey{a.SKU, sc.shadow, a.Public}, party)
		if isNew {
			return view, c.build(ctx, sc.core, view, int64(a.Variants))
		}
		select {
		case <-view.done:
		case <-ctx.Done():
			return nil, overloaded(boundVariantViews)
		}
		if view.body != nil {
			return view, nil
		}
	}
}

// find returns the view for key. If it is new, the caller must build it.
func (c *variantViews) find(key viewKey, party string) (view *variantView, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	for len(c.built) > 0 && !now.Before(c.built[0].expires) {
		c.removeLocked(c.built[0])
		c.built[0] = nil
		c.built = c.built[1:]
	}
	if known := c.byKey[key]; known != nil {
		return known, false
	}
	view = &variantView{key: key, party: party, done: make(chan struct{})}
	c.byKey[key] = view
	return view, true
}

func (c *variantViews) removeLocked(view *variantView) {
	delete(c.byKey, view.key)
	c.memory.Return(view.party, view.reserved)
}

func (c *variantViews) build(ctx context.Context, core Core, view *variantView, variants int64) *problem {
	defer c.endBuild(view)
	if !c.reserve(view, variantViewBytes+variants*typicalVariantBytes) {
		return overloaded(boundVariantViews)
	}
	all, code := core.VariantAvailability(ctx, view.key.sku)
	if code != stock.OK {
		return &problem{code: code}
	}
	b := append(make([]byte, 0, view.reserved), `{"variants":{`...)
	for i, name := range all.Names {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendInt(append(appendString(b, name), ':'), all.Available[i], 10)
	}
	b = append(b, '}', '}')
	if !c.reserve(view, int64(cap(b))-view.reserved) {
		return overloaded(boundVariantViews)
	}
	view.body = b
	view.etag = weakETag(b)
	return nil
}

func (c *variantViews) reserve(view *variantView, n int64) bool {
	if !c.memory.Take(view.party, n, c.maxBytes) {
		return false
	}
	view.reserved += n
	return true
}

func (c *variantViews) endBuild(view *variantView) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer close(view.done)
	if view.body == nil {
		c.removeLocked(view)
		return
	}
	view.expires = c.now().Add(variantViewLifetime)
	c.built = append(c.built, view)
}

// beginSending counts a view once for all the browsers that receive it, because a slow one keeps it
// in memory after it has expired. If the result is true, endSending must follow.
func (c *variantViews) beginSending(view *variantView) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if view.receivers == 0 && !c.memory.Take(browsers, view.reserved, c.maxBytes) {
		return false
	}
	view.receivers++
	return true
}

func (c *variantViews) endSending(view *variantView) {
	c.mu.Lock()
	defer c.mu.Unlock()
	view.receivers--
	if view.receivers == 0 {
		c.memory.Return(browsers, view.reserved)
	}
}
