//go:build linux

package soaktest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast/cmd/holdfast/fleettest"
)

// levelRetentions is the length of the shortest run whose growth is judged, in retentions. By then,
// the first third is long enough to fill memory and the feed.
const levelRetentions = 8

// resources lists what must level off. From the middle third of the rounds to the last third, the
// median may rise by a share plus a constant. Steady growth from zero would add two thirds.
var resources = [...]struct {
	name         string
	share, slack float64
}{
	{"heap MiB", 0.1, 2},
	{"goroutines", 0.1, 10},
	{"descriptors", 0.1, 20}, // Elections fill the connection pools, and restarts empty them.
	{"disk MiB", 0.2, 8},
}

// usage has a value for each of resources.
type usage [len(resources)]float64

func (u usage) String() string {
	return fmt.Sprintf("%.1f MiB of heap, %.0f goroutines, %.0f descriptors, %.1f MiB on disk", u[0], u[1], u[2], u[3])
}

// medians returns the median of one resource in each third of the samples.
func medians(samples []usage, resource int) (thirds [3]float64) {
	for i := range thirds {
		var values []float64
		for _, u := range samples[i*len(samples)/3 : (i+1)*len(samples)/3] {
			values = append(values, u[resource])
		}
		slices.Sort(values)
		if len(values) > 0 {
			thirds[i] = values[len(values)/2]
		}
	}
	return thirds
}

func checkLevel(samples []usage) (err error) {
	if len(samples) < 3 {
		return fmt.Errorf("%d rounds are too few to judge growth", len(samples))
	}
	for i, r := range resources {
		m := medians(samples, i)
		if limit := m[1]*(1+r.share) + r.slack; m[2] > limit {
			err = errors.Join(err, fmt.Errorf("%s: the median has risen from %.1f to %.1f, and the limit is %.1f", r.name, m[1], m[2], limit))
		}
	}
	return err
}

// measure samples every node. To make the samples comparable, n1 leads all shards and the buyers
// have closed their connections.
func (s *soak) measure(round int) {
	for shard := range uint32(shards) {
		s.transfer(shard+1, s.nodes[0])
	}
	s.closeIdleConnections()
	if round == 1 {
		s.appendLine("samples.csv", "seconds,round,zone,node,heap_mib,goroutines,descriptors,disk_mib")
	}
	for zone, n := range slices.Backward(s.nodes[:]) {
		u := s.usageOf(n)
		s.samples[zone] = append(s.samples[zone], u)
		s.appendLine("samples.csv", fmt.Sprintf("%.0f,%d,%s,%s,%.2f,%.0f,%.0f,%.2f",
			time.Since(s.started).Seconds(), round, zones[zone], n.ID, u[0], u[1], u[2], u[3]))
	}
	for _, kind := range []string{"heap", "goroutine"} {
		profile := s.readAdmin(s.nodes[0], "/debug/pprof/"+kind)
		s.must(os.WriteFile(s.path(fmt.Sprintf("n1-%s-%d.pprof", kind, round)), profile, 0o600))
	}
}

func (s *soak) usageOf(n *fleettest.Node) usage {
	for range 2 { // The second collection empties every sync.Pool.
		s.readAdmin(n, "/debug/pprof/heap?gc=1")
	}
	metrics := string(s.readAdmin(n, "/metrics"))
	gauge := func(name string) (value float64) {
		_, rest, _ := strings.Cut(metrics, "\n"+name+" ")
		if _, err := fmt.Sscan(rest, &value); err != nil {
			s.t.Fatalf("%s has no metric %s: %v", n.ID, name, err)
		}
		return value
	}
	var disk int64
	s.must(filepath.Walk(n.DataDir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			disk += info.Size()
		} else if !errors.Is(err, fs.ErrNotExist) { // The node deletes files meanwhile.
			return err
		}
		return nil
	}))
	return usage{gauge("go_memstats_heap_alloc_bytes") / (1 << 20), gauge("go_goroutines"), gauge("process_open_fds"), float64(disk) / (1 << 20)}
}

func (s *soak) readAdmin(n *fleettest.Node, path string) (body []byte) {
	s.await(n.ID+" serves "+path, func(ctx context.Context) (err error) {
		body, err = s.fetch(ctx, n.Admin()+path)
		return err
	})
	return body
}
