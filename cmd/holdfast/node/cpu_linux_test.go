package node

import (
	"fmt"
	"slices"
	"testing"
)

func TestCPULoadIsThatOfTheTightestLimit(t *testing.T) {
	const stat = "cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 %d 0 0 %d 0 0 0 500 0 0\ncpu1 %d 0 0 0 0 0 0 0 0 0\nintr 1 2\n"
	var now []usage
	meter := cpuMeter{read: func() []usage { return now }}
	for _, step := range []struct {
		name                                  string
		busy, idle, other, periods, throttled int
		want                                  float64
	}{
		{"the first call", 100, 100, 0, 10, 0, 0},
		{"a busy machine", 175, 125, 0, 20, 0, 0.75},
		{"a processor that the node may not use", 175, 225, 900, 30, 0, 0},
		{"a used quota", 200, 300, 900, 40, 10, 1},
		{"no period has passed", 225, 375, 900, 40, 10, 1},
		{"room again", 250, 450, 900, 50, 11, 0.25},
	} {
		now = []usage{
			machineUsage(fmt.Appendf(nil, stat, step.busy, step.idle, step.other), func(cpu int) bool { return cpu == 0 }),
			quotaUsage(fmt.Appendf(nil, "usage_usec 5\nnr_periods %d\nnr_throttled %d\n", step.periods, step.throttled)),
		}
		if got := meter.load(); got != step.want {
			t.Errorf("%s: load %v, want %v", step.name, got, step.want)
		}
	}
}

func TestQuotaFilesIncludeAncestors(t *testing.T) {
	want := []string{
		"/sys/fs/cgroup/cpu,cpuacct/cpu.stat",
		"/sys/fs/cgroup/pod/node/cpu.stat", "/sys/fs/cgroup/pod/cpu.stat", "/sys/fs/cgroup/cpu.stat",
	}
	if got := quotaFiles([]byte("3:cpuset:/other\n2:cpu,cpuacct:/\n0::/pod/node\n")); !slices.Equal(got, want) {
		t.Errorf("files %q, want %q", got, want)
	}
}
