// This file checks that the winners of a raffle follow from the published seed.

package demo

import (
	"errors"
	"slices"
	"time"

	"holdfast/bench/sale"
	"holdfast/client"
)

// drawProof is what a buyer needs to check the draw, and when its leader died.
type drawProof struct {
	commitment string // read before the first entry
	digest     string // read before the public value existed
	export     client.Draw
	killedAt   time.Time
}

// drawRows checks the export as a buyer would, and compares each record with its ranking.
func (r *Result) drawRows(e *evidence) ([]Row, error) {
	p := e.draw
	if p == nil {
		return nil, nil
	}
	ranking, err := p.export.Verify(p.commitment)
	if err == nil && (p.commitment == "" || p.export.Digest != p.digest) {
		err = errors.New("the export lacks the commitment or the digest that was published")
	}
	proof := clientRow("ranking of "+number(int64(len(ranking)))+" entries, from the seed", "verified", len(ranking) > 0)
	if err != nil {
		proof.Clients, proof.Pass = "rejected", false
		r.Findings = append(r.Findings, "draw: "+err.Error())
	}

	var results []sale.Record
	for _, entry := range ranking {
		results = append(results, sale.Record{ID: entry.ID, State: entry.Result})
	}
	var cells [4][]string // in the order of Row
	sources := [4][]sale.Source{{{Orders: sale.List(results)}}}
	var violations []string
	var wins, winsAfterKill int64
	for _, n := range e.nodes {
		sources[1], sources[2] = append(sources[1], n.log.Source("")), append(sources[2], n.sqlite)
		sources[3] = append(sources[3], n.feed.Source(""))
		report := n.feed.rules.Report()
		violations, wins = append(violations, number(report.Violations)), report.Won
		r.Findings = append(r.Findings, report.Findings...)
		winsAfterKill = n.log.winsSince(p.killedAt)
	}
	for i, group := range sources {
		for _, source := range group {
			n, err := passedOver(ranking, source)
			if err != nil {
				return nil, err
			}
			cells[i] = append(cells[i], number(n))
		}
	}
	kill := "wins after the kill of " + r.Killed
	return []Row{
		proof,
		{"losers ranked above a winner", merge(cells[0]), merge(cells[1]), merge(cells[2]), merge(cells[3]), merge(slices.Concat(cells[:]...)) == "0"},
		{"wins and losses out of turn", "-", "-", "-", merge(violations), merge(violations) == "0" && wins > 0},
		{kill, "-", number(winsAfterKill) + " of " + number(wins), "-", "-", r.Killed != "" && winsAfterKill > 0},
	}, nil
}

// passedOver counts the entries that have lost although a worse entry has won. All entries want one
// unit. A cancelled order counts as neither, because a record does not show whether it had won.
func passedOver(ranking []client.DrawEntry, source sale.Source) (n int64, _ error) {
	states := make(map[string]string)
	if err := source.Orders(func(r sale.Record) { states[r.ID] = r.State }); err != nil {
		return 0, err
	}
	var losers int64
	for _, entry := range ranking {
		switch states[entry.ID] {
		case "lost":
			losers++
		case client.EntryWon, "held", "confirmed", "expired":
			n = losers
		}
	}
	return n, nil
}
