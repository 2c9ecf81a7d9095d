package conformance

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"holdfast/api/operator"
	"holdfast/bench/fleet/child"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
)

// The timeouts are long, so that only a fault ends an attempt or a call.
const (
	callTimeout    = 2 * time.Minute
	attemptTimeout = 50 * time.Second
	// impatientTimeout is the attempt timeout of the client "impatient".
	impatientTimeout = time.Second
)

const wrongKey = "not-a-key-of-this-cluster"

// report collects what happens in one scenario. It is safe for concurrent use.
type report struct {
	mu                   sync.Mutex
	findings, transcript []string
}

func (r *report) logf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.transcript = append(r.transcript, fmt.Sprintf(format, args...))
}

func (r *report) failf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.findings = append(r.findings, fmt.Sprintf(format, args...))
}

// result returns the findings, or "" if the scenario has passed.
func (r *report) result() (findings, transcript string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.findings, "\n"), strings.Join(r.transcript, "\n")
}

// player performs one run of a scenario. Only the test's goroutine uses it.
type player struct {
	report
	t       *testing.T
	cluster *sdktest.Cluster
	driver  *driver
	proxy   *proxy
	ledger  *ledger

	prefix     string // of the names of SKUs and clients
	variables  object
	opened     map[string]bool
	background map[string]*pendingCall
}

var plays atomic.Int64

// play runs a scenario. A scenario expects only its injected faults, but a busy machine can cause
// an election or a real 503. If a step of a disturbed run fails, play repeats the scenario with new
// SKUs and clients. A ledger that contradicts a completed run is a fault whatever has happened.
func play(t *testing.T, c *sdktest.Cluster, d *driver, s *scenario, variables object) (findings, transcript string) {
	const maxRuns = 5
	for run := 1; ; run++ {
		before := leadership(t, c)
		p, completed := playOnce(t, c, d, s, variables)
		findings, transcript = p.result()
		// A scenario that kills a node is always disturbed, and is written for that.
		if completed || s.Alone || run == maxRuns || (!p.proxy.nodeFailed.Load() && leadership(t, c) == before) {
			return findings, transcript
		}
		t.Logf("the cluster was disturbed, so this run does not count:\n%s", findings)
	}
}

// leadership returns a text that changes with every election.
func leadership(t *testing.T, c *sdktest.Cluster) (terms string) {
	shards, err := operator.Shards(waittest.Context(t), c.Nodes[0].Retrying)
	must(t, err)
	for _, s := range shards {
		terms += fmt.Sprintln(s.ID, s.Term, s.Leader)
	}
	return terms
}

// playOnce runs the steps of a scenario up to the first failure, and then checks the ledger.
func playOnce(t *testing.T, c *sdktest.Cluster, d *driver, s *scenario, variables object) (p *player, completed bool) {
	p = &player{
		t: t, cluster: c, driver: d, ledger: newLedger(), prefix: fmt.Sprintf("s%d-", plays.Add(1)),
		opened: make(map[string]bool), background: make(map[string]*pendingCall),
	}
	p.proxy = startProxy(t, c.Nodes, &p.report)
	p.variables = object{
		"prefix": p.prefix, "identity_file": c.IdentityKey + "\n",
		"soon": time.Now().Add(55 * time.Second).UTC().Format("2006-01-02T15:04:05.000Z"),
	}
	p.createSKUs(s.SKUs)
	p.addPromotions(s.Promotions)
	maps.Copy(p.variables, p.expand(variables).(object))
	for i := range s.Steps {
		p.logf("step %d", i+1)
		if err := p.step(&s.Steps[i]); err != nil {
			p.failf("step %d: %v", i+1, err)
			break
		}
	}
	for _, n := range c.Nodes {
		if c.LiveNode(n.ID) == nil {
			n.Restart()
			c.AwaitSettled()
		}
	}
	findings, _ := p.result()
	if err := p.audit(s); err != nil {
		p.failf("%v", err)
	}
	return p, findings == ""
}

