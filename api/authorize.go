package api

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"

	"holdfast/api/access"
	"holdfast/api/monitor/audit"
	"holdfast/internal/share"
)

// authorize checks access and writes a denial to the audit log. r is nil if no route matched.
func (req *request) authorize(r *route) *problem {
	p := req.checkAccess(r)
	if p == nil && req.scope.shadow && r != nil && r.shadow == shadowClosed {
		p = explained(forbidden, "A shadow key works only on the public listener and under /v1/skus. Use a real key for this request.")
	}
	if p == nil {
		return req.trustConnection()
	}
	p.closeConn = req.r.ContentLength != 0
	if log := req.server.cfg.Audit; log != nil {
		kind := problemTypeOf(p.code)
		log.WriteDenial(req.auditRecord(audit.Denied, kind.status, kind.name))
	}
	return p
}

// crossOrigin rejects cross-site browser requests. Commands with an empty body need no CORS
// preflight, so any web page could otherwise freeze a SKU on its visitor's machine.
var crossOrigin = http.NewCrossOriginProtection()

// checkAccess sets req.caller and checks that the caller has the role for r. Without a route, the
// admin listener needs the role admin.
func (req *request) checkAccess(r *route) *problem {
	keys := req.server.cfg.Keys
	if keys != nil {
		var ok bool
		req.caller, ok = keys.Identify(req.r.Header["Authorization"])
		if !ok {
			return noValidKey(req.r.Header["Authorization"])
		}
		req.selectScope(req.caller)
	}
	role := req.router.neededRole(r, req.caller.Role)
	// The checks for browsers pass without these headers, so a server's order skips their cost.
	fromBrowser := len(req.r.Header["Origin"]) > 0 || len(req.r.Header["Sec-Fetch-Site"]) > 0
	switch {
	case keys == nil && access.HasKey(req.r.Header["Authorization"]):
		// Ignoring the key would drop its limits: its role, its name and its shadow mark.
		return explained(unauthenticated, "This node has no --api-keys file, so it cannot verify the API key. "+
			"Start it with that file. Requests without a key act on real stock.")
	case keys != nil && !req.caller.Role.Includes(role):
		return wrongRole(req.caller.Role, role)
	case fromBrowser && crossOrigin.Check(req.r) != nil:
		return crossSiteProblem(req.r)
	case fromBrowser && keys == nil && hasRebindableOrigin(req.r):
		return fieldProblem(forbidden, "", "Without API keys, Origin must be an IP address or localhost. "+useKeys)
	case keys == nil && req.router.loopback.Load() && isRebindable(req.r.Host):
		// Browsers send no Origin with a same-origin GET, so only Host reveals DNS rebinding.
		// Other listeners may be behind a proxy that forwards legitimate host names.
		return fieldProblem(forbidden, "", "Without API keys, use an IP address or localhost as Host. "+useKeys)
	}
	return nil
}

// rejectShadowKey keeps a rehearsal out of the real queues.
func (req *request) rejectShadowKey() *problem {
	if !access.HasShadowKey(req.r.Header["Authorization"]) {
		return nil
	}
	return explained(forbidden, "The waiting-room listener serves only real SKUs. Use the shadow key on the public listener.")
}

// recognizeShadowKey selects the scope of a request that needs no key.
func (req *request) recognizeShadowKey() {
	if keys := req.server.cfg.Keys; keys != nil && !req.router.waitingRoom {
		caller, _ := keys.Identify(req.r.Header["Authorization"])
		req.selectScope(caller)
	}
}

const useKeys = "To use a host name, start the node with --api-keys."

// crossSiteProblem names the header that decided. Browsers omit Sec-Fetch-Site on plain HTTP, and
// then a proxy that replaces Host makes the shop's own page look like another site.
func crossSiteProblem(r *http.Request) *problem {
	if r.Header.Get("Sec-Fetch-Site") == "" {
		return fieldProblem(forbidden, "",
			"Origin differs from Host, and cross-site requests are not allowed. A proxy must pass on the browser's Host, with its port.")
	}
	return fieldProblem(forbidden, "",
		"Cross-site browser requests are not allowed. Send the request from your server, or from a page of the same origin.")
}

// trustConnection gives the slots of an authorized request to its caller. It rejects the request if
// the caller has used up its share of the listener.
func (req *request) trustConnection() *problem {
	if !req.conn.Trust(req.r, req.caller.Party()) {
		return overloaded(req.router.connBound).closing()
	}
	if req.scope.shadow {
		req.hasShadowSlot = req.router.shadowRequests.Take(share.Shadow, 1, req.router.maxConns)
		if !req.hasShadowSlot {
			return overloaded(req.router.connBound).closing()
		}
	}
	return nil
}

// closeIfKeyIsGone makes the first request after a reload of the keys the last of a trusted
// connection, unless it has a valid key of the connection's party. Otherwise the holder of a leaked
// key could keep the name's whole share with health probes, and lock out the key that replaces it.
func (req *request) closeIfKeyIsGone() {
	keys := req.server.cfg.Keys
	if keys == nil {
		return
	}
	identify := func() string {
		caller, _ := keys.Identify(req.r.Header["Authorization"])
		return caller.Party()
	}
	if !req.conn.Recheck(keys.Reloads(), identify) {
		req.w.Header()["Connection"] = valueClose // HTTP/2 sends GOAWAY instead
	}
}

// isAnonymous reports whether anyone could have sent the request although the listener needs keys
// or is meant for browsers.
func (req *request) isAnonymous() bool {
	if req.router.waitingRoom {
		return true
	}
	return req.server.cfg.Keys != nil && req.caller.Name == ""
}

func (req *request) isAdmin() bool {
	return req.server.cfg.Keys == nil || req.caller.Role == access.RoleAdmin
}

// hasRebindableOrigin reports whether r is a command from a web page that may use DNS rebinding.
func hasRebindableOrigin(r *http.Request) bool {
	origins := r.Header["Origin"]
	if len(origins) == 0 || r.Method == http.MethodGet || r.Method == http.MethodHead {
		return false
	}
	origin, err := url.Parse(origins[0])
	return err != nil || len(origins) > 1 || origin.Hostname() == "" || isRebindable(origin.Host)
}

// isRebindable reports whether host is a DNS name, which an attacker could point at this machine.
// An empty host is safe because browsers always send a host.
func isRebindable(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	if host == "" || name == "localhost" {
		return false
	}
	_, err := netip.ParseAddr(name)
	return err != nil
}

func isLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}
