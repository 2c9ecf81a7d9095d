package ledger_test

import (
	"strconv"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// BenchmarkSale places and pays orders on a leader and two followers, with admission, the encoding
// of the log, and events. One iteration is 100 orders, whose steps share their log entries.
func BenchmarkSale(b *testing.B) {
	priced := stock.Wanted{
		SKU: "sku-0", Qty: 1, Amount: stock.AmountOf(2250), UnitPrice: stock.AmountOf(2500),
		Discounts: stock.DiscountsOf([]stock.Discount{{Promotion: "sale", Amount: 250}}),
	}
	place := func(key string, line stock.Wanted) ledger.Command {
		c := &ledger.Place{Meta: ledger.Meta{Key: key}, User: key}
		c.SetLines([]stock.Wanted{line})
		return c
	}
	for name, order := range map[string]func(key string, i int) ledger.Command{
		"amount": func(key string, _ int) ledger.Command {
			return place(key, stock.Wanted{SKU: "sku-0", Qty: 1, Amount: priced.Amount})
		},
		"priced": func(key string, _ int) ledger.Command { return place(key, priced) },
		"mixed": func(key string, i int) ledger.Command {
			line := priced
			line.Amount -= stock.Amount(i % 12)
			line.UnitPrice -= stock.Amount(i % 12)
			return place(key, line)
		},
		"cart": benchCart,
	} {
		for _, paid := range []bool{false, true} {
			b.Run("order="+name+"/paid="+strconv.FormatBool(paid), func(b *testing.B) {
				s := newBenchShard(b)
				b.ReportAllocs()
				for n := 0; b.Loop(); n += 100 {
					var orders, payments []ledger.Command
					for i := n; i < n+100; i++ {
						orders = append(orders, order(strconv.Itoa(i), i))
					}
					for _, out := range s.finish(orders) {
						if paid {
							payments = append(payments, &ledger.Pay{Order: out.Order.ID, PaymentID: out.Order.Key, Amount: priced.Amount})
						}
					}
					s.finish(payments)
				}
			})
		}
	}
}

// benchCart has three of nine SKUs.
func benchCart(key string, i int) ledger.Command {
	plan := ledger.Plan{HoldTTLMS: 1000, MaxHoldMS: 1000}
	for n := i % 3; n < 9; n += 3 {
		a := stock.Address{SKU: "sku-" + strconv.Itoa(n), Number: uint32(n + 1)}
		plan.Parts = append(plan.Parts, stock.WantedPart{Address: a, Lines: []stock.Wanted{{SKU: a.SKU, Qty: 1}}})
	}
	return &ledger.BeginPlace{Meta: ledger.Meta{Key: key}, SKU: plan.Parts[0].SKU, User: key, Lines: uint64(i), Plan: plan}
}

type benchShard struct {
	b         *testing.B
	books     [3]*ledger.Book // the leader's is the first
	admission ledger.Admission
	writer    *ledger.ProposalWriter
}

func newBenchShard(b *testing.B) *benchShard {
	s := &benchShard{b: b, writer: ledger.NewProposalWriter(0)}
	first := &ledger.Init{Settings: stock.DefaultSettings()}
	commands := []ledger.Command{first}
	for i := range 9 {
		spec := stock.Spec{SKU: "sku-" + strconv.Itoa(i), Stock: stock.MaxStock, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1}
		first.Partitions = append(first.Partitions, stock.PartitionOf(spec.SKU))
		commands = append(commands, &ledger.Create{Meta: ledger.Meta{Key: spec.SKU}, Spec: spec})
	}
	for i := range s.books {
		s.books[i] = ledger.NewBook()
		s.books[i].RecordEvents()
	}
	s.commit(commands)
	return s
}

// finish takes commands through all steps of a cart that they need.
func (s *benchShard) finish(commands []ledger.Command) []stock.Outcome {
	outcomes := s.commit(commands)
	var prepares, decides, resolves, dones []ledger.Command
	for _, out := range outcomes {
		if t := out.Transaction; t != nil {
			prepares = append(prepares, ledger.NewPrepare(t, t.Voters[0], nil), ledger.NewPrepare(t, t.Voters[1], nil))
		}
	}
	if votes := s.commit(prepares); len(votes) > 0 {
		for i, out := range outcomes {
			decides = append(decides, ledger.NewDecide(out.Transaction, votes[2*i:2*i+2]))
		}
		outcomes = s.commit(decides)
	}
	for _, out := range outcomes {
		if d := out.Decision; d != nil {
			resolves = append(resolves, ledger.NewDelivery(d, d.To[0]), ledger.NewDelivery(d, d.To[1]))
			dones = append(dones, ledger.NewDone(d))
		}
	}
	s.commit(resolves)
	s.commit(dones)
	return outcomes
}

// commit applies one log entry on all replicas.
func (s *benchShard) commit(commands []ledger.Command) []stock.Outcome {
	const now = 1_700_000_000_000
	leader := s.books[0]
	flight := new(ledger.Flight)
	for _, c := range commands {
		if l := leader.Owner(c).Ledger; l != nil {
			*flight = ledger.Flight{Req: c}
			s.admission.Admit(l, now, flight)
			s.admission.Finish(flight)
		}
		if err := s.writer.Add(c); err != nil {
			s.b.Fatal(err)
		}
	}
	entry := s.writer.Seal(now)
	at := leader.Begin(ledger.Header{Clock: now}, leader.Index()+1)
	outcomes := make([]stock.Outcome, len(commands))
	for i, c := range commands {
		outcomes[i] = leader.Apply(at, c)
		if outcomes[i].Code != stock.OK {
			s.b.Fatalf("%v: %v", c.Kind(), outcomes[i].Code)
		}
	}
	leader.TakeEvents()
	leader.Each(func(l *ledger.Ledger) {
		for _, id := range l.TakeDecided() {
			l.Decision(id)
		}
	})
	for _, follower := range s.books[1:] {
		p, err := ledger.DecodeProposal(entry)
		if err != nil {
			s.b.Fatal(err)
		}
		follower.Begin(p.Header, at.Index)
		for _, c := range p.Commands {
			follower.ApplyNoReply(at, c)
		}
		follower.TakeEvents()
	}
	return outcomes
}
