package simtest

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast/cluster/backup"
	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
)

// exportDisks copies the simulated disks of stopped machines to real directories, which the offline
// commands need.
func exportDisks(t *testing.T, members ...*member) (dirs []string) {
	for _, m := range members {
		dir, err := os.MkdirTemp(m.sim.dir, m.id+"-")
		must(t, err)
		files, err := readMetadata(m.cfg.DataDir)
		must(t, err)
		for _, name := range m.currentDisk().Names() {
			files[filepath.FromSlash(name)] = m.currentDisk().ReadFile(name)
		}
		for name, content := range files {
			relative, err := filepath.Rel(m.cfg.DataDir, name)
			must(t, err)
			path := filepath.Join(dir, relative)
			must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644)))
		}
		dirs = append(dirs, dir)
	}
	return dirs
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A standby writes its wrong state into a snapshot. If that follows the hash mark, no replay can
// compute the hash at the mark.
func TestDivergedStandbyIsNotPromoted(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := newSim(t, *from, 1, corruptOwnOrders)
		defer s.report(t)
		defer s.close()
		s.awaitStable()
		for _, m := range s.addStandbys(1, farthestSite) {
			sale := &standbySale{sim: s, buyer: s.clientAt(10, s.leader()), sku: s.lastUnit("last")}
			sale.sell(m.id)
			sold := s.leader().node().Replica(dataShard).Applied()
			s.await("the standby has hashed its wrong state", time.Minute, func() bool {
				marked, _ := m.node().Replica(dataShard).MarkedHash()
				return marked >= sold
			})
			_, _, err := m.group(dataShard).Snapshot(context.Background())
			must(t, err)
			stopped := func() bool {
				g := m.group(dataShard)
				return g != nil && errors.Is(g.Fault(), stock.ErrDiverged)
			}
			s.await("the standby has stopped", time.Minute, stopped)
			<-time.After(time.Second)
			m.kill(true)

			site, err := node.OpenStandbySite(t.Context(), exportDisks(t, m), m.cfg)
			must(t, err)
			_, err = site.Backup(t.Context(), new(bytes.Buffer))
			if !errors.Is(err, backup.ErrIncomplete) || !errors.Is(err, stock.ErrDiverged) {
				t.Errorf("the promotion returned %v", err)
			}
			must(t, site.Close())

			m.start()
			s.await("the replica is down after a restart", time.Minute, stopped)
			s.awaitStable()
			<-time.After(5 * time.Second) // The primary site must find the node reachable.
			sale.rebuild(m)
		}
	})
}
