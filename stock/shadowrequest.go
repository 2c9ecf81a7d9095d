// This file lists the SKU names in each request that a client can send with a shadow key.

package stock

import "reflect"

// shadowable is a request with names. toShadow must not write through a pointer or a slice, because
// its receiver is a shallow copy.
type shadowable interface {
	Request
	toShadow()
}

// ShadowRequest returns r with the names of shadow SKUs, and leaves r unchanged. It reports false
// if the result could reach a real ledger, because r has a real order ID or lacks toShadow.
func ShadowRequest(r Request) (Request, bool) {
	if _, hasNames := r.(shadowable); !hasNames {
		return r, IsShadowRequest(r)
	}
	clone := reflect.New(reflect.TypeOf(r).Elem())
	clone.Elem().Set(reflect.ValueOf(r).Elem())
	renamed := clone.Interface().(shadowable)
	renamed.toShadow()
	return renamed, IsShadowRequest(renamed)
}

func (c *Place) toShadow()        { c.SKU = ShadowName(c.SKU) }
func (c *Fence) toShadow()        { c.SKU = ShadowName(c.SKU) }
func (c *Update) toShadow()       { c.SKU = ShadowName(c.SKU) }
func (c *Adjust) toShadow()       { c.SKU = ShadowName(c.SKU) }
func (c *Freeze) toShadow()       { c.SKU = ShadowName(c.SKU) }
func (c *Delete) toShadow()       { c.SKU = ShadowName(c.SKU) }
func (c *SubmitDraw) toShadow()   { c.SKU = ShadowName(c.SKU) }
func (q *GetOutcome) toShadow()   { q.SKU = ShadowName(q.SKU) }
func (q *ListOrders) toShadow()   { q.SKU = ShadowName(q.SKU) }
func (q *SyncQueue) toShadow()    { q.SKU = ShadowName(q.SKU) }
func (q *GetSKU) toShadow()       { q.SKU = ShadowName(q.SKU) }
func (q *GetShortfall) toShadow() { q.SKU = ShadowName(q.SKU) }
func (q *GetDraw) toShadow()      { q.SKU = ShadowName(q.SKU) }
func (q *FindRefunds) toShadow()  { q.Shadow = true }

func (c *Create) toShadow() {
	c.Spec.SKU, c.Spec.Pools = ShadowName(c.Spec.SKU), c.Spec.Pools.Renamed(ShadowName)
}

func (c *Upsert) toShadow() {
	c.SKU = ShadowName(c.SKU)
	if c.Patch.Pools != nil {
		c.Patch.Pools = new(c.Patch.Pools.Renamed(ShadowName))
	}
}

func (c *Return) toShadow() {
	if c.SKU != "" {
		c.SKU = ShadowName(c.SKU)
	}
}

// Renamed applies ShadowName or PublicName to each pool.
func (p Pools) Renamed(rename func(string) string) Pools {
	names := p.Names()
	for i, name := range names {
		names[i] = rename(name)
	}
	return PoolsOf(names...)
}
