package waitingroom

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// line simulates individual users of a queue with three nodes. Unlike simulatedSale, it has many
// cohorts, and users who do not follow the rules.
type line struct {
	*room
	signer   *Signer
	rng      *rand.Rand
	now      stock.Time
	state    *stock.QueueState // as the nodes see it
	sketches [3]stock.Sketch
	users    []*lineUser
	// buyers lists the user of each accepted order.
	buyers []*lineUser
	// longestStall is the highest value of the gauge for the alert about idle stock.
	longestStall stock.Time
}

type lineUser struct {
	name string
	// tickets holds every ticket that the user got, oldest first.
	tickets []stock.Ticket
	held    *stock.Order
	script  bool
	// act is called at wakeAt, and returns the pause until the next call.
	act    behavior
	wakeAt stock.Time
}

type behavior func(*line, *lineUser) (pauseMS int64)

const forever = 1 << 40

func newLine(t *testing.T, units int64) *line {
	x := &line{room: newRoom(t, units), signer: NewSigner([]byte("key")), rng: rand.New(rand.NewPCG(3, 4)), now: opening}
	x.pollRate = 3000
	x.state = x.serve(x.now)
	return x
}

// add lets n users join, and returns when their cohort has closed. Without a behavior, they leave.
func (x *line) add(n int, act behavior) []*lineUser {
	for range n {
		u := &lineUser{name: fmt.Sprint("user-", len(x.users)), act: act}
		x.users = append(x.users, u)
		x.join(u)
	}
	x.run(6000, nil)
	return x.users[len(x.users)-n:]
}

// join uses a random node.
func (x *line) join(u *lineUser) {
	ticket, _ := x.signer.Issue("tea", u.name, &x.state.Queue)
	x.sketches[x.rng.IntN(len(x.sketches))].Add(x.signer.UserHash("tea", u.name, x.state.ID))
	if !slices.Contains(u.tickets, ticket) {
		u.tickets = append(u.tickets, ticket)
	}
}

// run lets ms pass, or less if done returns true. It reports whether done did.
func (x *line) run(ms int64, done func() bool) bool {
	for end := x.now.Add(ms); x.now < end; {
		x.now += ledger.ServeIntervalMS
		x.lead()
		for _, u := range slices.Backward(x.users) { // Users further back win every tie.
			if u.act != nil && x.now >= u.wakeAt {
				u.wakeAt = x.now.Add(u.act(x, u))
			}
		}
		if done != nil && done() {
			return true
		}
	}
	return false
}

func (x *line) lead() {
	x.expire(x.now)
	before := x.state
	for _, sketch := range x.sketches {
		x.must(x.now, &ledger.SyncQueue{SKU: "tea", Node: "n1", PollRate: x.pollRate, Queue: before.ID, Cohort: before.Open, Users: sketch})
	}
	x.state = x.serve(x.now)
	x.queue = x.state.ID
	if x.state.ID != before.ID || x.state.Open != before.Open {
		clear(x.sketches[:])
	}
	if since := x.admission.IdleStockSince(x.ledger, x.now); since != 0 {
		x.longestStall = max(x.longestStall, x.now-since)
	}
}

func (x *line) status(u *lineUser) TicketStatus {
	return x.answerPoll(x.state, u.tickets[0].QueuePosition, x.now)
}

// buy orders with each of the user's tickets until one is accepted.
func (x *line) buy(u *lineUser, qty int64) bool {
	for _, ticket := range u.tickets {
		c := x.order(u.name, ticket.QueuePosition)
		c.Qty, c.Ticket = qty, &ticket
		if out := x.do(x.now, c); out.Code == stock.OK {
			u.held, x.buyers = out.Order, append(x.buyers, u)
			return true
		}
	}
	return false
}

func (x *line) meta() ledger.Meta {
	x.keys++
	return ledger.Meta{Key: fmt.Sprint("m", x.keys)}
}

func (x *line) pay(u *lineUser) {
	x.must(x.now, &ledger.Confirm{Order: u.held.ID, PaymentID: "p", Revision: u.held.Revision()})
}

func (x *line) update(p stock.Patch) {
	x.must(x.now, &ledger.Update{Meta: x.meta(), SKU: "tea", Patch: p})
}

func (x *line) freeze(frozen bool) {
	x.must(x.now, &ledger.Freeze{Meta: x.meta(), SKU: "tea", Frozen: frozen})
}

// changeLeader also loses the polls that the nodes were about to report.
func (x *line) changeLeader() {
	x.admission.Clear()
	x.polling = nil
}