func (p *player) createSKUs(skus map[string]object) {
	for alias, settings := range skus {
		body := p.expand(settings).(object)
		name := p.prefix + cmp.Or(text(body, "name"), alias)
		p.ledger.log.AddSKUs(skuOf(name, body))
		p.ledger.skus[name], p.variables[alias] = alias, name
		delete(body, "name")
		delete(body, "mutable")
		delete(body, "entries")
		must(p.t, p.cluster.Nodes[0].Retrying.CallAdmin(waittest.Context(p.t), http.MethodPut, "/v1/skus/"+url.PathEscape(name), body, new(object)))
	}
}

// audit waits for the participants of carts and for the database, because both lag behind the
// responses. After a failure it does not wait, because the ledger may never match.
func (p *player) audit(s *scenario) error {
	ctx, node := waittest.Context(p.t), p.cluster.Nodes[0]
	if findings, _ := p.result(); findings != "" {
		return p.ledger.checkCounters(ctx, node, nil)
	}
	checkCounters := func() error { return p.ledger.checkCounters(ctx, node, p.expand(s.Ledger)) }
	err := checkCounters()
	if err != nil && p.ledger.hasCarts {
		err = eventually(checkCounters)
	}
	if err != nil {
		return err
	}
	return eventually(func() error { return p.ledger.checkDatabase(ctx, node, s.Refunds) })
}

