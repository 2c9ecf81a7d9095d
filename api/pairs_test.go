package api

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/waitingroom"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/racetest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// feature is something that a sale can use. Unless it is a setting, a step of trial uses it.
type feature struct {
	// bit is 0 if the table of exclusions does not know the feature, so it must work with all.
	bit stock.Features
	// A value of the type time.Duration is a time that far in the future.
	setting string
	value   any
	// brings names the features without which a trial would not exercise this one.
	brings string
}

var features = map[string]feature{
	"hold":          {stock.FeatureHold, "mode", "hold", ""},
	"on_order":      {stock.FeatureOnOrder, "mode", "on_order", ""},
	"on_payment":    {stock.FeatureOnPayment, "mode", "on_payment", ""},
	"limit":         {stock.FeatureLimitPerUser, "limit_per_user", 4, ""},
	"closes_at":     {stock.FeatureClosesAt, "closes_at", time.Hour, ""},
	"late_payment":  {stock.FeatureLatePayment, "late_payment_ms", 600_000, ""},
	"queue":         {stock.FeatureQueue, "queue", true, ""},
	"raffle":        {stock.FeatureRaffle, "allocation", "raffle", "entry"},
	"by_score":      {stock.FeatureByScore, "allocation", "score", "entry"},
	"draw_at":       {stock.FeatureDrawAt, "draw_at", 2 * time.Second, ""},
	"window":        {stock.FeatureWindow, "window_ms", 1000, ""},
	"public_source": {stock.FeaturePublicSource, "public_source", "dice", ""},
	"waves":         {stock.FeatureWaves, "waves", []jsonObject{{"name": "fans", "after_ms": 0, "cap": 4}}, "wave"},
	"delete_after":  {stock.FeatureDeleteAfter, "delete_after_ms", 1000, ""},
	"shadow_ttl":    {stock.FeatureShadowTTL, "shadow_ttl_ms", 7_200_000, ""},
	"opens_at":      {0, "opens_at", time.Second, ""},
	"hot":           {0, "hot", true, ""},
	"think":         {0, "think_ms", 1000, ""},
	"captcha":       {0, "captcha", true, ""},
	"max_unpaid":    {0, "max_unpaid", 1, ""},
	"public":        {0, "public", true, ""},
	"auto_freeze":   {0, "auto_freeze", jsonObject{"max_units_per_minute": 99}, ""},

	"own_hold":     {bit: stock.FeatureOwnHold},
	"score":        {bit: stock.FeatureScore},
	"wave":         {bit: stock.FeatureWave},
	"waitlist":     {bit: stock.FeatureWaitlist, brings: "entry"},
	"entry":        {bit: stock.FeatureEntry},
	"entrants":     {bit: stock.FeatureEntrants, brings: "entry"},
	"lines":        {bit: stock.FeatureLines},
	"several_skus": {bit: stock.FeatureSeveralSKUs},
	"any_of":       {bit: stock.FeatureAnyOf, brings: "variants"},
	"rise":         {bit: stock.FeatureRise},
	"swap":         {bit: stock.FeatureSwap, brings: "variants"},
	"shadow":       {bit: stock.FeatureShadow},
	"batch":        {},
	"codes":        {brings: "coupon"},
	"optional":     {brings: "lines"},
	"coupon":       {brings: "priced"},
	"variants":     {},
	"ref":          {},
	"priced":       {},
	"freeze":       {},
	"recovery":     {bit: stock.FeatureRecovery},
	"count":        {},
	"erasure":      {},
	"deletion":     {},
}

// commonSettings are those of every trial.
var commonSettings = jsonObject{"max_qty": 4, "hold_ttl_ms": 60_000, "max_hold_ms": 90_000}

func TestEveryFeatureIsPaired(t *testing.T) {
	covered := stock.FeatureCodes // A trial gives it to the coupon, and not to the goods.
	settings := maps.Clone(commonSettings)
	settings["codes"] = true
	for _, f := range features {
		covered |= f.bit
		settings[f.setting] = f.value
	}
	declared := regexp.MustCompile(`(?m)^\tFeature[A-Z]\w*`).FindAllString(docstest.Read(t, "stock/exclusion.go"), -1)
	if n := bits.OnesCount64(uint64(covered)); n != len(declared) {
		t.Errorf("package stock has %d features, and the table features has %d of them; add the others, and use them in trial", len(declared), n)
	}
	for _, s := range stock.SKUSettings() {
		if settings[s.Name] == nil {
			t.Errorf("add the setting %s to the table features", s.Name)
		}
	}
}