// honest obeys poll_after_ms, and needs one to two seconds to order.
func honest(x *line, u *lineUser) int64 {
	status := x.status(u)
	if status.State != TicketActive {
		return status.PollAfterMS
	}
	u.act = func(x *line, u *lineUser) int64 {
		if !x.buy(u, 1) {
			return ledger.RetryIntervalMS + x.rng.Int64N(500)
		}
		x.pay(u)
		return forever
	}
	return 1000 + x.rng.Int64N(1000)
}

// pollsFast orders in the moment in which its ticket is active.
func pollsFast(x *line, u *lineUser) int64 {
	u.script = true
	if x.status(u).State == TicketActive {
		x.buy(u, 1)
	}
	return 0
}

// onlyPolls never orders.
func onlyPolls(x *line, u *lineUser) int64 { return x.status(u).PollAfterMS }

// joinsAgain collects a ticket in every cohort, and otherwise behaves like act.
func joinsAgain(act behavior) behavior {
	return func(x *line, u *lineUser) int64 {
		x.join(u)
		return act(x, u)
	}
}

// lower changes the user's order to one unit.
func (x *line) lower(u *lineUser) {
	c := &ledger.BeginChange{Meta: x.meta(), Order: u.held.ID, Revision: 1}
	at := u.held.Lines()[0].Address
	c.Plan.Parts = []stock.WantedPart{{Address: at, Lines: []stock.Wanted{{SKU: at.SKU, Qty: 1}}}}
	u.held = x.must(x.now, c).Order
}

// The ways in which a user who holds two units can make one or two available.
var comebacks = map[string]struct {
	paid  bool
	units int
	do    func(*line, *lineUser)
}{
	"cancelled": {false, 2, func(x *line, u *lineUser) { x.must(x.now, &ledger.Cancel{Order: u.held.ID}) }},
	"expired":   {false, 2, func(*line, *lineUser) {}},
	"lowered": {false, 1, func(x *line, u *lineUser) {
		x.lower(u)
		x.pay(u)
	}},
	"returned": {true, 1, func(x *line, u *lineUser) {
		x.must(x.now, &ledger.Return{Meta: x.meta(), Order: u.held.ID, Qty: 1, Restock: true})
	}},
	"restocked": {true, 2, func(x *line, _ *lineUser) { x.restock(2) }},
}

func (x *line) restock(units int64) {
	x.must(x.now, &ledger.Adjust{Meta: x.meta(), SKU: "tea", Delta: units})
}

// sellOut lets users order two units each, and returns them.
func (x *line) sellOut(paid bool) []*lineUser {
	owners := x.add(int(x.ledger.Availability().Available/2), nil)
	for _, u := range owners {
		if !x.buy(u, 2) {
			x.t.Fatal("a user of an empty queue cannot order")
		}
		if paid {
			x.pay(u)
		}
	}
	x.buyers = nil
	x.run(1000, nil)
	return owners
}

// wantHonestBuyers waits for that many orders, none of which may be a script's.
func (x *line) wantHonestBuyers(orders int) {
	x.t.Helper()
	x.run(120_000, func() bool { return len(x.buyers) >= orders })
	scripts := slices.DeleteFunc(slices.Clone(x.buyers), func(u *lineUser) bool { return !u.script })
	if len(x.buyers) < orders || len(scripts) > 0 {
		x.t.Errorf("%d of %d orders were placed, %d of them by scripts", len(x.buyers), orders, len(scripts))
	}
}

func TestScriptsDoNotOvertakeWhenUnitsComeBack(t *testing.T) {
	t.Parallel()
	for name, comeback := range comebacks {
		for _, owners := range []int64{1, 7} {
			t.Run(fmt.Sprint(name, " by ", owners), func(t *testing.T) {
				x := newLine(t, 2*owners)
				users := x.sellOut(comeback.paid)
				x.add(20, honest)
				x.add(30, joinsAgain(pollsFast))
				for _, u := range users {
					comeback.do(x, u)
				}
				x.wantHonestBuyers(comeback.units * len(users))
			})
		}
	}
}

// The step has doubled several times when it reaches the honest users.
func TestScriptsDoNotOvertakeBehindUsersWhoHaveLeft(t *testing.T) {
	t.Parallel()
	for _, gone := range []int{1, 15, 900} {
		x := newLine(t, 2)
		x.sellOut(true)
		x.add(gone, nil)
		x.add(2, honest)
		x.add(30, pollsFast)
		x.restock(2)
		x.wantHonestBuyers(2)
	}
}

