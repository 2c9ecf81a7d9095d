package node

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/testkit/waittest"
	"holdfast/internal/vfs"
)

// site is a function of this module, such as {"actors/sku.go", "skuHandler.admit"}.
type site struct{ file, function string }

// callStack lists the production functions of a stack, outermost first.
type callStack []site

func resolveStack(pcs []uintptr) (stack callStack) {
	for frames, more := runtime.CallersFrames(pcs), true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		if name, ours := strings.CutPrefix(f.Function, "holdfast/"); ours && !strings.HasSuffix(f.File, "_test.go") {
			dir, function, _ := strings.Cut(name, ".")
			function = strings.Replace(strings.TrimPrefix(function, "(*"), ")", "", 1)
			stack = slices.Insert(stack, 0, site{path.Join(dir, path.Base(f.File)), function})
		}
	}
	return stack
}

func (s callStack) enters(dir string) bool {
	return slices.ContainsFunc(s, func(at site) bool { return path.Dir(at.file) == dir })
}

// orderTracer records call stacks without instrumenting production code. The clock, the log's
// fsync and the entry hook call checkpoint. Between checkpoints, the heap profile supplies the
// stack of every allocation. A function that neither allocates nor reaches a hook stays invisible.
type orderTracer struct {
	mu     sync.Mutex
	on     bool
	allocs map[[32]uintptr]int64
	// moments is in chronological order. The stacks within a moment are not.
	moments [][][]uintptr
}

func (tr *orderTracer) checkpoint() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if tr.on {
		tr.moments = append(tr.moments, tr.newAllocations(), [][]uintptr{callers()})
	}
}

func callers() []uintptr {
	pcs := make([]uintptr, 64)
	return pcs[:runtime.Callers(0, pcs)]
}

// newAllocations returns the stacks that have allocated since the last call.
func (tr *orderTracer) newAllocations() (stacks [][]uintptr) {
	for range 3 { // The profile lags by up to two collections.
		runtime.GC()
	}
	var records []runtime.MemProfileRecord
	n, complete := 0, false
	for !complete {
		records = make([]runtime.MemProfileRecord, n+1000)
		n, complete = runtime.MemProfile(records, true)
	}
	allocs := make(map[[32]uintptr]int64, n)
	for i := range records[:n] {
		r := &records[i]
		allocs[r.Stack0] += r.AllocObjects
		if allocs[r.Stack0] > tr.allocs[r.Stack0] {
			stacks = append(stacks, slices.Clone(r.Stack()))
		}
	}
	tr.allocs = allocs
	return stacks
}

// record traces run and returns the moments.
func (tr *orderTracer) record(run func()) (trace [][]callStack) {
	rate := runtime.MemProfileRate
	defer func() { runtime.MemProfileRate = rate }() // run may fail the test.
	tr.mu.Lock()
	tr.newAllocations()
	tr.on, runtime.MemProfileRate = true, 1
	tr.mu.Unlock()
	run()
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.on, runtime.MemProfileRate = false, rate
	for _, moment := range append(tr.moments, tr.newAllocations()) {
		var stacks []callStack
		for _, pcs := range moment {
			if s := resolveStack(pcs); !s.enters("cluster/membership") { // Skip the meta group.
				stacks = append(stacks, s)
			}
		}
		trace = append(trace, stacks)
	}
	return trace
}

// now skips the clock readings of timers and idle actors, because checkpoints are slow.
func (tr *orderTracer) now() time.Time {
	if s := resolveStack(callers()); s.enters("cluster/forward") ||
		slices.ContainsFunc(s, func(at site) bool { return at.file == "actors/proposer.go" }) {
		tr.checkpoint()
	}
	return time.Now()
}

type tracedFS struct {
	vfs.OS
	tracer *orderTracer
}

func (t tracedFS) Open(name string, mode vfs.OpenMode) (vfs.File, error) {
	f, err := t.OS.Open(name, mode)
	if err != nil {
		return nil, err
	}
	return tracedFile{f, t.tracer}, nil
}

type tracedFile struct {
	vfs.File
	tracer *orderTracer
}

func (f tracedFile) Sync() error {
	defer f.tracer.checkpoint()
	return f.File.Sync()
}

// traceOrder places one order over HTTP and waits until it is in storage.
func traceOrder(t *testing.T, hot bool) [][]callStack {
	tr, cfg := &orderTracer{}, config(t.TempDir())
	cfg.Shards, cfg.World.Now, cfg.LogFS = 1, tr.now, tracedFS{tracer: tr}
	cfg.World.Entries = func(uint32, uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
		return func(e raftgroup.LogEntry) raftgroup.LogEntry {
			tr.checkpoint()
			return e
		}
	}
	n := open(t, cfg)
	defer drain(t, n)
	c := n.client(t)
	awaitFlush := func() {
		index := n.groups.Group(1).CommitIndex()
		waittest.Until(t, "storage has the log", func() bool { return n.flusher.Status()[0].Index >= index })
	}
	if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1, Hot: hot}); err != nil {
		t.Fatal(err)
	}
	awaitFlush()
	return tr.record(func() {
		if _, err := c.PlaceOrder(t.Context(), "key", client.NewOrder{SKU: "shoe", User: "ann"}); err != nil {
			t.Fatal(err)
		}
		awaitFlush()
	})
}

