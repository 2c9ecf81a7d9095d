package api

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	getDraw = "GET /v1/skus/{sku}/draw"
	// raffle is drawn one second after its first entry.
	raffle = `{"stock":2,"allocation":"raffle","window_ms":1000,"limit_per_user":5,"closes_at":"2030-01-01T00:00:00Z"}`
	// dispatch is drawn three seconds after its first entry.
	dispatch = `{"stock":1,"allocation":"score","window_ms":3000,"limit_per_user":1,"closes_at":"2030-01-01T00:00:00Z",
		"waves":[{"name":"near","after_ms":0},{"name":"far","opens_at":"2026-11-11T12:00:10Z","cap":5,"incentive":100}]}`
)

// pass advances the clock, and runs the draws, wins and losses that are due.
func (s *fixture) pass(d time.Duration) {
	s.clock.advance(d)
	s.core.RunSteps()
}

func (s *fixture) closeSale(sku string) {
	s.t.Helper()
	s.pass(time.Second)
	s.want(s.admin("PATCH /v1/skus/"+sku, fmt.Sprintf(`{"closes_at":%s}`, appendTime(nil, s.clock.log()))), 200, "")
	s.pass(0)
}

// wantDraw checks the state and the set of optional fields.
func (s *fixture) wantDraw(a response, state string, optional ...string) map[string]any {
	s.t.Helper()
	draw := s.want(a, 200, "")
	want := append(optional, "state", "commitment", "draw_at", "public_source")
	slices.Sort(want)
	if draw["state"] != state || !slices.Equal(slices.Sorted(maps.Keys(draw)), want) {
		s.t.Fatalf("got %s, want the state %s with %v", a.body, state, want)
	}
	return draw
}

func TestDrawShowsOnlyWhatItsStateAllows(t *testing.T) {
	t.Parallel()
	const get, post = "GET /v1/skus/shoe/draw", "POST /v1/skus/shoe/draw"
	log := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, log))
	s.sku("shoe", withField(raffle, "public_source", `"dice"`))
	s.wantDraw(s.admin(get, ""), "entering")
	s.place("k", `{"sku":"shoe","user":"ann"}`)
	s.wantDraw(s.admin(get, ""), "entering")
	early := s.want(s.admin(post, `{"public_value":"six"}`), 409, "invalid_state")

	s.pass(time.Second)
	s.wantDraw(s.admin(get, ""), "sealed", "digest", "entries")
	first := s.admin(post, `{"public_value":"six"}`)
	s.wantDraw(first, "drawn", "digest", "seed", "public_value")
	if again := s.admin(post, `{"public_value":"six"}`); again.body != first.body {
		t.Errorf("the repetition returns %s, want %s", again.body, first.body)
	}
	other := s.want(s.admin(post, `{"public_value":"one"}`), 409, "invalid_state")
	if early["detail"] == other["detail"] {
		t.Errorf("two causes have the detail %q", early["detail"])
	}
	s.wantDraw(s.admin(get, ""), "drawn", "digest", "entries", "seed", "public_value")

	var audited []string
	for _, r := range auditLines(t, log) {
		if r.Call == post && r.Status != 0 {
			audited = append(audited, fmt.Sprintf("%s %d", r.SKU, r.Status))
		}
	}
	if want := []string{"shoe 409", "shoe 200", "shoe 200", "shoe 409"}; !slices.Equal(audited, want) {
		t.Errorf("the audit log has %q, want %q", audited, want)
	}
}

func TestCalledOffDrawKeepsItsSeed(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", withField(raffle, "public_source", `"dice"`))
	s.place("k", `{"sku":"shoe","user":"ann"}`)
	s.closeSale("shoe")
	s.want(s.admin("POST /v1/skus/shoe/draw", `{"public_value":"six"}`), 409, "invalid_state")
	draw := s.wantDraw(s.admin("GET /v1/skus/shoe/draw", ""), "called_off", "digest", "entries")
	if got := draw["entries"].([]any)[0].(jsonObject)["result"]; got != "lost" {
		t.Errorf("the entry is %v", got)
	}
}

// The test computes the digest as a buyer would, so it fails if a page skips or repeats an entry.
func TestDrawPagesAddUpToTheDigest(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("job", dispatch)
	var ids []string
	for i := range 5 {
		ids = append(ids, s.place(fmt.Sprint(i), fmt.Sprintf(`{"sku":"job","user":"u%d","wave":"near","score":%d}`, i, i-2)))
	}
	s.want(s.public("POST /v1/orders/"+ids[4]+"/cancel", ""), 200, "")
	s.pass(3 * time.Second)
	s.place("late", `{"sku":"job","user":"late","wave":"near","waitlist":true}`)

	draw := s.want(s.admin("GET /v1/skus/job/draw?limit=2", ""), 200, "")
	seed, _ := hex.DecodeString(draw["seed"].(string))
	digest := sha256.Sum256(seed)
	if got := s.want(s.admin("GET /v1/skus/job", ""), 200, "")["commitment"]; got != hex.EncodeToString(digest[:]) {
		t.Errorf("the commitment %v is not the hash of the seed", got)
	}
	var results []string
	for page := draw; ; {
		for _, item := range page["entries"].([]any) {
			e := item.(jsonObject)
			digest = sha256.Sum256(fmt.Appendf(digest[:], "%v,%v,%v,%v,%v", e["id"], e["qty"], e["score"], e["wave"], e["variant"]))
			results = append(results, e["result"].(string))
		}
		if page["next_cursor"] == nil {
			break
		}
		page = s.want(s.admin(fmt.Sprint("GET /v1/skus/job/draw?limit=2&cursor=", page["next_cursor"]), ""), 200, "")
	}
	if got := strings.Join(results, " "); got != "entered entered entered won cancelled" {
		t.Errorf("the results are %s", got)
	}
	if draw["digest"] != hex.EncodeToString(digest[:]) || draw["public_value"] != "" {
		t.Errorf("the pages have the digest %x, and the draw is %v", digest, draw)
	}

	s.sku("other", raffle)
	for _, query := range []string{
		fmt.Sprint("other/draw?cursor=", draw["next_cursor"]), "job/draw?cursor=x",
		"job/draw?cursor=" + listCursor{ordersCursor, 1, 1}.String(),
	} {
		if got := s.want(s.admin("GET /v1/skus/"+query, ""), 400, "invalid_value")["field"]; got != "cursor" {
			t.Errorf("%s: the field is %v", query, got)
		}
	}
}

func TestEveryRankedSKUGetsAnotherSeed(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	commitments := map[any]bool{}
	for range 2 { // The repetition keeps the seeds.
		commitments[s.admin("PUT /v1/skus/a", raffle).json(t)["commitment"]] = true
		batch := `{"skus":[` + withField(raffle, "sku", `"b"`) + "," + withField(dispatch, "sku", `"c"`) + `]}`
		if a := s.admin(postSKUs, batch); strings.Contains(a.body, "problem") {
			t.Fatal(a.body)
		}
		for _, sku := range s.want(s.admin("GET /v1/skus", ""), 200, "")["skus"].([]any) {
			commitments[sku.(jsonObject)["commitment"]] = true
		}
	}
	if len(commitments) != 3 || commitments[nil] {
		t.Errorf("three SKUs have the commitments %v", commitments)
	}
}
