package storage

import (
	"math"
	"time"

	"holdfast/stock"
)

// maxSamples bounds a timeline while nothing is flushed. It covers twice MaxDelayLimit.
const maxSamples = int(2 * MaxDelayLimit / planInterval)

// timeline records when a shard's rows changed, from samples of Source.Progress. It gives the size
// and the age of a backlog without reading a row. A follower keeps it too, so that it can continue
// with the same deadlines if it takes over a shared database.
type timeline struct {
	samples   []sample // ascending by Index; the first is only the start of the second
	sampledAt time.Time
}

// sample describes the changes since the previous sample.
type sample struct {
	stock.Progress
	since time.Time // no change is older
}

// part is a range of unflushed log entries that share a deadline.
type part struct {
	shard   *shardFlusher
	upTo    uint64
	changes int64
	since   time.Time
}

func changesIn(parts []part) (n int64) {
	for _, p := range parts {
		n += p.changes
	}
	return n
}

// add records a sample and returns the number of new changes. Their age is that of their log
// entries, which is high during a replay.
func (t *timeline) add(now time.Time, p stock.Progress, age time.Duration) int64 {
	since := now.Add(-max(age, now.Sub(t.sampledAt)))
	t.sampledAt = now
	if len(t.samples) == 0 {
		t.samples = []sample{{Progress: p}}
	}
	last := t.samples[len(t.samples)-1]
	switch {
	case p.From != last.From || p.Index < last.Index || p.Changes < last.Changes: // another state
		t.samples = []sample{{Progress: p}}
		return 0
	case p.Index == last.Index:
		return 0
	}
	t.samples = append(t.samples, sample{p, since})
	t.samples = t.samples[max(0, len(t.samples)-maxSamples):]
	return p.Changes - last.Changes
}

// trim drops the samples that the sink has passed.
func (t *timeline) trim(cursor uint64) {
	for len(t.samples) > 1 && t.samples[1].Index <= cursor {
		t.samples = t.samples[1:]
	}
}

// sample adds the source's progress to the timeline, and returns the number of new changes.
func (f *shardFlusher) sample(now time.Time) int64 {
	p := f.Source.Progress()
	var age time.Duration
	if p.Time != 0 {
		age = f.cfg.Now().Sub(p.Time.Std())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.timeline.trim(f.status.Index)
	return f.timeline.add(now, p, age)
}

// pending returns the status and the parts above its cursor, oldest first. The parts are not known
// if the cursor is older than the timeline, for example after a restart.
func (f *shardFlusher) pending() (st Status, parts []part, known bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	st = f.status
	samples := f.timeline.samples
	if len(samples) == 0 || st.Index < samples[0].Index {
		return st, nil, false
	}
	for i, s := range samples[1:] {
		previous := samples[i]
		if s.Index <= st.Index {
			continue
		}
		// The cursor may lie within the first part.
		left := float64(s.Index-max(st.Index, previous.Index)) / float64(s.Index-previous.Index)
		changes := int64(math.Ceil(left * float64(s.Changes-previous.Changes)))
		parts = append(parts, part{f, s.Index, changes, s.since})
	}
	return st, parts, true
}

// postponedLag returns the parts that are the shard's lag during and after postponing. If it
// returns false, the loop measures the lag by reading rows.
func (f *shardFlusher) postponedLag() ([]part, bool) {
	if at := f.postponedAt.Load(); at == nil || time.Since(*at) >= f.cfg.MaxDelay {
		return nil, false
	}
	st, parts, known := f.pending()
	return parts, known && !st.Remote
}
