// Package api serves Holdfast's HTTP API: orders on the public listener, SKUs and operations on the
// admin listener, queue tickets for browsers on the waiting-room listener. The contract is
// openapi.yaml; docs/reference/api.md explains it.
//
// Start reading at router.ServeHTTP. It finds the route, authorizes the caller and calls a handler
// such as request.placeOrder. A handler decodes the input, calls the Core and encodes the outcome.
// To fail a request, the handler returns a *problem and ServeHTTP writes it. Package transport
// owns the connections, and calls the same router for HTTP/1 and HTTP/2.
//
// New lists the tables of routes. Each table is in the file of its feature, such as orders.go or
// skus.go. All handlers share input.go for headers and bodies, scan.go and decode.go for reading
// JSON, encode.go for writing it, and problem.go for the table of error codes.
//
// Invariants:
//
//   - 2xx means executed. 307, 4xx and 503 mean not executed. After 500 and 504 it is unknown.
//   - Malformed input never reaches the Core, and every rejection is counted in a metric.
//   - Headers, bodies, total body memory, connections, streams and waiting times are all bounded.
//   - A request reaches either real or shadow SKUs, never both; see scope.go.
//   - Logs and spans never contain SKUs, users, keys or request bodies.
package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/time/rate"

	"holdfast/api/transport"
	"holdfast/cluster/cart"
	"holdfast/cluster/meta"
	"holdfast/cluster/search"
	"holdfast/internal/share"
)

// Values of the "listener" metric label.
const (
	publicName      = "public"
	adminName       = "admin"
	waitingRoomName = "waiting_room"
)

// Server serves the public, the admin and the waiting-room listener.
type Server struct {
	cfg                        Config
	metrics                    *metrics // those of the real scope
	public, admin, waitingRoom *router
	requestLog                 *requestLogger
	anonymousSpans             *rate.Limiter
	real, shadow               *scope
	diversion                  *diversion
	limiter                    atomic.Pointer[limiter]
	*queueService
	verify cart.Verifier // Server.verifiedTicket; a method value would allocate for each cart
	// bodyMemory + spareMemory is the sum of request.reserved over all requests in flight.
	bodyMemory     share.Pool
	spareMemory    share.Pool // only for the ops of batches
	partitionHints func() map[uint32]string
	explains       share.Pool // the running calls of Monitor.Explain
	promotions     promotionCache
	variantViews   *variantViews
	searcher       *search.Searcher
	readTurns      readTurns
	backingUp      atomic.Bool
	draining       atomic.Bool
	// feedWaits counts the requests that wait for events.
	feedWaits   share.Pool
	feedReaders *feedReaders
	// serving is cancelled by Drain to stop backups, profiles and waits for events.
	serving     context.Context
	stopServing context.CancelFunc
}

// New returns a server that is ready to Serve. Errors wrap ErrConfig.
func New(cfg Config) (*Server, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg}
	s.serving, s.stopServing = context.WithCancel(context.Background())
	s.queueService = newQueueService(&s.cfg)
	s.verify = s.verifiedTicket
	s.partitionHints = sync.OnceValue(s.buildPartitionHints)
	s.real = s.newScope(false)
	s.shadow = s.newScope(true)
	s.metrics = s.real.metrics
	s.limiter.Store(&limiter{Limits: meta.DefaultLimits()})
	s.variantViews = newVariantViews(&s.cfg)
	cfg.Search.Registerer = cfg.Registry
	s.searcher = search.New(cfg.Search)
	s.diversion = newDiversion()
	s.requestLog = newRequestLogger(&cfg)
	s.anonymousSpans = rate.NewLimiter(anonymousSpansPerSecond, anonymousSpansPerSecond)
	scrape := promhttp.HandlerFor(cfg.Registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
	public := slices.Concat(orderRoutes(), listingRoutes(), quoteRoutes(), queueRoutes((*request).joinAsUser),
		commonRoutes(shadowOpen))
	s.public = s.newRouter(publicName, public, cfg.MaxConns, boundConns)
	admin := slices.Concat(skuRoutes(), drawRoutes(), userRoutes(), promotionRoutes(), clusterRoutes(),
		staffRoutes(public), commonRoutes(shadowClosed), diagnosticRoutes(scrape))
	if cfg.Monitor != nil {
		admin = append(admin, monitorRoutes()...)
	}
	if cfg.Feed != nil {
		admin = append(admin, s.enableFeed())
	}
	s.admin = s.newRouter(adminName, admin, cfg.MaxAdminConns, boundAdminConns)
	s.waitingRoom = s.newRouter(waitingRoomName, waitingRoomRoutes(cfg.CheckoutURL),
		cfg.MaxWaitingRoomConns, boundWaitingRoomConns)
	s.reportCredentials()
	return s, nil
}

