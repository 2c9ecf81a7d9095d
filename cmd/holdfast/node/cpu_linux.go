package node

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/platform"
)

// cpuLimits returns a function for cpuMeter.read. A file that cannot be read counts as no limit.
func cpuLimits() func() []usage {
	read := func(name string) []byte {
		text, _ := os.ReadFile(name)
		return text
	}
	quotas := slices.DeleteFunc(quotaFiles(read("/proc/self/cgroup")), func(name string) bool { return len(read(name)) == 0 })
	started := time.Now()
	return func() []usage {
		var allowed unix.CPUSet
		_ = unix.SchedGetaffinity(0, &allowed) // After an error, the machine does not count.
		all := []usage{
			{platform.CPUTime().Seconds() / float64(runtime.GOMAXPROCS(0)), time.Since(started).Seconds()},
			machineUsage(read("/proc/stat"), allowed.IsSet),
		}
		for _, name := range quotas {
			all = append(all, quotaUsage(read(name)))
		}
		return all
	}
}

// machineUsage sums the processors in the text of /proc/stat on which the process may run. It
// ignores the time that a hypervisor has taken, which was not available.
func machineUsage(stat []byte, allowed func(cpu int) bool) (u usage) {
	for line := range bytes.Lines(stat) {
		var cpu int
		var user, nice, system, idle, iowait, irq, softirq float64
		if !bytes.HasPrefix(line, []byte("cpu")) || bytes.HasPrefix(line, []byte("cpu ")) {
			continue
		}
		_, err := fmt.Sscan(string(line[len("cpu"):]), &cpu, &user, &nice, &system, &idle, &iowait, &irq, &softirq)
		if err == nil && allowed(cpu) {
			used := user + nice + system + irq + softirq
			u = usage{u.used + used, u.total + used + idle + iowait}
		}
	}
	return u
}

// quotaUsage counts the periods in the text of cpu.stat in which a control group used up its quota.
func quotaUsage(stat []byte) (u usage) {
	for line := range strings.Lines(string(stat)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch n, _ := strconv.ParseFloat(value, 64); name {
		case "nr_throttled":
			u.used = n
		case "nr_periods":
			u.total = n
		}
	}
	return u
}

// quotaFiles returns the possible cpu.stat files of the process's control group and its ancestors,
// in both versions of control groups. cgroups is the text of /proc/self/cgroup.
func quotaFiles(cgroups []byte) (files []string) {
	for line := range strings.Lines(string(cgroups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		if controllers != "" && !slices.Contains(strings.Split(controllers, ","), "cpu") {
			continue
		}
		for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
			files = append(files, path.Join("/sys/fs/cgroup", controllers, dir, "cpu.stat"))
			if dir == "/" {
				break
			}
		}
	}
	return files
}
