package actors

import (
	"sync/atomic"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// item is a command. p is its waiting request, on the replica that proposed it.
type item struct {
	cmd ledger.Command
	p   *pending
	// term is the term of admission. The item must not be proposed in another term (rule R14).
	term uint64
}

// logEntry is a committed log entry.
type logEntry struct {
	index, term uint64
	header      ledger.Header
	items       []item
	// holders counts the actors that have not applied their part yet.
	holders atomic.Int64
	replica *Replica
	// incomplete is set if an actor stopped before it applied its part.
	incomplete atomic.Bool
	applied    bool // guarded by progress.mu
	// now is the entry's log time. events collects its changes for the feed, under progress.mu.
	now    stock.Time
	events *[]byte
}

// release is called by each holder after it has applied its part.
func (e *logEntry) release() {
	if e.holders.Add(-1) > 0 {
		return
	}
	<-e.replica.progress.slots
	if !e.incomplete.Load() {
		e.replica.progress.complete(e)
	}
}

// abort releases the entry without counting it as applied.
func (e *logEntry) abort() {
	e.incomplete.Store(true)
	e.release()
}

// logEntryPart is one hot SKU's part of an entry.
type logEntryPart struct {
	at    stock.Position
	entry *logEntry
	items []item
	// If next > 0, items aliases entry.items and ends at that index.
	next int
}

// Control messages. They share the priority queue, so they are ordered with log entries.
type (
	elected      struct{ term uint64 }  // to the proposer: propose the opening entry
	reopen       struct{ term uint64 }  // to the proposer: the opening entry was lost
	submit       struct{ items []item } // to the proposer: admitted commands
	clocksAgreed struct{ term uint64 }  // to the shard actor: the term passed the gate
	termOpened   struct{ term uint64 }  // to hot SKUs: open admission
	termClosed   struct{ term uint64 }  // to all: terms up to term have ended
	sweep        struct{}               // to hot SKUs: look for orders to evict
	wake         struct{}               // from an alarmClock
	cooldownTick struct{}               // to a demoted actor
)

// failed returns commands that were not executed or whose outcome is unknown.
type failed struct {
	items []item
	out   stock.Outcome
}

// demotion is the last committed message that a hot SKU's actor receives, so the SKU changes actors
// at a log index (R16).
type demotion struct{ of *hotSKU }

// returnedLedger is the reply to demotion.
type returnedLedger struct {
	handler *skuHandler
	// of lets the shard actor discard a ledger from before a restore.
	of *hotSKU
}

// restored replaces the whole state of a replica.
type restored struct {
	book *ledger.Book
	done chan struct{}
}

// resolved carries Raft's result for a proposal. A nil err means committed.
type resolved struct {
	sequence uint64
	err      error
}

// IgnoreDeadLetterLogging keeps user data out of the actor library's log.
func (*pending) IgnoreDeadLetterLogging()        {}
func (*bundle) IgnoreDeadLetterLogging()         {}
func (*logEntry) IgnoreDeadLetterLogging()       {}
func (*logEntryPart) IgnoreDeadLetterLogging()   {}
func (*failed) IgnoreDeadLetterLogging()         {}
func (*returnedLedger) IgnoreDeadLetterLogging() {}

// bundle is several requests for one actor.
type bundle struct{ requests []*pending }

func undeliverableAll(priority []any, requests []*pending) {
	for _, p := range requests {
		undeliverable(p)
	}
	for _, msg := range priority {
		undeliverable(msg)
	}
}

// undeliverable finishes the requests in a message whose actor has stopped. They count as not
// executed (R16).
func undeliverable(msg any) {
	switch m := msg.(type) {
	case *pending:
		m.metrics().lost.Inc()
		m.finish(stock.Outcome{Code: stock.NoLeader})
	case *bundle:
		for _, p := range m.requests {
			undeliverable(p)
		}
	case *submit:
		finishItems(m.items, stock.Outcome{Code: stock.NoLeader})
	case *failed:
		finishItems(m.items, m.out)
	case *logEntry:
		finishItems(m.items, stock.Outcome{Code: stock.OutcomeUnknown})
		m.abort()
	case *logEntryPart:
		finishItems(m.items, stock.Outcome{Code: stock.OutcomeUnknown})
		m.entry.abort()
	case *visitor:
		m.incomplete.Store(true)
		m.release()
	case *returnedLedger:
		m.handler.close()
	}
}
