package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"holdfast/client"
	"holdfast/cmd/holdfast/cli"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

const markupVariant = `<img src=x onerror=alert(1)>,"ü`

// drawSizes holds a raffle with 25 entries for each of two variants, and returns its export. If the
// machine is too slow for the entry period, it starts again with a longer period.
func (r *raffle) drawSizes(b *browser) (export string) {
	const entries = 50
	ctx := waittest.Context(b.t)
	variants := []client.NewVariant{{Variant: "41", Stock: 3}, {Variant: markupVariant, Stock: 3}}
	for window := int64(100); strings.Count(export, `"id"`) < entries; window *= 2 {
		r.sku = fmt.Sprint("sneaker-", window)
		_, err := r.client.CreateSKU(ctx, client.SKUSpec{
			SKU: r.sku, Variants: variants, LimitPerUser: 1, Allocation: "raffle", WindowMS: window,
			ClosesAt: new(time.Now().Add(24 * time.Hour).Truncate(time.Second)),
		})
		b.Must(err)
		items := make([]client.BatchItem, entries)
		for i := range items {
			user := fmt.Sprint("buyer-", i)
			items[i] = client.BatchItem{Key: user, NewOrder: client.NewOrder{SKU: r.sku, User: user, Variant: variants[i%2].Variant}}
		}
		_, err = r.client.PlaceBatch(ctx, items)
		b.Must(err)
		waittest.Until(b.t, "the draw", func() bool {
			export = r.draw(b.t, cli.ExitOK, "export", r.sku)
			d := parseExport(b.t, export)
			settled := len(d.Entries) < entries || strings.Count(export, `"won"`) == 6
			return d.State == client.DrawDrawn && settled
		})
	}
	return export
}

// chooseDraws chooses files without a pause in between, and returns the state of the page.
func (b *browser) chooseDraws(commitment string, files ...string) (state string) {
	list, err := json.Marshal(files)
	b.Must(err)
	b.Eval(`%s.forEach((text) => {
		const chosen = new DataTransfer(), input = document.getElementById('file');
		chosen.items.add(new File([text], 'draw.json'));
		document.getElementById('commitment').value = %q;
		input.files = chosen.files;
		input.dispatchEvent(new Event('change'));
	})`, list, commitment)
	b.Until("the end of the check", func() bool {
		state = b.Eval("document.querySelector('main').dataset.state")
		return state != "checking"
	})
	return state
}

// The page works on a node, on another web server and from a disk, and needs no running node.
func TestDrawPage(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	t.Parallel()
	axe := browsertest.AxeSource(t)
	b := newBrowser(t)
	r := &raffle{node: launch(t, t.TempDir(), "--waiting-room", anyPort, "--shards", "1")}
	r.client = clientOf(t, r.node)
	export := r.drawSizes(b)
	draw := parseExport(t, export)
	b.Open("http://" + r.node.Ready.WaitingRoom + "/draw.html")
	r.node.Kill()
	b.CheckAccessible(axe, "no draw")
	tampered := strings.Replace(export, `"qty":1`, `"qty":2`, 1)
	for _, c := range []struct{ commitment, file, want string }{
		{draw.Commitment, export, "is verified"},
		{otherHex(draw.Commitment), export, "another commitment"},
		{"", export[:len(export)/2], "incomplete"},
		{"", strings.Replace(export, draw.Seed, otherHex(draw.Seed), 1), "seed does not match"},
		{"", strings.NewReplacer(`"entered"`, `"won"`, `"won"`, `"lost"`).Replace(export), "passed over"},
		{draw.Commitment, tampered, "do not match the digest"},
	} {
		b.chooseDraws(c.commitment, export, c.file) // The first check must not replace the verdict.
		b.Await("#verdict", c.want)
	}
	b.CheckAccessible(axe, "a changed draw")

	dir := t.TempDir()
	_, page, _ := runHere("", "draw", "page")
	b.Must(os.WriteFile(filepath.Join(dir, "draw.html"), []byte(page), 0o600))
	b.Must(os.WriteFile(filepath.Join(dir, "draw.json"), []byte(export), 0o600))
	site := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(site.Close)
	b.Open(site.URL + "/draw.html#file=//elsewhere.example/draw.json")
	b.Await("#reason", "not on this site")
	b.Eval("location.hash = 'file=missing.json'")
	b.Await("#reason", "status 404")
	b.Eval("location.hash = 'file=draw.json&order=h'")
	b.Await("#heading", "is consistent")
	b.Await("#entry", "No entry has this ID")
	b.TypeInto("#commitment", draw.Commitment)
	b.Await("#heading", "is verified")
	b.checkRanking(&draw)
	b.CheckAccessible(axe, "a verified draw")

	b.Open("file://" + filepath.Join(dir, "draw.html"))
	b.checkDrawScenario()
}

// checkRanking finds the last entry of a variant, and compares both pages with the client's ranks.
func (b *browser) checkRanking(draw *client.Draw) {
	ranking, err := draw.Ranking()
	b.Must(err)
	var want []string
	for _, e := range ranking {
		if e.Variant == markupVariant {
			want = append(want, e.ID)
		}
	}
	b.Eval("document.getElementById('order').value = ''")
	b.TypeInto("#order", strings.ToUpper(want[len(want)-1]))
	b.Await("#entry", "rank 25 of 25")
	b.Await("#entry", markupVariant)
	const ids = "#rows td:nth-child(2)"
	second := b.Text(ids)
	b.Eval("[1, 2].forEach(() => document.getElementById('previous').click())")
	if got := strings.Fields(b.Text(ids) + " " + second); !slices.Equal(got, want) {
		b.t.Errorf("ranking %v, want %v", got, want)
	}
}

// checkDrawScenario gives the page the files with which the conformance suite tests the clients.
func (b *browser) checkDrawScenario() {
	var scenario struct {
		Steps []struct {
			With struct {
				Commitment string
				Draw       map[string]any
			}
			Want struct{ Outcome string }
		}
	}
	b.Must(yaml.Unmarshal([]byte(docstest.Read(b.t, "sdk/conformance/scenarios/draw-verification.yaml")), &scenario))
	if len(scenario.Steps) == 0 {
		b.t.Fatal("the scenario has no steps")
	}
	for i, step := range scenario.Steps {
		file, err := json.Marshal(step.With.Draw)
		b.Must(err)
		state := b.chooseDraws(cmp.Or(step.With.Commitment, scenario.Steps[0].With.Commitment), string(file))
		if (state == "verified") != (step.Want.Outcome == "") {
			b.t.Errorf("step %d: %s", i+1, b.Text("#verdict"))
		}
	}
}