// Each pair of features either sells, from the order to its return, or is refused with the reason
// of a row of stock/exclusion.go.
func TestAllPairsOfFeatures(t *testing.T) {
	longtest.SkipOutsideGate(t, "runs a sale for each pair")
	racetest.Skip(t, "sequential requests")
	t.Parallel()
	names := slices.Sorted(maps.Keys(features))
	var sold, refused int
	for i, a := range names {
		s := newTwins(t)
		for _, b := range names[i:] {
			tr := &trial{s: s, sku: "shoe-" + b, other: "cap-" + b, uses: map[string]bool{}}
			if !tr.add(a) || !tr.add(b) {
				continue // They are two values of one setting.
			}
			if tr.uses["priced"] && tr.uses["optional"] {
				continue // See TestBadPricedOrders.
			}
			t.Run(a+"+"+b, tr.run)
			if tr.refused {
				refused++
			} else {
				sold++
			}
		}
		s.server.closeQueues()
	}
	t.Logf("%d features: %d sales, %d refusals", len(names), sold, refused)
}

// trial is one sale with two features, and with their requirements.
type trial struct {
	t          *testing.T
	s          *fixture
	sku, other string
	uses       map[string]bool
	bits       stock.Features
	// broken has the rows of the table that the features break. One of them must end the trial.
	broken  []*stock.Exclusion
	refused bool

	calls int
	path  string       // of the order
	lines []jsonObject // that the order must have
	total int          // what the user pays
	// coupon is the derived line that the order must have, or nil.
	coupon jsonObject
}

// add returns false if the trial has another value of the feature's setting.
func (tr *trial) add(name string) bool {
	f := features[name]
	for used := range tr.uses {
		if used != name && f.setting != "" && features[used].setting == f.setting {
			return false
		}
	}
	tr.uses[name] = true
	tr.bits |= f.bit
	for other := range strings.FieldsSeq(f.brings) {
		tr.add(other)
	}
	return true
}

// complete adds what the table requires, so that a pair is refused only if nothing can help it.
func (tr *trial) complete() {
	tr.add("hold")
	names := slices.Sorted(maps.Keys(features))
	for before := 0; before != len(tr.uses); {
		before = len(tr.uses)
		tr.broken = nil
		for _, used := range slices.Sorted(maps.Keys(tr.uses)) {
			if e := tr.bits.Conflict(features[used].bit); e != nil {
				tr.broken = append(tr.broken, e)
				if i := slices.IndexFunc(names, func(name string) bool { return features[name].bit&e.Requires != 0 }); i >= 0 {
					tr.add(names[i])
				}
			}
		}
		if tr.uses["entry"] && !tr.uses["raffle"] && !tr.uses["by_score"] {
			tr.add("waitlist")
		}
	}
	// Conflict returns only a feature's first row, but a node may notice another one earlier.
	for a := range tr.uses {
		for b := range tr.uses {
			if e := (stock.FeatureHold | features[a].bit).Conflict(features[b].bit); e != nil && e.Excludes&tr.bits != 0 {
				tr.broken = append(tr.broken, e)
			}
		}
	}
}

func (tr *trial) run(t *testing.T) {
	tr.t = t
	tr.complete()
	for _, step := range []func(){tr.create, tr.fillCart, tr.place, tr.win, tr.change, tr.pay, tr.giveBack} {
		if !tr.refused {
			step()
		}
	}
	if !tr.refused && len(tr.broken) > 0 {
		t.Errorf("%v sells, although the table has: %s %s", tr.uses, tr.broken[0].Field, tr.broken[0].Reason)
	}
}

// send skips the validation against openapi.yaml, which would take most of the time.
func (tr *trial) send(call string, body jsonObject, headers ...string) response {
	s := tr.s.using(realKey)
	if tr.uses["shadow"] && call != putPromotions && call != "POST /v1/users:erase" {
		s.key = shadowKey
	}
	call = strings.Replace(call, "{sku}", "/v1/skus/"+tr.sku, 1)
	rt, _ := s.routerFor(call)
	tr.calls++
	key, text := fmt.Sprint(tr.calls), ""
	if call == postOrder {
		key = "order"
	}
	if body != nil {
		text = string(appendValue(nil, body))
	}
	return serveRequest(tr.t, http.HandlerFunc(rt.ServeHTTP), call, text, s.withAuth(append(headers, "Idempotency-Key: "+key))...)
}

func (tr *trial) must(call string, body jsonObject, headers ...string) jsonObject {
	tr.t.Helper()
	a := tr.send(call, body, headers...)
	if a.status >= 300 {
		tr.t.Fatalf("%v: %s %v: %s", tr.uses, call, body, a.body)
	}
	return a.json(tr.t)
}

