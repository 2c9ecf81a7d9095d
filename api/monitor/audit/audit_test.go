package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var noon = time.Date(2026, 11, 11, 12, 0, 0, 987654321, time.FixedZone("east", 3600))

func open(t testing.TB, cfg Config) *Log {
	t.Helper()
	l, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return l
}

// lines parses a log file and fails on an incomplete line.
func lines(t testing.TB, path string) []Record {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var records []Record
	for _, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
		var r Record
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatalf("%v in %q", err, line)
		}
		records = append(records, r)
	}
	return records
}

func TestRecordFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l := open(t, Config{Path: path})
	err := l.Write(Record{Time: noon, Event: Request, RequestID: "r1", KeyName: "ops", Remote: "127.0.0.1:9", Call: "PUT /v1/skus/shoe", SKU: "shoe",
		Change: json.RawMessage("{\n \"stock\": 5\n}")})
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Write(Record{Time: noon.Truncate(time.Second), Event: Response, RequestID: "r1", Call: "\n\x00\"", Status: 201}); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	want := `{"time":"2026-11-11T11:00:00.987Z","event":"request","request_id":"r1","key_name":"ops","remote":"127.0.0.1:9",` +
		`"call":"PUT /v1/skus/shoe","sku":"shoe","change":{"stock":5}}` + "\n" +
		`{"time":"2026-11-11T11:00:00.000Z","event":"response","request_id":"r1","key_name":"","remote":"","call":"\n\u0000\"","status":201}` + "\n"
	if err != nil || string(text) != want {
		t.Errorf("%v\n%s", err, text)
	}
	if stat, err := os.Stat(path); err != nil || stat.Mode().Perm() != 0o600 {
		t.Errorf("%v %v", stat.Mode(), err)
	}
}

// Rotation respects both limits and keeps the newest records exactly once.
func TestRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l := open(t, Config{Path: path, FileBytes: 1000, Files: 3})
	const n = 100
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := range n / 4 {
				if err := l.Write(Record{Time: noon, Event: Request, RequestID: fmt.Sprint(w, "-", i)}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	seen := map[string]bool{}
	for _, name := range []string{path + ".2", path + ".1", path} {
		if stat, err := os.Stat(name); err != nil || stat.Size() > 1000 {
			t.Errorf("%s: %v", name, err)
		}
		for _, r := range lines(t, name) {
			if seen[r.RequestID] {
				t.Errorf("%s is duplicated", r.RequestID)
			}
			seen[r.RequestID] = true
		}
	}
	if _, err := os.Stat(path + ".3"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a fourth file: %v", err)
	}
	for w := range 4 {
		for i := 1; i < n/4; i++ {
			if seen[fmt.Sprint(w, "-", i-1)] && !seen[fmt.Sprint(w, "-", i)] {
				t.Errorf("line %d of writer %d is gone, the one before it is there", i, w)
			}
		}
	}
	if len(seen) < 10 {
		t.Errorf("%d lines in all", len(seen))
	}
}

func TestOversizedRecordGetsOwnFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l := open(t, Config{Path: path, FileBytes: 10, Files: 2})
	for i := range 3 {
		if err := l.Write(Record{Event: Request, RequestID: fmt.Sprint(i)}); err != nil {
			t.Fatal(err)
		}
	}
	if a, b := lines(t, path+".1"), lines(t, path); len(a) != 1 || len(b) != 1 || a[0].RequestID != "1" || b[0].RequestID != "2" {
		t.Errorf("%v %v", a, b)
	}
}

func TestContinuesAfterACrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	if err := os.WriteFile(path, []byte("{\"request_id\":\"old\"}\n{\"request_id\":\"to"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := open(t, Config{Path: path})
	if err := l.Write(Record{Event: Request, RequestID: "new"}); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil || !strings.Contains(string(text), "\"to\n{\"time\"") || !strings.HasPrefix(string(text), "{\"request_id\":\"old\"}\n") {
		t.Errorf("%v %q", err, text)
	}
}

// Writes fail until there is space again. The node's log reports each failure without client data.
func TestFullDisk(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip("there is no /dev/full")
	}
	path := filepath.Join(t.TempDir(), "audit.log")
	reg := prometheus.NewPedanticRegistry()
	var logged bytes.Buffer
	l := open(t, Config{Path: path, Registerer: reg, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	fill := func() {
		full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if err := l.closeFileLocked(); err != nil {
			t.Fatal(err)
		}
		l.file = full
	}
	r := Record{Event: Response, RequestID: "r1", KeyName: "ops", Call: "PUT /v1/skus/secret-shoe", Route: "PUT /v1/skus/{sku}", SKU: "secret-shoe",
		Change: json.RawMessage(`{"stock":12345}`), Status: 201}
	for range 2 {
		fill()
		if err := l.Write(r); !errors.Is(err, ErrWrite) || !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%v", err)
		}
	}
	fill()
	l.WriteDenial(r)
	for _, part := range []string{"request_id=r1", "key_name=ops", `route="PUT /v1/skus/{sku}"`, "status=201", "event=response"} {
		if strings.Count(logged.String(), part) < 2 {
			t.Errorf("no %s in %s", part, logged.String())
		}
	}
	if text := logged.String(); strings.Contains(text, "secret-shoe") || strings.Contains(text, "12345") {
		t.Errorf("client data in %s", text)
	}
	if err := l.Write(Record{Event: Request, RequestID: "r", Route: "x"}); err != nil || len(lines(t, path)) != 1 {
		t.Errorf("%v", err)
	}
	if got := count(t, reg, "holdfast_audit_failures_total"); got != 3 {
		t.Errorf("%v failures", got)
	}
	if text, err := os.ReadFile(path); err != nil || strings.Contains(string(text), "oute") {
		t.Errorf("%v %s", err, text)
	}
}

func count(t testing.TB, reg *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("there is no %s", name)
	return 0
}

// Each listener has its own limit, and the next record reports the omitted denials.
func TestDenialsAreRateLimited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	now := noon
	reg := prometheus.NewPedanticRegistry()
	l := open(t, Config{Path: path, Registerer: reg, Now: func() time.Time { return now }})
	for range denialBurst + 7 {
		l.WriteDenial(Record{Time: now, Status: 401})
	}
	if got := lines(t, path); len(got) != denialBurst || got[0].Event != Denied || count(t, reg, "holdfast_audit_omitted_total") != 7 {
		t.Fatalf("%d lines", len(got))
	}
	now = now.Add(denialInterval)
	for range 2 {
		l.WriteDenial(Record{Time: now})
	}
	got := lines(t, path)
	if len(got) != denialBurst+1 || got[denialBurst].Omitted != 7 {
		t.Fatalf("%d lines, %+v", len(got), got[len(got)-1])
	}
	now = now.Add(24 * time.Hour)
	for range 2 * denialBurst {
		l.WriteDenial(Record{})
	}
	if got := lines(t, path); len(got) != 2*denialBurst+1 || got[denialBurst+1].Omitted != 1 {
		t.Errorf("%d lines after a day", len(got))
	}
	before := len(lines(t, path))
	for range denialBurst + 3 {
		l.WriteDenial(Record{Listener: Public})
	}
	now = now.Add(denialInterval)
	l.WriteDenial(Record{Listener: Public})
	got = lines(t, path)
	if last := got[len(got)-1]; len(got) != before+denialBurst+1 || last.Listener != Public || last.Omitted != 3 {
		t.Errorf("%d lines more for another listener, %+v", len(got)-before, last)
	}
	if err := l.Write(Record{Event: Request}); err != nil {
		t.Errorf("changes are not limited: %v", err)
	}
}

func TestNoPartyHidesTheDenialsOfAnother(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l := open(t, Config{Path: path, Now: func() time.Time { return noon }})
	for range 2 * denialBurst {
		l.WriteDenial(Record{})
		l.WriteDenial(Record{KeyName: "hog"})
	}
	l.WriteDenial(Record{KeyName: "shop"})
	if got := lines(t, path); len(got) != 2*denialBurst+1 || got[len(got)-1].KeyName != "shop" {
		t.Errorf("%d lines, the last is %+v", len(got), got[len(got)-1])
	}
}

// A month of maximum-size denials on both listeners, from strangers and from ten keys, fits into
// the default files.
func TestDenialsCannotDisplaceHistory(t *testing.T) {
	longest, err := Record{KeyName: strings.Repeat("k", 64), RequestID: strings.Repeat("<", 128), Call: strings.Repeat("&", 576), Listener: Public}.line()
	if err != nil {
		t.Fatal(err)
	}
	const month = 30 * 24 * time.Hour
	if taken := 2 * int(month/denialInterval+10*month/keyDenialInterval) * len(longest); taken > (DefaultFiles-1)*DefaultFileBytes {
		t.Errorf("%d MiB of lines of %d bytes in a month", taken>>20, len(longest))
	}
}

func TestReopenAndClose(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l := open(t, Config{Path: path})
	if err := errors.Join(l.Write(Record{RequestID: "a"}), os.Rename(path, path+".taken"), l.Reopen(), l.Write(Record{RequestID: "b"})); err != nil {
		t.Fatal(err)
	}
	if a, b := lines(t, path+".taken"), lines(t, path); len(a) != 1 || len(b) != 1 || b[0].RequestID != "b" {
		t.Errorf("%v %v", a, b)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if err := l.Write(Record{}); !errors.Is(err, ErrClosed) {
		t.Errorf("%v", err)
	}
	for _, bad := range []Config{{}, {Path: path, Files: 1}, {Path: path, FileBytes: -1}} {
		if _, err := Open(bad); !errors.Is(err, ErrConfig) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
	if _, err := Open(Config{Path: filepath.Join(path, "below a file")}); !errors.Is(err, ErrWrite) {
		t.Errorf("%v", err)
	}
}
