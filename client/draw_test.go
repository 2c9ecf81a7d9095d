package client_test

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

// The scenario draw-verification of sdk/conformance compares the ranking with the docs' program.

// drawOf returns a draw whose entries h0, h1 and so on have these scores, and still wait.
func drawOf(seedByte byte, scores ...int32) client.Draw {
	seed := [32]byte{seedByte}
	digest := sha256.Sum256(seed[:])
	d := client.Draw{State: client.DrawDrawn, Seed: fmt.Sprintf("%x", seed), Commitment: fmt.Sprintf("%x", digest), Entries: []client.DrawEntry{}}
	for i, score := range scores {
		d.Entries = append(d.Entries, client.DrawEntry{ID: fmt.Sprint("h", i), Qty: 1, Score: score, Result: client.EntryEntered})
		digest = sha256.Sum256(fmt.Appendf(digest[:], "h%d,1,%d,,", i, score))
	}
	d.Digest = fmt.Sprintf("%x", digest)
	return d
}

// withWinners returns a copy of d in which the entries with certain scores have won.
func withWinners(d client.Draw, won func(score int32) bool) client.Draw {
	d.Entries = slices.Clone(d.Entries)
	for i, e := range d.Entries {
		if won(e.Score) {
			d.Entries[i].Result = client.EntryWon
		}
	}
	return d
}

// export exports from a server that has one entry per page, and the draw at(n) at request n.
func export(t *testing.T, at func(request int32) client.Draw) (client.Draw, error) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page := at(requests.Add(1))
		i, _ := strconv.Atoi(r.FormValue("cursor"))
		if i+1 < len(page.Entries) {
			page.NextCursor = strconv.Itoa(i + 1)
		}
		page.Entries = page.Entries[i : i+1]
		if err := json.NewEncoder(w).Encode(page); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	c := newClient(t, client.Config{AdminAddr: server.URL})
	defer c.Close()
	return c.ExportDraw(waittest.Context(t), "shoe")
}

// An entry wins with every request, so no reading of all pages is consistent until the last win.
func TestExportVerifiesWhileEntriesWin(t *testing.T) {
	t.Parallel()
	// The entry with the score -n wins before request n.
	d := drawOf(1, -2, -7, -3, -8, -11, -12)
	got, err := export(t, func(n int32) client.Draw { return withWinners(d, func(score int32) bool { return -score <= n }) })
	if err != nil {
		t.Fatal(err)
	}
	if want := withWinners(d, func(score int32) bool { return score >= -3 }); !slices.Equal(got.Entries, want.Entries) {
		t.Errorf("got %v, want %v", got.Entries, want.Entries)
	}
	if _, err := got.Verify(d.Commitment); err != nil {
		t.Error(err)
	}
}

func TestExportKeepsAnEntryThatWasPassedOver(t *testing.T) {
	t.Parallel()
	unfair := withWinners(drawOf(1, 2, 1), func(score int32) bool { return score == 1 })
	got, err := export(t, func(int32) client.Draw { return unfair })
	if err != nil {
		t.Fatal(err)
	}
	if ranking, err := got.Verify(""); !errors.Is(err, client.ErrPassedOver) || !slices.Equal(ranking, unfair.Entries) {
		t.Errorf("got %v, %v", ranking, err)
	}
}

func TestVerifyComparesEntriesOfOneVariant(t *testing.T) {
	t.Parallel()
	for winnersSize, want := range map[string]error{"41": nil, "42": client.ErrPassedOver} {
		d := withWinners(drawOf(1, 2, 1), func(score int32) bool { return score == 1 })
		d.Entries[0].Variant = "42"
		d.Entries[1].Variant = winnersSize
		digest := [32]byte{1} // the seed
		for _, text := range []string{"", "h0,1,2,,42", "h1,1,1,," + winnersSize} {
			digest = sha256.Sum256(append(digest[:], text...))
		}
		d.Digest = fmt.Sprintf("%x", digest)
		if _, err := d.Verify(""); !errors.Is(err, want) {
			t.Errorf("a winner of size %s: got %v, want %v", winnersSize, err, want)
		}
	}
}

func TestExportNoticesAChangeBetweenPages(t *testing.T) {
	t.Parallel()
	drawn, other := drawOf(1, 2, 1), drawOf(2, 2, 1)
	unfair := withWinners(drawn, func(score int32) bool { return score == 1 })
	sealed, otherValue := drawn, drawn
	sealed.State = client.DrawSealed
	sealed.Seed = ""
	otherValue.PublicValue = "7"
	for name, c := range map[string]struct {
		answers []client.Draw // the last is repeated
		want    error
	}{
		"drawn meanwhile":               {[]client.Draw{sealed, drawn}, nil},
		"a new SKU":                     {[]client.Draw{drawn, other}, client.ErrDrawChanged},
		"a new SKU after a sealed page": {[]client.Draw{sealed, other}, client.ErrDrawChanged},
		"a new SKU at the second read":  {[]client.Draw{unfair, unfair, other}, client.ErrDrawChanged},
		"a restore":                     {[]client.Draw{drawn, sealed}, client.ErrDrawChanged},
		"a restore and another value":   {[]client.Draw{drawn, otherValue}, client.ErrDrawChanged},
	} {
		got, err := export(t, func(n int32) client.Draw { return c.answers[min(int(n), len(c.answers))-1] })
		if !errors.Is(err, c.want) || (err == nil && (got.Seed != drawn.Seed || len(got.Entries) != 2)) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestParseDrawReadsOnlyWhatOtherProgramsRead(t *testing.T) {
	t.Parallel()
	for _, d := range []client.Draw{drawOf(1), drawOf(1, 0)} {
		file, _ := json.Marshal(d)
		if parsed, err := client.ParseDraw(file); err != nil || !reflect.DeepEqual(parsed, d) {
			t.Errorf("%s: got %+v, %v", file, parsed, err)
		}
	}
	file, _ := json.Marshal(drawOf(1, 0))
	for name, c := range map[string]struct {
		old, new string
		want     error
	}{
		"a second name in upper case": {`"id":"h0"`, `"id":"h9","ID":"h0"`, client.ErrDrawHash},
		"a missing score":             {`"score":0,`, ``, client.ErrDrawMalformed},
		"a fraction":                  {`"score":0`, `"score":0.0`, client.ErrDrawMalformed},
		"a missing value":             {`"public_value":"",`, ``, client.ErrDrawMalformed},
		"a null entry":                {`"entries":[`, `"entries":[null,`, client.ErrDrawMalformed},
		"another variant":             {`"variant":""`, `"variant":"42"`, client.ErrDrawHash},
		"a comma in a wave":           {`"wave":""`, `"wave":","`, client.ErrDrawMalformed},
		"a short seed":                {`"seed":"01`, `"seed":"`, client.ErrDrawMalformed},
		"invalid UTF-8":               {`"wave":"`, "\"wave\":\"\xff", client.ErrDrawMalformed},
		"a second object":             {`]}`, `]}{}`, client.ErrDrawMalformed},
		"a cut file":                  {`]}`, ``, client.ErrDrawMalformed},
		"a draw that is called off":   {`drawn`, `called_off`, client.ErrNotDrawn},
	} {
		d, err := client.ParseDraw([]byte(strings.Replace(string(file), c.old, c.new, 1)))
		if err == nil {
			_, err = d.Verify("")
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