// accepts reports whether a result is no problem. A problem must have the reason of a broken row.
func (tr *trial) accepts(result jsonObject) bool {
	tr.t.Helper()
	tr.refused = result["code"] != nil
	text := fmt.Sprint(result["reason"], result["detail"])
	if strings.Contains(text, `"`+tr.sku+`", which has ranks or waves`) {
		// Package cart rewords this row.
		text = (stock.FeatureHold | stock.FeatureWaves).Conflict(stock.FeatureSeveralSKUs).Reason
	}
	if tr.refused && !slices.ContainsFunc(tr.broken, func(e *stock.Exclusion) bool { return strings.Contains(text, e.Reason) }) {
		tr.t.Fatalf("%v is refused without a row of the table: %v", tr.uses, result)
	}
	return !tr.refused
}

// trialStock is the stock of each SKU and variant.
const trialStock = 9

// variants returns the names of the SKU's variants, or the empty name.
func (tr *trial) variants() []string {
	if tr.uses["variants"] {
		return []string{"a", "b", "c"}
	}
	return []string{""}
}

func (tr *trial) withVariant(o jsonObject, variant string) jsonObject {
	if tr.uses["variants"] {
		o["variant"] = variant
	}
	return o
}

func (tr *trial) create() {
	body := maps.Clone(commonSettings)
	for name := range tr.uses {
		f := features[name]
		if d, isTime := f.value.(time.Duration); isTime {
			f.value = tr.s.clock.Now().Add(d)
		}
		if f.setting != "" {
			body[f.setting] = f.value
		}
	}
	units := trialStock
	if tr.uses["waitlist"] {
		units = 0
	}
	if tr.uses["variants"] {
		body["variants"] = []jsonObject{{"variant": "a", "group": "g", "stock": units}, {"variant": "b", "stock": units}, {"variant": "c", "stock": units}}
	} else {
		body["stock"] = units
	}
	tr.accepts(tr.send("PUT {sku}", body).json(tr.t))
	if tr.uses["several_skus"] {
		tr.must("PUT /v1/skus/"+tr.other, jsonObject{"stock": trialStock, "late_payment_ms": 600_000})
	}
	tr.s.pass(time.Second)
}

func (tr *trial) fillCart() {
	first := tr.withVariant(jsonObject{"sku": tr.sku, "qty": 2}, "a")
	if tr.uses["any_of"] {
		first = jsonObject{"sku": tr.sku, "qty": 2, "any_of": []string{"g", "c"}}
	}
	if tr.uses["ref"] {
		first["ref"] = "adult"
	}
	tr.lines = []jsonObject{first}
	if tr.uses["lines"] {
		tr.lines = append(tr.lines, tr.withVariant(jsonObject{"sku": tr.sku, "qty": 1, "ref": "child"}, "b"))
	}
	if tr.uses["several_skus"] {
		tr.lines = append(tr.lines, jsonObject{"sku": tr.other, "qty": 1})
	}
	each := listPrice
	if tr.uses["priced"] && tr.promote() {
		each /= 2
	}
	for _, line := range tr.lines {
		line["amount"] = each * qtyOf(line)
		tr.total += each * qtyOf(line)
	}
	if tr.uses["queue"] {
		text := tr.must("POST /v1/queues/"+tr.sku+"/tickets", jsonObject{"user": "ann"})["ticket"].(string)
		name := (&scope{shadow: tr.uses["shadow"]}).ledgerName(tr.sku)
		ticket, _, _ := waitingroom.NewSigner(ticketKey).Verify(name, text)
		tr.s.core.Do(tr.t.Context(), &ledger.AdvanceQueue{SKU: name, Queue: ticket.Queue, Size: 1, Close: true, Serving: stock.QueuePosition{Cohort: 1}})
		tr.lines[0]["ticket"] = text
	}
}

func qtyOf(line jsonObject) int { return line["qty"].(int) }

const listPrice = 100

// promote sets a promotion that halves the price, and reports whether it must apply.
func (tr *trial) promote() bool {
	half := jsonObject{"id": "half", "scope": "platform", "type": "discount", "percent_off": 50}
	if tr.uses["coupon"] {
		half["coupon"] = "coupon-" + tr.sku
		spec := jsonObject{"stock": 1}
		tr.coupon = jsonObject{"sku": half["coupon"], "ref": "half", "qty": 1, "amount": 0}
		if tr.uses["codes"] {
			spec = jsonObject{"codes": true, "variants": []jsonObject{{"variant": "half"}}}
			tr.coupon["variant"] = "HALF"
		}
		tr.must("PUT /v1/skus/coupon-"+tr.sku, spec)
		if tr.bits.Conflict(stock.FeatureSeveralSKUs) != nil {
			tr.coupon = nil
		}
	}
	tr.must(putPromotions, jsonObject{"promotions": []any{half}})
	return tr.coupon != nil || !tr.uses["coupon"]
}