// belowSteps maps the packages that the page mentions below the steps to the words before their
// names. They rarely allocate and are therefore often invisible to the tracer.
var belowSteps = map[string]string{
	"monitor": "counts the outcome in", "feed": "copies its events to", "cluster/cart": "step 2 through",
}

// ownerOf returns the package of a file. The ledger's values and containers count as its own.
func ownerOf(file string) string {
	if path.Dir(file) == "stock" || strings.HasPrefix(file, "stock/internal/") {
		return "stock/ledger"
	}
	return path.Dir(file)
}

// checkPath requires that the steps ran in the given order, and that they name every package that
// the order passed through.
func checkPath(steps callStack, trace [][]callStack) error {
	rest := trace
	for i, step := range steps {
		at := slices.IndexFunc(rest, func(moment []callStack) bool {
			return slices.ContainsFunc(moment, func(s callStack) bool { return slices.Contains(s, step) })
		})
		if at < 0 {
			return fmt.Errorf("step %d, %v, did not run, or ran before the previous step", i+1, step)
		}
		rest = rest[at:]
	}
	for _, stack := range slices.Concat(trace...) {
		var numbers []int
		for _, at := range stack {
			if i := slices.Index(steps, at); i >= 0 {
				numbers = append(numbers, i+1)
			}
		}
		if !slices.IsSorted(numbers) {
			return fmt.Errorf("the steps call each other in the order %v", numbers)
		}
		if len(numbers) == 0 || stack.enters("storage") { // The flush is not on the request's path.
			continue
		}
		for _, at := range stack {
			if dir := ownerOf(at.file); !steps.enters(dir) && !steps.enters(path.Dir(dir)) && belowSteps[dir] == "" {
				return fmt.Errorf("the order passes %v, but no step is in that package", at)
			}
		}
	}
	return nil
}

// documentedSteps reads the table of steps in docs/design/architecture.md.
func documentedSteps(t *testing.T) (steps callStack) {
	page, err := os.ReadFile("../docs/design/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	for dir, words := range belowSteps {
		if !strings.Contains(string(page), words+" `"+dir+"`") {
			t.Errorf("the page does not mention %s", dir)
		}
	}
	row := regexp.MustCompile("(?m)^\\| (\\d+) \\| `(\\S+)` \\| `(\\S+)` \\|")
	for i, m := range row.FindAllStringSubmatch(string(page), -1) {
		if m[1] != strconv.Itoa(i+1) {
			t.Fatalf("row %d has the number %s", i+1, m[1])
		}
		steps = append(steps, site{m[2], m[3]})
	}
	if len(steps) < 10 {
		t.Fatalf("found only %d steps", len(steps))
	}
	return steps
}

// The test changes the heap profile rate, so it must not run in parallel with others.
func TestOrderTakesTheDocumentedPath(t *testing.T) {
	steps := documentedSteps(t)
	if steps.enters("node") {
		t.Error("an order must not pass through package node")
	}
	for _, hot := range []bool{false, true} {
		trace := traceOrder(t, hot)
		if err := checkPath(steps, trace); err != nil {
			t.Fatalf("docs/design/architecture.md, hot=%v: %v", hot, err)
		}
		for name, wrong := range map[string]callStack{
			"a function that is not called": slices.Concat(steps, callStack{{"actors/gateway.go", "Gateway.List"}}),
			"a wrong file":                  slices.Concat(callStack{{"api/skus.go", steps[0].function}}, steps[1:]),
			"a missing package":             slices.Concat(steps[:1], steps[2:]),
			"callee before caller":          slices.Concat(steps[1:2], steps[:1], steps[2:]),
			"apply before admission":        slices.Concat(steps[:3], steps[4:], steps[3:4]),
		} {
			if checkPath(wrong, trace) == nil {
				t.Errorf("hot=%v: a page with %s passes", hot, name)
			}
		}
	}
}

func TestStepCommentsMatchTheDocumentedPath(t *testing.T) {
	var got, want []string
	for i, step := range documentedSteps(t) {
		want = append(want, fmt.Sprint(step.file, ":", i+1))
	}
	comment := regexp.MustCompile(`(?m)^// Step (\d+) of an order:`)
	err := fs.WalkDir(os.DirFS(".."), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "node_modules") {
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || path.Ext(name) != ".go" {
			return err
		}
		source, err := os.ReadFile(filepath.Join("..", name))
		for _, m := range comment.FindAllSubmatch(source, -1) {
			got = append(got, name+":"+string(m[1]))
		}
		return err
	})
	slices.Sort(got)
	slices.Sort(want)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("step comments: %v\ndocs/architecture.md: %v\nerror: %v", got, want, err)
	}
}
