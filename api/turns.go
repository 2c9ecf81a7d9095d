package api

import (
	"context"
	"runtime"
	"sync"
	"time"

	"holdfast/internal/share"
)

// readTurns limits the processors that one key name can occupy with quotes, and with the expensive
// reads of the admin listener. One such read takes milliseconds, so a few hundred at once would
// make every step of an order wait for a second. Large priced orders, batches of SKUs and shadow
// deletions take turns too.
//
// Each key name has its own turns for each route, so a read that waits for a slow peer delays
// neither other keys nor other routes. The zero value is ready to use.
type readTurns struct {
	byReader sync.Map // of turnKey to a channel with one element per running read
}

type turnKey struct{ party, route string }

func (req *request) turnKey() turnKey { return turnKey{req.caller.Party(), req.route.name} }

// halfOfProcessors is the number of turns for work that must leave room for orders.
func halfOfProcessors() int { return max(1, runtime.GOMAXPROCS(0)/2) }

func (t *readTurns) of(key turnKey) chan struct{} {
	if key.party == share.Shadow {
		return t.sized(key, max(1, halfOfProcessors()/2))
	}
	return t.sized(key, halfOfProcessors())
}

// sized is like of, for a route that has n turns.
func (t *readTurns) sized(key turnKey, n int) chan struct{} {
	turns, ok := t.byReader.Load(key)
	if !ok {
		turns, _ = t.byReader.LoadOrStore(key, make(chan struct{}, n))
	}
	return turns.(chan struct{})
}

// inTurn runs read when the caller has a turn. It leaves half of the time until the deadline of ctx
// to read. read must not write the response, because a slow client would keep the turn.
func (req *request) inTurn(ctx context.Context, read func()) *problem {
	return runInTurn(ctx, req.server.readTurns.of(req.turnKey()), boundAdminReads, read)
}

func runInTurn(ctx context.Context, turns chan struct{}, bound string, run func()) *problem {
	select {
	case turns <- struct{}{}:
	default:
		deadline, _ := ctx.Deadline()
		select {
		case turns <- struct{}{}:
		case <-time.After(time.Until(deadline) / 2):
			return overloaded(bound)
		case <-ctx.Done():
			return overloaded(bound)
		}
	}
	defer func() { <-turns }()
	run()
	return nil
}