// bodyWith returns the members that ask for the lines at their amounts.
func (tr *trial) bodyWith(lines []jsonObject) jsonObject {
	if !tr.uses["priced"] {
		return jsonObject{"lines": lines}
	}
	total := 0
	priced := editedAll(lines, func(line *jsonObject) {
		total += (*line)["amount"].(int)
		*line = maps.Clone(*line)
		delete(*line, "amount")
		(*line)["unit_price"] = listPrice
	})
	return jsonObject{"lines": priced, "codes": []string{"half"}, "expected_total": total}
}

// order sends the order, and returns it or its problem.
func (tr *trial) order(headers ...string) jsonObject {
	body := tr.bodyWith(tr.lines)
	if len(tr.lines) == 1 {
		maps.Copy(body, body["lines"].([]jsonObject)[0])
		delete(body, "lines")
	}
	if tr.uses["optional"] {
		tooMany := tr.withVariant(jsonObject{"sku": tr.sku, "ref": "more", "qty": trialStock + 1, "optional": true}, "c")
		body["lines"] = append(slices.Clone(tr.lines), tooMany)
	}
	body["user"] = "ann"
	for name, members := range map[string]jsonObject{
		"own_hold": {"hold_ttl_ms": 90_000}, "score": {"score": 7}, "wave": {"wave": "fans"}, "waitlist": {"waitlist": true},
		"batch": {"key": "order"},
	} {
		if tr.uses[name] {
			maps.Copy(body, members)
		}
	}
	if !tr.uses["batch"] {
		return tr.send(postOrder, body, headers...).json(tr.t)
	}
	result := tr.send(postBatch, jsonObject{"orders": []any{body}}, headers...).json(tr.t)
	if items, ok := result["results"].([]any); ok {
		item := items[0].(jsonObject)
		return cmp.Or(item["order"], item["problem"]).(jsonObject)
	}
	return result
}

func (tr *trial) place() {
	if tr.uses["freeze"] && tr.broken == nil {
		tr.must("POST {sku}/freeze", nil)
		wantMembers(tr.t, tr.order(), jsonObject{"code": "frozen"})
		tr.must("POST {sku}/unfreeze", nil)
	}
	var headers []string
	if tr.uses["recovery"] {
		headers = []string{recovering}
		if !tr.accepts(tr.send("POST {sku}/freeze", nil, recovering).json(tr.t)) {
			return
		}
	}
	placed := tr.order(headers...)
	if !tr.accepts(placed) {
		wantMembers(tr.t, tr.must("GET {sku}", nil), jsonObject{"held": 0, "sold": 0, "entries": 0})
		return
	}
	if tr.uses["recovery"] {
		tr.must("POST {sku}/unfreeze", nil, recovering)
	}
	wantMembers(tr.t, tr.order(), placed) // A retry takes nothing more.
	if (placed["state"] == "entered") != tr.uses["entry"] || (placed["dropped"] != nil) != tr.uses["optional"] {
		tr.t.Fatalf("%v: %v", tr.uses, placed)
	}
	tr.path = " /v1/orders/" + placed["id"].(string)
	delete(tr.withVariant(tr.lines[0], "a"), "any_of")
}

// win lets an entry become a hold.
func (tr *trial) win() {
	if tr.uses["entrants"] {
		tr.must("PATCH {sku}", jsonObject{"closes_at": tr.s.clock.Now().Add(30 * time.Minute)})
	}
	for _, variant := range tr.variants() {
		if tr.uses["waitlist"] {
			tr.must("POST {sku}/adjustments", tr.withVariant(jsonObject{"delta": trialStock, "reason": "delivery"}, variant))
		}
	}
	tr.s.pass(time.Second)
	if tr.uses["public_source"] {
		tr.must("POST {sku}/draw", jsonObject{"public_value": "six"})
		tr.s.pass(0)
	}
	tr.check(tr.unpaidState())
}

func (tr *trial) unpaidState() string {
	switch {
	case tr.uses["on_order"]:
		return "confirmed"
	case tr.uses["on_payment"]:
		return "open"
	}
	return "held"
}

