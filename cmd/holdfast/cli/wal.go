package cli

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"holdfast/cmd/holdfast/doctor"
	"holdfast/wal"
)

func (a *app) walCommand() *cobra.Command {
	verify := &cobra.Command{
		Use: "verify DIR", Short: "Check a log for corruption", Args: exactly("DIR"),
		Example: "  holdfast wal verify holdfast-data",
		Long: `Verify every checksum in the log of a stopped node. DIR is a data directory or its wal/ directory.
A torn tail after a crash is not corruption; the next start truncates it.

Exit codes: 0 intact, 1 unreadable, 4 corrupt.`,
		RunE: func(_ *cobra.Command, args []string) error { return a.readWAL(args[0], a.printWALSummary) },
	}
	return groupCommand("wal", "Examine the log of a stopped node (read-only)", verify.Example, verify, a.walInspectCommand())
}

func (a *app) walInspectCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "inspect DIR", Short: "List the segments, Raft groups or frames of a log", Args: exactly("DIR"),
		Example: `  holdfast wal inspect holdfast-data
  holdfast wal inspect holdfast-data --entries --group 1 --from 100 --to 200`,
		Long: `List the segments and Raft groups in the log of a stopped node. DIR is a data directory or its wal/
directory. If the log is corrupt, list the part before the damage and exit with code 4.`,
	}
	var filter wal.Filter
	f := cmd.Flags()
	frames := f.Bool("entries", false, "list individual frames, without their payload")
	group := f.Uint64("group", 0, "Raft group to list (default: all)")
	f.Uint64Var(&filter.From, "from", 0, "first index to list")
	f.Uint64Var(&filter.To, "to", 0, "last index to list")
	limit := f.Int("limit", 1000, "maximum number of frames")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		for _, flag := range []string{"group", "from", "to", "limit"} {
			if f.Changed(flag) && !*frames {
				return usagef("--%s needs --entries", flag)
			}
		}
		if !*frames {
			return a.readWAL(args[0], a.printWALContents)
		}
		if *group > math.MaxUint32 {
			return usagef("--group %d is out of range", *group)
		}
		filter.Group = ifChanged(f, "group", uint32(*group))
		return a.printFrames(args[0], filter, *limit)
	}
	return cmd
}

// walDir returns dir/wal if it exists, otherwise dir. It rejects the log of a running node, where a
// write in progress could look like corruption.
func walDir(dir string) (string, error) {
	if s, err := os.Stat(filepath.Join(dir, "wal")); err == nil && s.IsDir() {
		dir = filepath.Join(dir, "wal")
	}
	if doctor.LogInUse(dir) {
		return "", fmt.Errorf("%s is in use; stop the node first", dir)
	}
	_, err := os.ReadDir(dir)
	return dir, err
}

func walError(dir string, err error) error {
	if errors.Is(err, wal.ErrCorrupt) {
		err = exitWith(ExitCorrupt, err)
	}
	return fmt.Errorf("%s: %w", dir, err)
}

// jsonObject is output that needs no named type.
type jsonObject = map[string]any

// readWAL verifies a log and calls show, even if the log is corrupt. The jsonObject has the members
// common to verify and inspect.
func (a *app) readWAL(dir string, show func(wal.Report, jsonObject) error) error {
	dir, err := walDir(dir)
	if err != nil {
		return err
	}
	r, err := wal.Verify(nil, dir)
	out := jsonObject{"dir": dir, "sound": err == nil, "cluster_id": hex.EncodeToString(r.ClusterID[:])}
	switch damage, corrupt := errors.AsType[*wal.CorruptionError](err); {
	case corrupt:
		out["corrupt"] = jsonObject{
			"segment": damage.Segment, "offset": damage.Offset, "reason": damage.Reason, "entries": lossJSON(damage.Loss),
		}
		return errors.Join(show(r, out), walError(dir, err))
	case err != nil:
		return walError(dir, err)
	case len(r.Segments) == 0:
		return fmt.Errorf("no log found in %s", dir)
	}
	verdict := "The log is intact."
	if t := r.TornTail; t != nil {
		out["torn_tail"] = jsonObject{"segment": t.Segment, "offset": t.Offset, "bytes": t.Bytes, "entries": lossJSON(t.Entries)}
		verdict += fmt.Sprintf(" The next start truncates an unacknowledged torn tail of %d bytes in segment %s at offset %d.",
			t.Bytes, t.Segment, t.Offset)
		for _, e := range t.Entries {
			verdict += fmt.Sprintf("\nThe torn tail contains %s.", e)
		}
	}
	err = show(r, out)
	a.note("%s", verdict)
	return err
}

