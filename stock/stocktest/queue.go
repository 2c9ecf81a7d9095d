package stocktest

import (
	"cmp"
	"math"
	"math/big"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// queue keeps the size of every cohort, including the served cohorts. The last cohort is open.
type queue struct {
	id      uint64
	sizes   []int64
	serving stock.QueuePosition
	// gaveBack holds, for each user who gave units back, the cohort that was then open.
	gaveBack map[string]int
}

func comparePositions(a, b stock.QueuePosition) int {
	return cmp.Or(cmp.Compare(a.Cohort, b.Cohort), cmp.Compare(a.Draw, b.Draw))
}

// switchFeatures runs before the SKU's spec becomes next.
func (s *sku) switchFeatures(at stock.Position, next *stock.Spec) {
	switch q := s.queue; {
	case !next.Queue:
		s.queue = nil
	case q == nil, at.Now < next.OpensAt && (len(q.sizes) > 1 || q.serving != stock.QueuePosition{}):
		s.queue = &queue{id: at.Index, sizes: []int64{0}, gaveBack: map[string]int{}}
	}
	if s.row.MaxUnpaid == 0 {
		s.unpaidAfter = s.last
	}
	s.enforce(at, next.AutoFreeze)
}

func (o *Oracle) advanceQueue(at stock.Position, c *ledger.AdvanceQueue) {
	s, _ := o.find(c.SKU)
	if s == nil || s.row.Broken || s.queue == nil || s.queue.id != c.Queue {
		return
	}
	q := s.queue
	opened := at.Now >= s.row.OpensAt
	if int(c.Cohort) == len(q.sizes)-1 {
		q.sizes[c.Cohort] = max(q.sizes[c.Cohort], c.Size)
		if c.Close && opened {
			q.sizes = append(q.sizes, 0)
		}
	}
	end := stock.QueuePosition{Cohort: uint32(len(q.sizes))}
	if opened && comparePositions(q.serving, c.Serving) < 0 && comparePositions(c.Serving, end) <= 0 {
		q.serving = c.Serving
	}
}

// rank counts the users of all cohorts who precede p.
func (q *queue) rank(p stock.QueuePosition) (users int64) {
	for cohort, size := range q.sizes {
		if cohort < int(p.Cohort) {
			users += size
		} else if cohort == int(p.Cohort) {
			n := new(big.Int).SetUint64(p.Draw)
			users += n.Rsh(n.Mul(n, big.NewInt(size)), 64).Int64()
		}
	}
	return users
}

// waiting counts the users who are not active. q may be nil.
func (q *queue) waiting() int64 {
	if q == nil {
		return 0
	}
	return q.rank(stock.QueuePosition{Cohort: uint32(len(q.sizes))}) - q.rank(q.serving)
}

// checkTicket returns the zero Outcome if the order may proceed.
func (s *sku) checkTicket(t *stock.Ticket) stock.Outcome {
	switch q := s.queue; {
	case q == nil:
	case t == nil || t.Queue != q.id:
		return refuse(stock.TicketRequired)
	case comparePositions(t.QueuePosition, q.serving) >= 0:
		return refuseWith(stock.TicketNotActive, stock.Detail{Ahead: q.rank(t.QueuePosition) - q.rank(q.serving)})
	}
	return stock.Outcome{}
}

// giveBack records a cancellation, an expiry, a return or a lower quantity.
func (s *sku) giveBack(r *row, units int64) {
	if s.queue != nil && r.first.Version > s.queue.id && units > 0 {
		s.queue.gaveBack[r.buyer] = len(s.queue.sizes) - 1
	}
}

// unpaid counts the user's open and held orders since MaxUnpaid was turned on, and the orders that
// are only prepared.
func (s *sku) unpaid(user string) (n int64) {
	for _, v := range s.records {
		if v.unpaid && v.buyer == user {
			n++
		}
	}
	for _, r := range s.rows {
		if r.unpaid() && r.order.Qty > 0 && r.buyer == user && r.order.ID.Counter > s.unpaidAfter {
			n++
		}
	}
	return n
}

// queueCommand draws a command for a waiting room or for MaxUnpaid.
func (g *generator) queueCommand() ledger.Command {
	name := g.sku()
	q := &queue{id: g.at.Index, sizes: []int64{0}}
	if s, _ := g.oracle.find(name); s != nil && s.queue != nil {
		q = s.queue
	}
	id := q.id - uint64(g.roll(12)/11)
	switch k := g.roll(20); {
	case k < 11:
		c := g.place().(*ledger.Place)
		c.SKU = name
		c.Ticket = &stock.Ticket{Queue: id, QueuePosition: g.near(q.serving)}
		return g.withLines(c)
	case k < 17:
		return &ledger.AdvanceQueue{
			SKU: name, Queue: id, Cohort: uint32(max(0, len(q.sizes)-1-g.roll(6)/5)),
			Size: oneOf[int64](g, 3, 0, 1000, 1<<40), Close: g.roll(2) == 1, Serving: g.near(q.serving),
		}
	case k < 19:
		return &ledger.Update{Meta: g.nodeMeta(), SKU: name, Patch: stock.Patch{MaxUnpaid: new(oneOf[int32](g, 1, 1, 2, 0))}}
	}
	patch := stock.Patch{Queue: new(g.roll(3) != 2), ThinkMS: new(oneOf[int32](g, 0, 1000))}
	patch.Captcha = new(*patch.ThinkMS == 0)
	return &ledger.Update{Meta: g.nodeMeta(), SKU: name, Patch: patch}
}

// near draws a position at, next to or around p.
func (g *generator) near(p stock.QueuePosition) stock.QueuePosition {
	p.Draw = oneOf(g, 0, p.Draw, p.Draw-1, p.Draw+1, 1<<63, math.MaxUint64)
	p.Cohort = oneOf(g, p.Cohort, p.Cohort, max(p.Cohort, 1)-1, p.Cohort+1, p.Cohort+2)
	return p
}

// addQueue sets Queue and MaxUnpaid.
func (g *generator) addQueue(spec *stock.Spec) {
	spec.MaxUnpaid = oneOf[int32](g, 1, 0, 2)
	spec.ThinkMS = stock.MinThinkMS * spec.MaxUnpaid // any valid value: the ledger only stores it
	spec.Captcha = spec.MaxUnpaid == 2
	spec.Queue = spec.Mode != stock.ModeOnPayment && g.roll(3) != 2
	if spec.Queue {
		spec.LimitPerUser = cmp.Or(spec.LimitPerUser, 4)
	}
}
