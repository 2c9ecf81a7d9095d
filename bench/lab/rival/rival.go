// Package rival implements adapter.Target for the systems with which Holdfast is compared.
//
// [Redis] and [Postgres] only place orders; start there. [RedisOrders] and [PostgresCarts] also
// have carts, payments and expiry. Each starts temporary servers, or uses an existing server and
// removes its data there at the end.
package rival

// Options configure a rival.
type Options struct {
	Dir          string // parent of temporary directories; empty means the system's
	Connections  int    // connections to keep open
	Replicated   bool   // start replicas too, and reply only when a replica has the order
	AutoPipeline bool   // for Redis: send concurrent requests as one pipeline
}