func lossJSON(losses []wal.Loss) []jsonObject {
	ranges := []jsonObject{}
	for _, l := range losses {
		ranges = append(ranges, jsonObject{"group": l.Group, "first": l.First, "last": l.Last})
	}
	return ranges
}

func (a *app) printWALSummary(r wal.Report, out jsonObject) error {
	batches := 0
	entries := uint64(0)
	groups := []jsonObject{}
	for _, s := range r.Segments {
		batches += s.Batches
	}
	for _, g := range r.Groups {
		groups = append(groups, jsonObject{"group": g.ID, "first": g.First, "last": g.Last, "bytes": g.LiveBytes})
		if g.First > 0 {
			entries += g.Last - g.First + 1
		}
	}
	out["segments"] = len(r.Segments)
	out["batches"] = batches
	out["entries"] = entries
	out["groups"] = groups
	state := "intact"
	if out["corrupt"] != nil {
		state = "corrupt"
	} else if r.TornTail != nil {
		state = "intact, torn tail"
	}
	t := newTable("LOG", "SEGMENTS", "BATCHES", "GROUPS", "ENTRIES", "CLUSTER")
	t.add(state, len(r.Segments), batches, len(groups), entries, out["cluster_id"])
	return a.print(out, t)
}

func (a *app) printWALContents(r wal.Report, out jsonObject) error {
	var live, used int64
	segments := []jsonObject{}
	segmentTable := newTable("SEGMENT", "STATE", "BYTES", "USED", "LIVE", "DEAD", "BATCHES", "FRAMES")
	for _, s := range r.Segments {
		state := "active"
		dead := s.UsedBytes - s.LiveBytes
		if s.Sealed {
			state = "sealed"
		} else if s.Batches == 0 {
			state = "prepared"
		}
		live += s.LiveBytes
		used += s.UsedBytes
		segmentTable.add(s.Name, state, s.Bytes, s.UsedBytes, s.LiveBytes, dead, s.Batches, s.Frames)
		segments = append(segments, jsonObject{
			"name": s.Name, "state": state,
			"bytes": s.Bytes, "used_bytes": s.UsedBytes, "live_bytes": s.LiveBytes, "dead_bytes": dead,
			"batches": s.Batches, "frames": s.Frames, "first_batch": s.FirstBatch, "last_batch": s.LastBatch,
		})
	}

	groups := []jsonObject{}
	groupTable := newTable("GROUP", "ENTRIES", "TERMS", "BYTES", "OLDEST SEGMENT", "KEYS")
	for _, g := range r.Groups {
		groupTable.add(g.ID, showRange(g.First, g.Last), showRange(g.FirstTerm, g.LastTerm), g.LiveBytes, g.Oldest, len(g.Keys))
		groups = append(groups, jsonObject{
			"group": g.ID, "first": g.First, "last": g.Last, "first_term": g.FirstTerm, "last_term": g.LastTerm,
			"live_bytes": g.LiveBytes, "oldest_segment": g.Oldest, "keys": append([]string{}, g.Keys...),
		})
	}
	out["segments"] = segments
	out["groups"] = groups
	out["live_bytes"] = live
	out["dead_bytes"] = used - live
	return a.print(out, segmentTable, groupTable)
}

func showRange(first, last uint64) string {
	if first == 0 {
		return ""
	}
	return fmt.Sprintf("%d to %d", first, last)
}

func (a *app) printFrames(dir string, filter wal.Filter, limit int) error {
	dir, err := walDir(dir)
	if err != nil {
		return err
	}
	errLimit := errors.New("limit reached")
	frames := []jsonObject{}
	t := newTable("SEGMENT", "OFFSET", "BATCH", "GROUP", "KIND", "INDEX", "TERM", "BYTES", "DATA", "LIVE")
	err = wal.Inspect(nil, dir, filter, func(f wal.FrameReport) error {
		if len(frames) == limit {
			return errLimit
		}
		frames = append(frames, jsonObject{
			"segment": f.Segment, "offset": f.Offset, "batch": f.Batch, "kind": f.Kind, "group": f.Group, "key": f.Key,
			"first": f.First, "last": f.Last, "term": f.Term, "bytes": f.Bytes, "data_bytes": f.Data, "live": f.Live,
		})
		if f.Term > 0 {
			t.add(f.Segment, f.Offset, f.Batch, f.Group, f.Kind, f.First, f.Term, f.Bytes, f.Data, f.Live)
		} else {
			t.add(f.Segment, f.Offset, f.Batch, f.Group, f.Kind, showRange(f.First, f.Last)+f.Key, "", f.Bytes, "", f.Live)
		}
		return nil
	})
	if errors.Is(err, errLimit) {
		a.note("There are more than %d frames. Filter with --group, --from and --to, or raise --limit.", limit)
	} else if err != nil {
		return walError(dir, err)
	}
	return a.print(frames, t)
}
