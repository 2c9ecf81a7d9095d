package e2e

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/cmd/holdfast/cli"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

const (
	raffleEntries = 40
	raffleStock   = 9
	raffleValue   = "Zürich <7> & \"8\"" // needs UTF-8 and escapes
)

// raffle is a draw on a real node.
type raffle struct {
	node     *child.Node
	dir, sku string
	client   *client.Client
	ids      []string // of the entries
	earlyLog string   // from the creation, because the node keeps only the end of its log
}

// A buyer who distrusts the shop reproduces the winners with the program in the guide, and notices
// changed files.
func TestDrawVerify(t *testing.T) {
	longtest.SkipOutsideGate(t, "a whole sale on real processes")
	t.Parallel()
	python := guideProgram(t)
	r := &raffle{dir: t.TempDir()}
	r.node = launch(t, r.dir, "--log-level", "debug", "--log-requests", "all")
	r.client = clientOf(t, r.node)
	commitment := r.enter(t)
	if _, err := r.client.Cancel(waittest.Context(t), r.ids[3], "changed my mind"); err != nil {
		t.Fatal(err)
	}
	var sealed client.Draw
	waittest.Until(t, "the draw to be sealed", func() bool {
		sealed = parseExport(t, r.draw(t, cli.ExitOK, "export", r.sku))
		return sealed.State == client.DrawSealed
	})
	beforeDraw := r.everythingVisible(t, commitment)

	r.draw(t, cli.ExitOK, "submit", r.sku, raffleValue)
	r.draw(t, cli.ExitOK, "submit", r.sku, raffleValue)
	r.draw(t, cli.ExitFailed, "submit", r.sku, "another value")
	waittest.Until(t, "all wins, which leave at most one unit", func() bool {
		s, err := r.client.SKU(waittest.Context(t), r.sku)
		return err == nil && s.Available < 2
	})
	export := r.draw(t, cli.ExitOK, "export", r.sku)
	drawn := parseExport(t, export)
	if drawn.Digest != sealed.Digest || drawn.PublicValue != raffleValue || strings.Contains(export, "buyer") {
		t.Fatalf("the sealed digest is %s, and the export\n%s", sealed.Digest, export)
	}

	code, ranking := verifyExport(export, "--commitment", commitment)
	if printed, ok := python(t, export); code != cli.ExitOK || !ok || printed != ranking {
		t.Fatalf("exit code %d and\n%s\nbut the program prints\n%s", code, ranking, printed)
	}
	r.checkWinners(t, strings.Fields(ranking))
	if code, out := verifyExport(export, "--commitment", otherHex(commitment)); code != cli.ExitFailed || out != "" {
		t.Errorf("another commitment: exit code %d: %s", code, out)
	}
	t.Run("changed hashes", func(t *testing.T) { checkChangedInputs(t, export, python) })
	t.Run("changed results", func(t *testing.T) { checkChangedResults(t, export, ranking) })
	t.Run("secret seed", func(t *testing.T) { checkSecret(t, drawn.Seed, beforeDraw) })
}

// programRunner runs the guide's program on an export, and reports whether it succeeded.
type programRunner func(t *testing.T, export string) (stdout string, ok bool)

func guideProgram(t *testing.T) programRunner {
	// python3 can be a version manager's script, which is slower than the program itself.
	python, err := exec.Command(programtest.Find(t, "python3", "python3"), "-c", "import sys; print(sys.executable, end='')").Output()
	if err != nil {
		t.Fatal(err)
	}
	_, source, _ := strings.Cut(docstest.Read(t, "docs/guides/allocation.md"), "```python\n")
	source, _, _ = strings.Cut(source, "```")
	return func(t *testing.T, export string) (string, bool) {
		file := filepath.Join(t.TempDir(), "draw.json")
		if err := os.WriteFile(file, []byte(export), 0o600); err != nil {
			t.Fatal(err)
		}
		// -I ignores PYTHONOPTIMIZE, which would remove the assertions.
		out, err := exec.Command(string(python), "-I", "-S", "-X", "utf8", "-c", source, file).Output()
		return string(out), err == nil
	}
}

func runHere(stdin string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = cli.Run(cli.Process{Args: args, Env: slowMachine, In: strings.NewReader(stdin), Out: &out, Err: &errs})
	return code, out.String(), errs.String()
}

func verifyExport(export string, flags ...string) (code int, stdout string) {
	code, stdout, _ = runHere(export, append([]string{"draw", "verify", "-"}, flags...)...)
	return code, stdout
}