// Each account polls only when it is next, so that each account gets a separate head start.
func TestAccountsThatOnlyPollCannotStallTheLine(t *testing.T) {
	t.Parallel()
	x := newLine(t, 2)
	x.sellOut(true)
	x.add(200, func(x *line, u *lineUser) int64 {
		if x.state.Ahead(u.tickets[0].QueuePosition) < 2 {
			x.status(u)
		}
		return 0
	})
	ann := x.add(1, honest)[0]
	x.restock(1)
	if !x.run(60_000, func() bool { return ann.held != nil }) {
		t.Errorf("Ann is %+v", x.status(ann))
	}
}

// Holdfast cannot tell these accounts from slow buyers, so each head start that they waste doubles
// the next. That one includes as many users behind Ann as there are such accounts, but no more.
func TestAccountsThatOnlyPollWidenTheHeadStart(t *testing.T) {
	t.Parallel()
	for _, accounts := range []int{1, 3, 7} {
		x := newLine(t, 2)
		x.sellOut(true)
		x.add(accounts, onlyPolls)
		x.add(1, honest)
		x.add(accounts, onlyPolls)
		x.add(30, pollsFast)
		x.restock(1)
		x.wantHonestBuyers(1)
	}
}

// The leader changes before the units come back, in the same moment, or during a head start.
func TestScriptsDoNotOvertakeAfterALeaderChange(t *testing.T) {
	t.Parallel()
	for _, gone := range []int{0, 15} {
		for changeMS := int64(-1000); changeMS <= 8000; changeMS += 500 {
			x := newLine(t, 2)
			x.sellOut(true)
			x.add(gone, nil)
			x.add(2, honest)
			x.add(30, pollsFast)
			if changeMS < 0 {
				x.changeLeader()
				x.run(-changeMS, nil)
			}
			x.restock(2)
			if changeMS >= 0 {
				x.run(changeMS, nil)
				x.changeLeader()
			}
			x.wantHonestBuyers(2)
		}
	}
}

// The last of the honest users polls every 20 s, and the scripts are right behind that user.
func TestScriptsDoNotOvertakeUsersWithLongPauses(t *testing.T) {
	t.Parallel()
	t.Run("restock", func(t *testing.T) {
		x := newLine(t, 2)
		x.sellOut(true)
		x.add(3000, honest)
		x.add(30, pollsFast)
		x.restock(2000)
		x.wantHonestBuyers(2000)
	})
	t.Run("new leader during a restock", func(t *testing.T) {
		x := newLine(t, 2)
		x.sellOut(true)
		x.add(3000, honest)
		x.add(30, pollsFast)
		x.restock(2000)
		x.run(6000, nil)
		x.changeLeader()
		x.wantHonestBuyers(2000)
	})
	t.Run("opening moved to now", func(t *testing.T) {
		x := newLine(t, 1500)
		x.update(stock.Patch{OpensAt: new(x.now.Add(3_600_000))})
		x.lead()
		users := x.add(3000, honest)
		for _, u := range users {
			if x.state.Ahead(u.tickets[0].QueuePosition) > 2500 {
				u.act, u.wakeAt = pollsFast, 0
			}
		}
		x.run(30_000, nil)
		x.update(stock.Patch{OpensAt: new(stock.Time(0))})
		x.wantHonestBuyers(1500)
	})
}

func TestScriptsDoNotOvertakeActiveUsersOfASoldOutSKU(t *testing.T) {
	t.Parallel()
	x := newLine(t, 2)
	early := x.add(3, nil)
	x.sellOut(true)
	for _, u := range early {
		u.act = honest
	}
	x.add(30, pollsFast)
	x.restock(3)
	x.wantHonestBuyers(3)
}

// What a script does with an order, shortly after it has placed it.
var abuses = map[string]func(*line, *lineUser){
	"cancel":     func(x *line, u *lineUser) { x.must(x.now, &ledger.Cancel{Order: u.held.ID}) },
	"let expire": func(*line, *lineUser) {},
	"lower":      (*line).lower,
	"pay and return": func(x *line, u *lineUser) {
		x.pay(u)
		x.must(x.now, &ledger.Return{Meta: x.meta(), Order: u.held.ID, Restock: true})
	},
}