func (tr *trial) change() {
	revision := 0
	for _, name := range []string{"swap", "rise"} {
		if !tr.uses[name] || tr.refused {
			continue
		}
		revision++
		lines := slices.Clone(tr.lines)
		lines[0] = maps.Clone(lines[0])
		maps.Copy(lines[0], map[string]jsonObject{"swap": {"variant": "c"}, "rise": {"qty": 3}}[name])
		before := tr.lines[0]["amount"].(int)
		after := before / qtyOf(tr.lines[0]) * qtyOf(lines[0])
		lines[0]["amount"] = after
		body := tr.bodyWith(lines)
		body["revision"] = revision
		if tr.accepts(tr.send("PATCH"+tr.path, body).json(tr.t)) {
			tr.total += after - before
			tr.lines = lines
		}
		tr.check(tr.unpaidState())
	}
}

func (tr *trial) pay() {
	for _, variant := range tr.variants() {
		if tr.uses["count"] {
			tr.must("POST {sku}/counts", tr.withVariant(jsonObject{"on_hand": trialStock, "sold_seen": 0, "counted_at": tr.s.clock.Now()}, variant))
		}
	}
	if tr.uses["erasure"] {
		tr.must("POST /v1/users:erase", jsonObject{"user": "ann"})
	}
	if tr.uses["late_payment"] {
		tr.s.pass(2 * time.Minute)
	}
	revision := tr.must("GET"+tr.path, nil)["revision"]
	paid := tr.must("POST"+tr.path+"/payments", jsonObject{"payment_id": "p", "revision": revision, "amount": tr.total})
	expired := tr.uses["late_payment"] && !tr.uses["on_order"]
	if paid["result"] != "confirmed" || (paid["late"] == true) != expired {
		tr.t.Fatalf("%v: %v", tr.uses, paid)
	}
	tr.check("confirmed")
}

// giveBack returns one unit, and then the rest.
func (tr *trial) giveBack() {
	if tr.uses["freeze"] || tr.uses["deletion"] {
		tr.must("POST {sku}/freeze", nil)
	}
	first := tr.lines[0]
	one := tr.withVariant(jsonObject{"sku": tr.sku, "ref": cmp.Or(first["ref"], ""), "qty": 1}, fmt.Sprint(first["variant"]))
	refund := tr.must("POST"+tr.path+"/return", one)["refund_amount"].(float64)
	if tr.uses["deletion"] {
		tr.must("DELETE {sku}", nil)
		if tr.uses["shadow"] { // A rehearsal leaves nothing behind.
			wantMembers(tr.t, tr.send("GET"+tr.path, nil).json(tr.t), jsonObject{"code": "order_not_found"})
			return
		}
	}
	refund += tr.must("POST"+tr.path+"/return", jsonObject{})["refund_amount"].(float64)
	if int(refund) != tr.total {
		tr.t.Errorf("%v: the refunds add up to %v, want %d", tr.uses, refund, tr.total)
	}
	tr.check("returned")
}

// check compares the order, and the counters of each SKU and variant, with the lines.
func (tr *trial) check(state string) {
	tr.t.Helper()
	order := tr.must("GET"+tr.path, nil)
	describe := func(line jsonObject) string {
		return fmt.Sprintln(line["sku"], line["variant"], line["ref"], line["qty"], line["amount"])
	}
	var got, want []string
	for _, line := range order["lines"].([]any) {
		got = append(got, describe(line.(jsonObject)))
	}
	if tr.coupon != nil {
		want = append(want, describe(tr.coupon))
	}
	units := map[any]int{}
	for _, line := range tr.lines {
		want = append(want, describe(line))
		units[line["sku"]] += qtyOf(line)
		units[line["variant"]] += qtyOf(line)
	}
	if order["state"] != state || len(got) != len(want) || !slices.Equal(distinct(got), distinct(want)) {
		tr.t.Fatalf("%v: %v, want %s with %q", tr.uses, order, state, want)
	}
	wantCounters := func(counters any, all, taken int) {
		tr.t.Helper()
		in := map[string]int{state: taken}
		wantMembers(tr.t, counters, jsonObject{"held": in["held"], "sold": in["confirmed"], "available": all - in["held"] - in["confirmed"]})
	}
	if tr.uses["several_skus"] {
		wantCounters(tr.must("GET /v1/skus/"+tr.other, nil), trialStock, 1)
	}
	if tr.uses["deletion"] && state == "returned" {
		return
	}
	wantCounters(tr.must("GET {sku}", nil), trialStock*len(tr.variants()), units[tr.sku])
	if tr.uses["variants"] {
		variants := tr.must("GET {sku}/variants", nil)["variants"].([]any)
		for i, name := range tr.variants() {
			wantCounters(variants[i], trialStock, units[name])
		}
	}
}