func (r *raffle) draw(t *testing.T, wantCode int, args ...string) string {
	t.Helper()
	code, out, errs := runHere("", slices.Concat([]string{"draw"}, args, []string{"--admin-addr", r.node.Ready.Admin})...)
	if code != wantCode {
		t.Fatalf("%v: exit code %d, not %d: %s%s", args, code, wantCode, out, errs)
	}
	return out
}

func parseExport(t *testing.T, export string) (d client.Draw) {
	t.Helper()
	if err := json.Unmarshal([]byte(export), &d); err != nil {
		t.Fatalf("%v: %s", err, export)
	}
	return d
}

// enter creates the SKU and its entries, and returns the commitment. If the machine is too slow for
// the entry period, it starts again with a longer period.
func (r *raffle) enter(t *testing.T) string {
	ctx := waittest.Context(t)
	for window := int64(100); ; window *= 2 {
		r.sku, r.ids = fmt.Sprint("sneaker-", window), nil
		s, err := r.client.CreateSKU(ctx, client.SKUSpec{
			SKU: r.sku, Stock: raffleStock, MaxQty: 2, LimitPerUser: 2, Allocation: "score", WindowMS: window, PublicSource: "beacon",
			ClosesAt: new(time.Now().Add(24 * time.Hour).Truncate(time.Second)),
			Waves:    []client.Wave{{Name: "a", AfterMS: new(int64(0))}, {Name: "b", AfterMS: new(int64(0)), Incentive: 5}},
		})
		if err != nil {
			t.Fatal(err)
		}
		items := make([]client.BatchItem, raffleEntries)
		for i := range items {
			items[i] = client.BatchItem{Key: fmt.Sprint("key-", i), NewOrder: client.NewOrder{
				SKU: r.sku, User: fmt.Sprint("buyer-", i), Qty: int64(1 + i/4%2), Score: int32(i%3 - 1), Wave: []string{"a", "b"}[i%2],
			}}
		}
		results, err := r.client.PlaceBatch(ctx, items)
		if err != nil {
			t.Fatal(err)
		}
		for _, result := range results {
			if result.Order != nil && result.Order.State == "entered" {
				r.ids = append(r.ids, result.Order.ID)
			}
		}
		if len(r.ids) == raffleEntries {
			r.earlyLog = r.node.Log()
			return s.Commitment
		}
	}
}

// checkWinners compares the orders with the ranking. While no order is paid, the winners are the
// best entries up to the first that does not fit.
func (r *raffle) checkWinners(t *testing.T, ranking []string) {
	if !slices.Equal(slices.Sorted(slices.Values(ranking)), slices.Sorted(slices.Values(r.ids))) {
		t.Fatalf("the ranking has %v, but the entries are %v", ranking, r.ids)
	}
	left := int64(raffleStock)
	for _, id := range ranking {
		o, err := r.client.Order(waittest.Context(t), id)
		if err != nil {
			t.Fatal(err)
		}
		if o.State != "cancelled" {
			left -= o.Qty
		}
		if wins := o.State != "cancelled" && left >= 0; wins != (o.State == "held") {
			t.Errorf("%s is %s, with %d units left", id, o.State, left)
		}
	}
}

// otherHex changes the first digit.
func otherHex(text string) string {
	if text[0] == '0' {
		return "1" + text[1:]
	}
	return "0" + text[1:]
}