// behindScripts returns a line with active scripts, then users who have left, and then Ann.
func behindScripts(t *testing.T, accounts, gone int) (x *line, scripts []*lineUser, ann *lineUser) {
	x = newLine(t, 3)
	scripts = x.add(accounts, nil)
	x.freeze(true)
	x.run(1000, nil)
	for _, u := range scripts {
		u.act = joinsAgain(func(*line, *lineUser) int64 { return 1000 })
	}
	x.add(gone, nil)
	ann = x.add(1, honest)[0]
	x.freeze(false)
	return x, scripts, ann
}

// One account has one turn, whatever it does with its orders and however many tickets it has.
func TestOneScriptCannotStallTheLine(t *testing.T) {
	t.Parallel()
	for name, abuse := range abuses {
		t.Run(name, func(t *testing.T) {
			x, scripts, ann := behindScripts(t, 1, 500)
			scripts[0].act = joinsAgain(func(x *line, u *lineUser) int64 {
				if u.held != nil {
					abuse(x, u)
					u.held = nil
				}
				_ = x.buy(u, 3) || x.buy(u, 2) || x.buy(u, 1)
				return 1500
			})
			// The script may hold all units once, for a minute.
			if !x.run(100_000, func() bool { return ann.held != nil }) {
				t.Errorf("Ann is %+v after %d orders of the script", x.status(ann), len(x.buyers))
			}
		})
	}
}

// Just before its hold ends, the script gives two of three units back and orders them again.
func TestLoweringGivesNoSecondHold(t *testing.T) {
	t.Parallel()
	x := newLine(t, 3)
	script := x.add(1, nil)[0]
	if !x.buy(script, 3) {
		t.Fatal("a user of an empty queue cannot order")
	}
	x.run(1000, nil)
	x.add(3, honest)
	x.run(50_000, nil)
	abuses["lower"](x, script)
	script.script, x.buyers = true, nil
	x.buy(script, 2)
	x.wantHonestBuyers(3)
}

// The accounts have kept their active tickets, and use them one by one to feign sales.
func TestManyAccountsCannotStallTheLineOrHideTheStall(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		abuse string
		qty   int64
		// stall is the least value of the gauge. While all units are held, no stock is idle.
		stall stock.Time
	}{
		"cancel":           {"cancel", 1, 20_000},
		"pay and return":   {"pay and return", 1, 20_000},
		"cancel all units": {"cancel", 3, 0},
	} {
		t.Run(name, func(t *testing.T) {
			x, scripts, ann := behindScripts(t, 60, 5000)
			for _, u := range scripts[:40] {
				if ann.held == nil && x.buy(u, c.qty) {
					x.run(1000, nil)
					abuses[c.abuse](x, u)
					x.run(500, nil)
				}
			}
			if !x.state.Active(ann.tickets[0].QueuePosition) || x.longestStall < c.stall {
				t.Errorf("after a minute, Ann is %+v, and the gauge has reached %d ms", x.status(ann), x.longestStall)
			}
		})
	}
}

func TestAccountsCountOnceHoweverOftenTheyJoin(t *testing.T) {
	t.Parallel()
	for _, accounts := range []int{1, 1500} {
		x := newLine(t, 2)
		x.sellOut(true)
		x.add(accounts, joinsAgain(func(*line, *lineUser) int64 { return 4000 }))
		const others = 5 // Each closes a cohort.
		for range others {
			x.add(1, nil)
		}
		ann := x.add(1, nil)[0]
		if ahead := int(x.status(ann).Ahead); ahead > others+accounts*11/10 || ahead < others+accounts*9/10 {
			t.Errorf("%d accounts and %d other users count as %d", accounts, others, ahead)
		}
	}
}

func TestOldTicketsDoNotBeatANewDraw(t *testing.T) {
	t.Parallel()
	for name, reopen := range map[string]func(*line){
		"new opening": func(x *line) { x.update(stock.Patch{OpensAt: new(x.now.Add(20_000))}) },
		"later, then earlier": func(x *line) {
			x.update(stock.Patch{OpensAt: new(x.now.Add(3_600_000))})
			x.update(stock.Patch{OpensAt: new(x.now.Add(20_000))})
		},
		"off and on": func(x *line) {
			x.update(stock.Patch{Queue: new(false)})
			x.update(stock.Patch{Queue: new(true), OpensAt: new(x.now.Add(20_000))})
		},
	} {
		t.Run(name, func(t *testing.T) {
			x := newLine(t, 5)
			scripts := x.add(5, nil)
			reopen(x)
			x.lead()
			for _, u := range scripts {
				u.script, u.act = true, func(x *line, u *lineUser) int64 {
					x.buy(u, 1)
					return 0
				}
			}
			x.add(300, honest)
			x.wantHonestBuyers(5)
		})
	}
}