// newTransport returns the server of rt's connections.
func (s *Server) newTransport(rt *router, listener string, maxConns int) *transport.Server {
	labelled := prometheus.WrapRegistererWith(prometheus.Labels{"listener": listener}, s.cfg.Registry)
	cfg := transport.Config{
		MaxConns:       maxConns,
		Overloaded:     appendProblem(nil, overloaded(rt.connBound), ""),
		ForBrowsers:    rt.waitingRoom,
		HandlerTimeout: s.cfg.BodyTimeout + MaxTimeout,
		IdleTimeout:    s.cfg.IdleTimeout,
		TrustedProxies: s.cfg.TrustedProxies,
		Registerer:     prometheus.WrapRegistererWithPrefix(metricPrefix, labelled),
		Logger:         s.cfg.Logger,
	}
	if s.cfg.Certificate != nil {
		cfg.TLS = s.cfg.Certificate.ServerConfig()
	}
	return transport.NewServer(rt, cfg)
}

// Public returns the handler of the public listener.
func (s *Server) Public() http.Handler { return s.public }

// Admin returns the handler of the admin listener.
func (s *Server) Admin() http.Handler { return s.admin }

// WaitingRoom returns the handler of the waiting-room listener.
func (s *Server) WaitingRoom() http.Handler { return s.waitingRoom }

// Serve serves and then closes the listeners; waitingRoom may be nil. It returns nil after
// Shutdown. If one listener fails, Serve closes the others and returns the error.
func (s *Server) Serve(public, admin, waitingRoom net.Listener) error {
	listeners := map[*router]net.Listener{s.public: public, s.admin: admin, s.waitingRoom: waitingRoom}
	return s.onAllListeners("serve", func(rt *router) error {
		l := listeners[rt]
		if l == nil {
			return nil
		}
		rt.loopback.Store(isLoopback(l.Addr()))
		return rt.transport.Serve(l)
	})
}

// Drain fails the readiness probe, rejects new commands with 503 draining, and stops backups and
// profiles. Reads and commands in flight continue.
func (s *Server) Drain() {
	s.draining.Store(true)
	s.stopServing()
	s.metrics.draining.Set(1)
}

// AwaitKeptConns lets the clients of a draining server retire their idle HTTP/1 connections. If
// Shutdown closed one just as a request was sent on it, the client could not know the outcome. So
// each connection gets the chance to carry one more request, whose response closes it.
// AwaitKeptConns returns when none is left, when none has been used for grace, or when ctx ends.
// HTTP/2 needs no wait, because GOAWAY tells the client which requests were not executed.
func (s *Server) AwaitKeptConns(ctx context.Context, grace time.Duration) {
	const pollsPerGrace = 50
	for before, quiet := 0, 0; quiet < pollsPerGrace; quiet++ {
		idle := s.public.transport.IdleConns() + s.admin.transport.IdleConns() + s.waitingRoom.transport.IdleConns()
		if idle == 0 {
			return
		}
		if idle != before {
			before = idle
			quiet = 0
		}
		select {
		case <-time.After(grace / pollsPerGrace):
		case <-ctx.Done():
			return
		}
	}
}

// Shutdown drains, closes the listeners and waits for requests in flight. If ctx ends first,
// Shutdown closes their connections and returns the context's error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.Drain()
	defer s.closeQueues()
	return s.onAllListeners("shutdown", func(rt *router) error { return rt.transport.Shutdown(ctx) })
}

func (s *Server) closeQueues() {
	s.real.queues.Close()
	s.shadow.queues.Close()
}

// onAllListeners runs f concurrently for each listener. If f fails, all connections are closed.
func (s *Server) onAllListeners(op string, f func(*router) error) error {
	routers := [...]*router{s.public, s.admin, s.waitingRoom}
	var errs [len(routers)]error
	var wg sync.WaitGroup
	for i, rt := range routers {
		wg.Go(func() {
			if err := f(rt); err != nil && !errors.Is(err, http.ErrServerClosed) {
				errs[i] = fmt.Errorf("api: %s: %w", op, err)
				for _, rt := range routers {
					rt.transport.Close()
				}
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs[:]...)
}

// reportCredentials logs the keys and the certificate, and exports the certificate's expiry.
func (s *Server) reportCredentials() {
	if keys := s.cfg.Keys; keys != nil {
		keys.Log(s.cfg.Logger)
	}
	expiry := func() float64 { return 0 }
	if cert := s.cfg.Certificate; cert != nil {
		cert.Log(s.cfg.Logger)
		expiry = func() float64 { return float64(cert.NotAfter().Unix()) }
	}
	s.cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: metricPrefix + "certificate_not_after_timestamp_seconds", Help: "Expiry of the TLS certificate; 0 without TLS.",
	}, expiry))
}
