package doctor

import (
	"cmp"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
	"holdfast/storage"
	"holdfast/wal"
)

var noon = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)

func healthy() *facts {
	f := &facts{
		cfg:      node.DefaultConfig(),
		now:      noon,
		identity: node.Identity{NodeID: "n1", ClusterID: "c", Format: 1, Shards: 4},
		log:      logFacts{bytes: 128 << 20, verified: true, last: stock.TimeOf(noon.Add(-time.Hour))},
		dir:      directory{path: "/d", base: "/d", mode: 0o750},
		fsync:    fsyncTimes{sorted: []time.Duration{time.Millisecond}},
		system: system{
			fileSystem: "ext4", freeBytes: 100 << 30, inodes: 1e6, freeInodes: 9e5,
			openFiles: 65536, memory: 8 << 30, backlog: 4096, clockSynced: true, ephemeralPorts: "32768-60999",
		},
		ports:   []endpoint{{flag: "--http", addr: "127.0.0.1:8080"}},
		peers:   []endpoint{{addr: "a:1"}, {addr: "b:1"}},
		secrets: []secret{{name: "certificate", file: "key.pem", notAfter: noon.AddDate(0, 2, 0)}},
		sink:    storage.SinkReport{SchemaVersion: 1, Free: 90, UnderLimit: -1, UnderDatabaseLimit: -1},
	}
	f.cfg.Sink = "postgres://holdfast:s3cret@h:5432/shop"
	return f
}

func (f *facts) withMySQL() *facts {
	f.cfg.Sink, f.sink.FlushLogAtCommit = "mysql://holdfast:s3cret@h/holdfast", "1"
	return f
}

func TestHealthyMachinePasses(t *testing.T) {
	if r := healthy().report(); !r.Healthy || r.Warned > 0 || len(r.Checks) != 20 {
		t.Errorf("%+v", r)
	}
}