// changedExport returns the export after a change.
func changedExport(t *testing.T, export string, change func(*client.Draw)) string {
	d := parseExport(t, export)
	change(&d)
	text, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Both programs reject these files, and print no ranking.
func checkChangedInputs(t *testing.T, export string, python programRunner) {
	files := map[string]string{
		"cut off":            export[:len(export)/2],
		"two draws":          export + export,
		"no public value":    strings.Replace(export, `"public_value"`, `"value"`, 1),
		"no score":           strings.Replace(export, `"score":0,`, "", 1),
		"score in two cases": strings.Replace(export, `"score":0,`, `"score":9,"Score":0,`, 1),
	}
	for name, change := range map[string]func(*client.Draw){
		"seed":       func(d *client.Draw) { d.Seed = otherHex(d.Seed) },
		"no seed":    func(d *client.Draw) { d.Seed, d.State = "", client.DrawSealed },
		"commitment": func(d *client.Draw) { d.Commitment = otherHex(d.Commitment) },
		"digest":     func(d *client.Draw) { d.Digest = otherHex(d.Digest) },
		"id":         func(d *client.Draw) { d.Entries[0].ID += "0" },
		"qty":        func(d *client.Draw) { d.Entries[1].Qty++ },
		"score":      func(d *client.Draw) { d.Entries[2].Score++ },
		"wave":       func(d *client.Draw) { d.Entries[3].Wave = "" },
		"added entry": func(d *client.Draw) {
			d.Entries = append(d.Entries, client.DrawEntry{ID: "h1", Qty: 1, Result: client.EntryWon})
		},
		"removed entry": func(d *client.Draw) { d.Entries = d.Entries[:raffleEntries-1] },
		"swapped":       func(d *client.Draw) { d.Entries[0], d.Entries[1] = d.Entries[1], d.Entries[0] },
	} {
		files[name] = changedExport(t, export, change)
	}
	if code, _ := verifyExport(changedExport(t, export, func(*client.Draw) {})); code != cli.ExitOK {
		t.Errorf("without a change: exit code %d", code)
	}
	for name, file := range files {
		code, out := verifyExport(file)
		if printed, ok := python(t, file); code != cli.ExitFailed || ok || out != "" || printed != "" {
			t.Errorf("%s: exit code %d, and the program succeeds: %t\n%s%s", name, code, ok, out, printed)
		}
	}
}

// No hash covers the results, so only the command notices these changes. It still prints the
// ranking, as the program does.
func checkChangedResults(t *testing.T, export, ranking string) {
	ids := strings.Fields(ranking)
	best, worst := ids[0], ids[len(ids)-1]
	const others = "" // all entries that a case does not name
	for name, results := range map[string]map[string]string{
		"the worst entry has won": {worst: client.EntryWon},
		"the best entry has lost": {best: client.EntryLost, others: client.EntryWon},
		"the best entry waits":    {best: client.EntryEntered, others: client.EntryWon},
	} {
		file := changedExport(t, export, func(d *client.Draw) {
			for i, e := range d.Entries {
				d.Entries[i].Result = cmp.Or(results[e.ID], results[others], e.Result)
			}
		})
		if code, out := verifyExport(file); code != cli.ExitFailed || out != ranking {
			t.Errorf("%s: exit code %d: %s", name, code, out)
		}
	}
}

// everythingVisible returns what the node shows in its API and writes for other programs, by
// source. Each source must mention the raffle, or a search in it would prove nothing.
func (r *raffle) everythingVisible(t *testing.T, commitment string) map[string][]byte {
	visible := make(map[string][]byte)
	await := func(source, mention string, read func() []byte) {
		waittest.Until(t, source+" to mention "+mention, func() bool {
			visible[source] = read()
			return bytes.Contains(visible[source], []byte(mention))
		})
	}
	admin, public := "http://"+r.node.Ready.Admin, "http://"+r.node.Ready.HTTP
	for url, mention := range map[string]string{
		admin + "/v1/skus":                             commitment,
		admin + "/v1/skus/" + r.sku:                    commitment,
		admin + "/v1/skus/" + r.sku + "/draw":          commitment,
		admin + "/v1/feed?cursor=start&limit=1000":     "order.cancelled",
		admin + "/v1/explain?order=" + r.ids[0]:        "entered",
		admin + "/v1/watch?sku=" + r.sku:               r.sku,
		admin + "/v1/audit":                            r.sku,
		admin + "/metrics":                             "holdfast_",
		public + "/v1/skus/" + r.sku + "/availability": r.sku,
		public + "/v1/orders/" + r.ids[0]:              "entered",
	} {
		await(url, mention, func() []byte { return responseBody(t, url) })
	}
	await("the database", "buyer-", func() []byte { return readFiles(t, filepath.Join(r.dir, "orders.db*")) })
	await("the audit log", r.sku, func() []byte { return readFiles(t, filepath.Join(r.dir, "audit.log")) })
	await("the log", "PUT", func() []byte { return []byte(r.earlyLog + r.node.Log()) })
	return visible
}

func responseBody(t *testing.T, url string) []byte {
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

func readFiles(t *testing.T, pattern string) (content []byte) {
	paths, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		content = append(content, data...)
	}
	return content
}

// checkSecret searches for the start of the seed in the forms in which Go prints bytes.
func checkSecret(t *testing.T, seed string, visible map[string][]byte) {
	start, err := hex.DecodeString(seed[:24])
	if err != nil {
		t.Fatal(err)
	}
	numbers := strings.Trim(fmt.Sprint(start), "[]")
	forms := []string{
		string(start), seed[:24], strings.ToUpper(seed[:24]), numbers, strings.ReplaceAll(numbers, " ", ","),
		base64.StdEncoding.EncodeToString(start), base64.URLEncoding.EncodeToString(start),
	}
	for source, content := range visible {
		for _, form := range forms {
			if bytes.Contains(content, []byte(form)) {
				t.Errorf("before the draw, %s has the seed as %q", source, form)
			}
		}
	}
}