// eventually is like waittest.UntilNil, but returns the last error, so that the scenario can fail
// with its transcript.
func eventually(check func() error) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(callTimeout); ; <-tick.C {
		if err := check(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

func (p *player) expand(value any) any {
	return expand(value, func(path string) any {
		found := at(p.variables, path)
		if found == nil {
			p.failf("$%s has no value", path)
		}
		return found
	})
}

// step runs one step, and then checks its requests.
func (p *player) step(s *step) error {
	var err error
	switch {
	case s.Call != "" && s.Background:
		return p.startInBackground(s)
	case s.Call != "" && s.Repeat:
		err = eventually(func() error { return p.call(s) })
	case s.Call != "":
		err = p.call(s)
	case s.Together != nil:
		err = p.together(s)
	case s.Await != "":
		return p.finish(s, p.background[s.Await])
	case s.Deliver:
		return p.matchResponse(s, p.proxy.deliver)
	case s.Browser != nil:
		return p.matchResponse(s, func() (*response, error) { return p.joinAsBrowser(p.expand(s.Browser)) })
	default:
		return errors.New("a step needs call, together, await, deliver or browser")
	}
	return cmp.Or(err, p.checkRequests(s))
}

func (p *player) setPlan(s *step, timeout time.Duration) {
	faultNamed := func(name string) string {
		name = fmt.Sprint(p.expand(name))
		if _, ok := faults[name]; !ok {
			p.t.Fatalf("there is no fault %q", name)
		}
		return name
	}
	next := plan{then: faultNamed(cmp.Or(s.Then, "pass")), onlyGroups: s.OnlyGroups, timeout: timeout}
	for _, name := range s.Faults {
		next.faults = append(next.faults, faultNamed(name))
	}
	p.proxy.setPlan(next)
}

func (p *player) checkRequests(s *step) error {
	plan, sent := p.proxy.progress()
	switch {
	case len(plan.faults) > 0 && plan.onlyGroups:
		return errors.New("the client did not group concurrent calls")
	case len(plan.faults) > 0:
		return fmt.Errorf("the client stopped after %d requests, before the fault %s", len(sent), plan.faults[0])
	case s.Requests != nil && len(sent) != *s.Requests:
		return fmt.Errorf("the client sent %d requests, want %d", len(sent), *s.Requests)
	}
	return mismatch("sent", sent[:min(len(sent), len(s.Sent))], p.expand(s.Sent))
}

// call runs one call. On a slow machine, a short deadline can pass before the client has sent
// anything. The call is then repeated with more time.
func (p *player) call(s *step) error {
	for timeout := timeoutOf(s); ; timeout *= 2 {
		p.setPlan(s, timeout)
		started := time.Now()
		call, err := p.start(s, timeout)
		if err != nil {
			return err
		}
		result, err := p.await(s, call)
		if err != nil {
			return err
		}
		_, sent := p.proxy.progress()
		if tooSlow := s.Then != "" && len(sent) == 0 && result["outcome"] == "not_executed"; !tooSlow || time.Since(started) < timeout/2 {
			return p.match(s, result)
		}
	}
}

func timeoutOf(s *step) time.Duration {
	ms, _ := s.With["timeout_ms"].(int)
	return cmp.Or(time.Duration(ms)*time.Millisecond, callTimeout)
}

// startInBackground returns when the call's faults have happened.
func (p *player) startInBackground(s *step) error {
	p.setPlan(s, timeoutOf(s))
	call, err := p.start(s, timeoutOf(s))
	if err != nil {
		return err
	}
	p.background[s.As], p.variables[s.As] = call, object{"id": call.fields["id"]}
	return eventually(func() error {
		if plan, _ := p.proxy.progress(); plan.unfinished > 0 {
			return fmt.Errorf("the client sent no request for the faults %v", plan.faults)
		}
		return nil
	})
}

// together starts all calls before any request gets its response, so that a client can group them.
func (p *player) together(s *step) error {
	p.setPlan(s, callTimeout)
	resume := p.proxy.pause()
	defer resume()
	var steps []*step
	var calls []*pendingCall
	var subjects []any
	for i := range s.Together {
		for _, it := range p.repetitions(&s.Together[i]) {
			p.variables["it"] = it
			subjects = append(subjects, it)
			p.variables["i"] = float64(len(calls))
			call, err := p.start(&s.Together[i], callTimeout)
			if err != nil {
				return err
			}
			steps, calls = append(steps, &s.Together[i]), append(calls, call)
		}
	}
	// This call needs no request. Its result shows that the driver has read all earlier lines.
	last := object{"op": "identity_token", "client": p.prefix + "shop", "secret": p.cluster.IdentityKey, "user": "ada", "sku": "lamp"}
	if _, err := p.driver.await(p.driver.send(last)); err != nil {
		return err
	}
	resume()
	var first error
	stored := make(object)
	for i, call := range calls { // All results are needed for the ledger.
		p.variables["it"] = subjects[i]
		first = cmp.Or(first, p.finish(steps[i], call))
		if name := steps[i].As; name != "" && steps[i].Times > 0 {
			stored[name] = append(list(stored, name), p.variables[name])
		}
	}
	maps.Copy(p.variables, stored)
	return first
}

// repetitions returns the value of $it for each call of a step within together.
func (p *player) repetitions(s *step) []any {
	if s.Each != "" {
		return list(p.variables, s.Each)
	}
	return make([]any, max(1, s.Times))
}

// start sends the call of a step to the driver.
func (p *player) start(s *step, timeout time.Duration) (*pendingCall, error) {
	client := cmp.Or(s.Client, "shop")
	if err := p.open(client); err != nil {
		return nil, err
	}
	fields := p.expand(s.With).(object)
	fields["op"] = s.Call
	fields["client"] = p.prefix + client
	fields["timeout_ms"] = timeout.Milliseconds()
	if s.Sign != nil {
		fields["headers"] = p.sign(s.Sign, text(fields, "payload"))
	}
	return p.send(fields), nil
}

func (p *player) send(fields object) *pendingCall {
	markedKey := ""
	if fields["retry"] == true {
		markedKey = text(fields, "key")
	}
	p.proxy.noteCall(markedKey)
	call := p.driver.send(fields)
	p.logf("> %s", show(fields))
	return call
}

// open creates one of the scenario's clients when it is first used.
func (p *player) open(client string) error {
	if p.opened[client] {
		return nil
	}
	p.opened[client] = true
	nodes := p.proxy.public
	key := p.cluster.OrderKey
	timeout := attemptTimeout
	switch client {
	case "shop", "restarted":
	case "ops":
		key = p.cluster.AdminKey
	case "intruder":
		key = wrongKey
	case "impatient":
		timeout = impatientTimeout
	case "offline":
		nodes = closedPorts(p.t, 2)
	case "half-offline":
		nodes = append(closedPorts(p.t, 2), nodes[0])
	default:
		p.t.Fatalf("there is no client %q", client)
	}
	return p.finish(&step{}, p.send(object{
		"op": "open", "client": p.prefix + client, "nodes": urlsOf(nodes), "admin_nodes": urlsOf(p.proxy.admin),
		"api_key": key, "attempt_timeout_ms": timeout.Milliseconds(),
	}))
}

func closedPorts(t *testing.T, count int) []string {
	addrs, err := child.FreeAddrs(count)
	must(t, err)
	return addrs
}

func urlsOf(addrs []string) (urls []string) {
	for _, addr := range addrs {
		urls = append(urls, "http://"+addr)
	}
	return urls
}

func (p *player) finish(s *step, call *pendingCall) error {
	result, err := p.await(s, call)
	if err != nil {
		return err
	}
	return p.match(s, result)
}

// await logs the result of a call. If the step allows it, await resolves an unknown outcome once.
func (p *player) await(s *step, call *pendingCall) (object, error) {
	result, err := p.driver.await(call)
	if err != nil {
		return nil, err
	}
	line := show(result)
	p.logf("< %s", line)
	if containsAny(line, secretsOf(p.cluster)) {
		p.failf("the result of call %v contains the API key", result["id"])
	}
	p.ledger.record(call.fields, result)
	if s.Resolve && result["outcome"] == "unknown" {
		resolve := object{"op": "resolve", "client": call.fields["client"], "call": result["id"], "timeout_ms": callTimeout.Milliseconds()}
		return p.await(&step{}, p.send(resolve))
	}
	return result, nil
}

func secretsOf(c *sdktest.Cluster) []string { return []string{c.OrderKey, c.AdminKey, wrongKey} }

// match checks a result and stores it. The default outcome is success.
func (p *player) match(s *step, result object) error {
	_, p.variables["sent"] = p.proxy.progress()
	if s.As != "" {
		p.variables[s.As] = result
	}
	want, _ := p.expand(s.Want).(object)
	if want["outcome"] == nil && result["outcome"] != nil {
		if err := mismatch("result.outcome", result["outcome"], "ok|accepted"); err != nil {
			return err
		}
	}
	return mismatch("result", result, want)
}

// matchResponse checks a request that the suite itself sends to a node.
func (p *player) matchResponse(s *step, send func() (*response, error)) error {
	r, err := send()
	if err != nil {
		return err
	}
	p.logf("  the node responded with %d %s", r.status, r.body)
	return p.match(s, r.result())
}

// joinAsBrowser presents an identity token to the waiting-room listener.
func (p *player) joinAsBrowser(join any) (r *response, err error) {
	address := p.cluster.WaitingRoom() + "/v1/queues/" + url.PathEscape(text(join, "sku")) + "/tickets"
	err = eventually(func() error {
		req, err := http.NewRequestWithContext(p.t.Context(), http.MethodPost, address, strings.NewReader(show(object{"identity_token": at(join, "token")})))
		must(p.t, err)
		req.Header.Set("Content-Type", "application/json")
		r, err = roundTrip(req)
		if err == nil && (r.status == http.StatusTooManyRequests || r.status >= http.StatusInternalServerError) {
			err = fmt.Errorf("the waiting room responds with %s", r.body)
		}
		return err
	})
	return r, err
}

// sign returns the headers that the relay would send.
func (p *player) sign(s *signature, payload string) object {
	const id = "k7m2q-2-6-1-0_k7m2q-2-6-1-0"
	sent := time.Now().Add(-s.Age)
	signatures := slices.Clone(s.Secrets)
	for i, secret := range s.Secrets {
		hook, err := webhooks.NewWebhook(secret)
		must(p.t, err)
		signatures[i], err = hook.Sign(id, sent, []byte(cmp.Or(s.Payload, payload)))
		must(p.t, err)
	}
	return object{"webhook-id": id, "webhook-timestamp": fmt.Sprint(sent.Unix()), "webhook-signature": strings.Join(signatures, " ")}
}
