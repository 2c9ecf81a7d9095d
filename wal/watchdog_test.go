package wal

import (
	"testing"
	"testing/synctest"
	"time"
)

func newTestWatchdog() (*watchdog, chan string) {
	events, start := make(chan string, 10), time.Now()
	record := func(kind string) func(string) {
		return func(op string) { events <- kind + " " + op + " " + time.Since(start).String() }
	}
	return &watchdog{
		warn: time.Second, exit: 3 * time.Second, onWarn: record("warn"), onExit: record("exit"),
		blocking: func() bool { return false },
	}, events
}

func TestWatchdogTimesEachOperationSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, events := newTestWatchdog()
		for range 10 {
			w := d.begin("write", false)
			<-time.After(900 * time.Millisecond)
			d.end(w)
		}
		w := d.begin("fsync", false) // at 9 s
		<-time.After(10 * time.Second)
		d.end(w)
		d.close()
		if warn, exit := <-events, <-events; warn != "warn fsync 10s" || exit != "exit fsync 12s" || len(events) > 0 {
			t.Errorf("%q, %q and %d more events", warn, exit, len(events))
		}
	})
}

func TestWatchdogIgnoresProcessPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, events := newTestWatchdog()
		ended := d.begin("fsync", false)
		for range watchSteps - 1 { // each tick is an hour late
			ended.timer.Reset(time.Hour)
			<-time.After(time.Hour + time.Millisecond)
		}
		ended.timer.Stop() // as if its tick were waiting for the lock
		d.end(ended)
		w := d.begin("write", false)
		before := w.elapsed
		d.tick(ended)
		if w.elapsed != before {
			t.Error("a tick of the previous operation was counted")
		}
		d.end(w)
		d.close()
		if len(events) > 0 {
			t.Error(<-events)
		}
	})
}