// problems lists, for each change to healthy facts, the check that reports it and a part of its
// fix.
var problems = []struct {
	check  string
	status Status
	fix    string
	change func(*facts)
}{
	{"settings", Fail, "--api-keys", func(f *facts) { f.settingsErr = api.ErrNotLoopback }},
	{"settings", Fail, "serve --help", func(f *facts) { f.settingsErr = node.ErrConfig }},
	{"settings", Warn, "remove --insecure", func(f *facts) { f.cfg.Insecure = true }},
	{"identity", Fail, "--node-id n2", func(f *facts) { f.identityErr, f.identity.NodeID = node.ErrDataDir, "n2" }},
	{"identity", Fail, "restore", func(f *facts) { f.identityErr = node.ErrDataDir }},
	{"identity", Fail, "node's user", func(f *facts) { f.identityErr = fs.ErrPermission }},
	{"identity", Pass, "", func(f *facts) { f.identity = node.Identity{} }},
	{"log", Warn, "stop the node", func(f *facts) { f.log.inUse = true }},
	{"log", Warn, "--deep", func(f *facts) { f.log.verified = false }},
	{"log", Fail, "wal verify", func(f *facts) { f.log.err = wal.ErrCorrupt }},
	{"log time", Fail, "--accept-clock", func(f *facts) { f.now = noon.Add(-2 * time.Hour) }},
	{"log time", Fail, "--accept-clock", func(f *facts) { f.now = noon.AddDate(0, 0, 8) }},
	{"log time", Warn, "check the clock", func(f *facts) { f.now, f.cfg.AcceptClock = noon.AddDate(0, 0, 8), "2026-11-30" }},
	{"log time", Fail, "--accept-clock", func(f *facts) { f.now, f.cfg.AcceptClock = noon.AddDate(0, 0, 8), "2026-11-22" }},

	{"data directory", Fail, "remount,rw /d", func(f *facts) { f.dir.writeErr = syscall.EROFS }},
	{"data directory", Fail, "free some space", func(f *facts) { f.dir.writeErr = syscall.ENOSPC }},
	{"data directory", Fail, "free some space", func(f *facts) { f.dir.writeErr = syscall.EDQUOT }},
	{"data directory", Fail, "install -d", func(f *facts) { f.dir.writeErr = syscall.EACCES }},
	{"data directory", Fail, "chown -R", func(f *facts) { f.dir.denied = "feed" }},
	{"data directory", Fail, "--data-dir", func(f *facts) { f.dir.writeErr = syscall.ENOTDIR }},
	{"data directory", Pass, "", func(f *facts) { f.dir.base, f.dir.mode = "/", 0o755 }},
	{"data directory", Warn, "chmod 0750 /d", func(f *facts) { f.dir.mode = 0o770 }},
	{"data directory", Warn, "chmod 0750 /d", func(f *facts) { f.dir.mode = 0o755 }},
	{"data directory", Warn, "node's user", func(f *facts) { f.dir.foreign = true }},
	{"file system", Fail, "--data-dir", func(f *facts) { f.system.fileSystem = "tmpfs" }},
	{"file system", Warn, "mount a volume at /d", func(f *facts) { f.system.fileSystem = "overlay" }},
	{"file system", Warn, "mount a volume at /d", func(f *facts) { f.system.fileSystem = "aufs" }},
	{"file system", Warn, "local disk", func(f *facts) { f.system.fileSystem = "nfs" }},
	{"free space", Fail, "--wal-segment-bytes 7340032", func(f *facts) { f.system.freeBytes = 60 << 20 }},
	{"free space", Fail, "free some space", func(f *facts) { f.system.freeBytes, f.log.bytes = 150<<20, 0 }},
	{"free space", Warn, "--wal-hard-bytes", func(f *facts) { f.system.freeBytes = 8 << 30 }},
	{"free space", Warn, "--feed-bytes", func(f *facts) { f.cfg.FeedBytes = 100 << 30 }},
	{"inodes", Warn, "remove files", func(f *facts) { f.system.freeInodes = 5000 }},
	{"inodes", Fail, "remove files", func(f *facts) { f.system.freeInodes = 3 }},
	{"fsync", Warn, "power-loss protection", func(f *facts) { f.fsync.sorted[0] = 11 * time.Millisecond }},
	{"fsync", Fail, "--disk-stall-exit", func(f *facts) { f.fsync.sorted[0] = 1600 * time.Millisecond }},
	{"fsync", Warn, "write_cache", func(f *facts) { f.fsync.sorted[0] = 15 * time.Microsecond }},
	{"fsync", Fail, "dmesg", func(f *facts) { f.fsync.err = syscall.EIO }},

	{"open files", Fail, "LimitNOFILE=65536", func(f *facts) { f.system.openFiles = 4096 }},
	{"open files", Fail, "LimitNOFILE=65536", func(f *facts) { f.system.openFiles, f.cfg.WaitingRoom = 16384, "127.0.0.1:8083" }},
	{"memory", Fail, "--max-body-memory", func(f *facts) { f.system.memory = 256 << 20 }},
	{"memory", Warn, "--memory-limit 1717567488", func(f *facts) { f.system.memory, f.cfg.MemoryLimit = 2<<30, 2<<30 }},
	{"processors", Warn, "CPUQuota", func(f *facts) { f.system.cpuQuota = 0.5 }},
	{"processors", Warn, "GOMAXPROCS=2", func(f *facts) { f.system.cpuQuota, f.processors = 1.5, 3 }},
	{"processors", Pass, "", func(f *facts) { f.system.cpuQuota, f.processors = 1.5, 2 }},
	{"listen backlog", Warn, "somaxconn=4096", func(f *facts) { f.system.backlog = 128 }},
	{"clock", Fail, "set-ntp", func(f *facts) { f.now, f.log.last = time.Unix(1e9, 0), 0 }},
	{"clock", Warn, "set-ntp", func(f *facts) { f.clockStep = -time.Second }},
	{"clock", Warn, "set-ntp", func(f *facts) { f.system.clockSynced = false }},
	{"file system", Warn, "another disk", func(f *facts) { f.system.fileSystem = "exfat" }},
	{"clock", Warn, "set-ntp", func(f *facts) { f.system.clockError = time.Second }},

	{"--http", Fail, "sport = :8080", func(f *facts) { f.ports[0].err = syscall.EADDRINUSE }},
	{"--http", Fail, "unprivileged", func(f *facts) { f.ports[0].err = syscall.EACCES }},
	{"--http", Warn, "ip_local_reserved_ports", func(f *facts) { f.ports[0].addr = ":60999" }},
	{"--http", Warn, "40001", func(f *facts) { f.ports[0].addr, f.system.reservedPorts = ":40001", "40000" }},
	{"--http", Pass, "", func(f *facts) { f.ports[0].addr, f.system.reservedPorts = ":40000", "1-9,40000" }},
	{"--http", Pass, "", func(f *facts) { f.ports[0].addr = ":0" }},
	{"--join", Warn, "start the other nodes", func(f *facts) { f.peers[1].err = io.EOF }},
	{"certificate", Fail, "renew", func(f *facts) { f.secrets[0].notAfter = noon.Add(-time.Second) }},
	{"certificate", Fail, "clock", func(f *facts) { f.secrets[0].notBefore = noon.Add(time.Hour) }},
	{"certificate", Warn, "renew", func(f *facts) { f.secrets[0].notAfter = noon.AddDate(0, 0, 29) }},
	{"certificate", Warn, "subjectAltName", func(f *facts) { f.secrets[0].hostErr = io.EOF }},
	{"certificate", Warn, "chmod 0600 key.pem", func(f *facts) { f.secrets[0].exposed = true }},

	{"sink", Fail, "holdfast:xxxxx@h", func(f *facts) { f.sinkErr = syscall.ECONNREFUSED }},
	{"sink", Fail, "upgrade", func(f *facts) { f.sinkErr = storage.ErrNewerSchema }},
	{"sink", Fail, "empty database", func(f *facts) { f.sinkErr = storage.ErrOldSchema }},
	{"sink", Fail, "read-write", func(f *facts) { f.sink.ReadOnly = true }},
	{"sink", Fail, "grant a; grant b", func(f *facts) { f.sink.Missing = []string{"grant a", "grant b"} }},
	{"sink", Fail, "--adopt-sink", func(f *facts) { f.sink.OtherCluster = "x" }},
	{"sink", Pass, "", func(f *facts) { f.sink.OtherCluster, f.cfg.AdoptSink = "x", "x" }},
	{"sink", Fail, "--adopt-sink x", func(f *facts) { f.sink.OtherCluster, f.cfg.AdoptSink = "x", "y" }},
	{"sink durability", Warn, "fsync = on", func(f *facts) { f.sink.Fsync = "off" }},
	{"sink durability", Warn, "full_page_writes = on", func(f *facts) { f.sink.FullPageWrites = "off" }},
	{"sink durability", Warn, "synchronous_commit = on", func(f *facts) { f.sink.SynchronousCommit = "off" }},
	{"sink", Fail, "MYSQL_PWD", func(f *facts) { f.withMySQL().sinkErr = syscall.ECONNREFUSED }},
	{"sink", Fail, "primary", func(f *facts) { f.withMySQL().sink.ReadOnly = true }},
	{"sink", Fail, "grant a", func(f *facts) { f.withMySQL().sink.Missing = []string{"grant a"} }},
	{"sink durability", Fail, "trx_commit = 1", func(f *facts) { f.withMySQL().sink.FlushLogAtCommit = "2" }},
	{"sink durability", Warn, "sync_binlog = 1", func(f *facts) { f.withMySQL().sink.UnsyncedBinlog = true }},
	{"sink capacity", Warn, "role", func(f *facts) { f.sink.UnderLimit = 3 }},
	{"sink capacity", Warn, "database", func(f *facts) { f.sink.UnderDatabaseLimit = 3 }},
	{"sink capacity", Warn, "max_connections", func(f *facts) { f.sink.Free = 3 }},
	{"sink capacity", Warn, "closer", func(f *facts) { f.sink.RoundTrip = time.Second }},
}

func TestEachProblemIsReportedByOneCheck(t *testing.T) {
	for _, p := range problems {
		t.Run(p.check+"/"+cmp.Or(p.fix, "harmless"), func(t *testing.T) {
			f := healthy()
			p.change(f)
			r := f.report()
			var got Check
			for _, c := range r.Checks {
				if c.Name == p.check {
					got = c
				} else if c.Status != Pass {
					t.Errorf("unrelated check: %+v", c)
				}
			}
			if got.Status != p.status || !strings.Contains(got.Fix, p.fix) || r.Healthy == (p.status == Fail) {
				t.Errorf("healthy %t: %+v", r.Healthy, got)
			}
			if text := got.Measured + got.Fix; strings.Contains(text, "s3cret") || strings.Contains(text, "%!") {
				t.Errorf("password or bad format: %s", text)
			}
		})
	}
}
