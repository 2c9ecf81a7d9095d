package demo

import (
	"fmt"
	"slices"
	"strings"

	"holdfast/bench/format"
	"holdfast/bench/sale"
	"holdfast/cluster/meta"
)

// Row is one check, with its value according to each record. If nodes disagree, the cell lists
// their values separated by slashes.
type Row struct {
	Check   string `json:"check"`
	Clients string `json:"clients"`
	Log     string `json:"log"`
	SQLite  string `json:"sqlite"`
	Feed    string `json:"feed"`
	Pass    bool   `json:"pass"`
}

// evidence is the input of verify.
type evidence struct {
	units   int64
	replies *sale.Log
	nodes   []nodeFiles
	shards  []meta.ShardStatus // as the running replicas reported them; nil for one node
}

// sources returns all logs, then all databases, and then all feeds.
func (e *evidence) sources() []sale.Source {
	var logs, databases, feeds []sale.Source
	for _, n := range e.nodes {
		log := n.log.Source("log of " + n.name)
		log.Covers = nil // The demo has replayed all of its SKUs.
		logs = append(logs, log)
		databases = append(databases, n.sqlite)
		feeds = append(feeds, n.feed.Source("feed of "+n.name))
	}
	return slices.Concat(logs, databases, feeds)
}

// newRow takes one cell for each of e.sources.
func (e *evidence) newRow(check, clients string, cells []string, pass bool) Row {
	n := len(e.nodes)
	return Row{check, clients, merge(cells[:n]), merge(cells[n : 2*n]), merge(cells[2*n:]), pass}
}

// verify fills in Rows, Findings and Pass. A row also fails if the sale never exercised it.
func (r *Result) verify(e *evidence) error {
	for _, n := range e.nodes {
		r.Findings = slices.Concat(r.Findings, n.log.Violations, n.feed.Violations)
	}
	v, err := e.replies.Check(e.sources()...)
	if err != nil {
		return err
	}
	sizes, err := r.sizeRow(e)
	if err != nil {
		return err
	}
	r.Findings = append(r.Findings, v.Findings...)
	for i, n := range e.nodes {
		v.Sources[i].MaxPerUser = n.log.peakPerUser() // The log also has the history.
	}
	// row passes if ok holds and all records have the wanted value.
	row := func(check string, want int64, ok bool, value func(sale.Summary) int64) Row {
		var cells []string
		for _, s := range v.Sources {
			cells = append(cells, number(value(s)))
			ok = ok && value(s) == want
		}
		clients := value(v.Clients)
		return e.newRow(check, number(clients), cells, ok && clients == want)
	}
	sold := func(s sale.Summary) int64 { return s.Units["confirmed"] }
	released := func(s sale.Summary) int64 { return s.Units["held"] + s.Units["cancelled"] + s.Units["expired"] }
	r.Rows = []Row{
		row("units sold, of "+number(e.units), e.units, true, sold),
		sizes,
		e.peakRow(),
		row("orders, compared one by one", v.Clients.Orders, v.Err() == nil,
			func(s sale.Summary) int64 { return s.Orders }),
		row("orders lost or changed", 0, v.Clients.Orders > 0,
			func(s sale.Summary) int64 { return s.Missing + s.Different }),
		row("orders never acknowledged", 0, true,
			func(s sale.Summary) int64 { return s.Unexpected }),
		row("duplicates after "+number(r.Counts.DoubleClicks)+" double clicks", 0, v.Contradictions == 0,
			func(s sale.Summary) int64 { return s.Duplicates }),
		row("partial orders, of "+number(v.Clients.Carts)+" carts", 0, v.Clients.Carts > 0,
			func(s sale.Summary) int64 { return s.Partial }),
		row("most units per buyer", limitPerUser, true,
			func(s sale.Summary) int64 { return s.MaxPerUser }),
		row("units released and resold", v.Clients.Orders-e.units, released(v.Clients) > 0, released),
		row("payments, "+number(r.Counts.Webhooks)+" reported twice", r.Counts.Paid, v.Violations.Lost == 0, sold),
		row("refunds due, late or paid twice", v.Clients.Refunds, v.Clients.Refunds > 0 && v.Violations.Lost == 0,
			func(s sale.Summary) int64 { return s.Refunds }),
		clientRow("lost responses left unresolved", number(v.Unresolved)+" of "+number(r.Retried),
			v.Unresolved == 0 && r.Retried > 0 && r.Killed != ""),
	}
	if len(e.nodes) > 1 {
		r.Rows = append(r.Rows,
			clientRow("unknown outcomes on surviving nodes", number(r.Unknown)+" of "+number(r.Counts.Requests),
				r.Unknown == 0 && r.Counts.Requests > 0),
			clientRow("failover pause, "+r.Killed+" to "+r.Successor, number(r.GapMS)+" ms",
				r.GapMS > 0 && r.Successor != "" && r.Successor != r.Killed),
			r.hashRow(e))
	}
	r.Pass = !slices.ContainsFunc(r.Rows, func(row Row) bool { return !row.Pass })
	return nil
}

func clientRow(check, value string, pass bool) Row { return Row{check, value, "-", "-", "-", pass} }

// peakRow checks the counters after every command in the logs and after every event in the feeds,
// and the final counters in SQLite.
func (e *evidence) peakRow() Row {
	pass := len(e.nodes) > 0
	var peaks, stored, published []string
	for _, n := range e.nodes {
		c := n.sqlite.Counters[sku]
		peaks = append(peaks, number(n.log.peak))
		stored = append(stored, number(c.Held+c.Sold))
		pass = pass && n.log.peak == e.units && len(n.log.Violations) == 0 && c.Held+c.Sold == e.units
		published = append(published, number(n.feed.item(sku, "").peak))
		pass = pass && n.feed.item(sku, "").peak == e.units && len(n.feed.Violations) == 0
	}
	return Row{"most units held or sold at once", "-", merge(peaks), merge(stored), merge(published), pass}
}

// hashRow checks the replicas of all shards and shows the hash of the SKU's shard.
func (r *Result) hashRow(e *evidence) Row {
	var reported, replayed []string
	for _, s := range e.shards {
		if s.ID != e.nodes[0].log.shard || len(s.Replicas) != len(e.nodes) {
			continue
		}
		for i, replica := range s.Replicas {
			reported = append(reported, fmt.Sprintf("%.8s", replica.StateHash))
			replayed = append(replayed, fmt.Sprintf("%.8s", e.nodes[i].log.hashAt(s.ID, replica.HashIndex)))
		}
	}
	err := e.compareReplicas()
	if err != nil {
		r.Findings = append(r.Findings, err.Error())
	}
	pass := err == nil && reported != nil && !slices.Contains(reported, "")
	return Row{"replica state hash", merge(reported), merge(replayed), "-", "-", pass}
}

// compareReplicas checks that every log replays to the hashes that the running replicas reported,
// and to the same final state.
func (e *evidence) compareReplicas() error {
	if err := inSync(e.shards, len(e.nodes)); err != nil {
		return err
	}
	for _, s := range e.shards {
		end := s.Replicas[0].AppliedIndex
		for _, n := range e.nodes {
			want := e.nodes[0].log.hashAt(s.ID, end)
			if got := n.log.hashAt(s.ID, end); got == "" || got != want {
				return fmt.Errorf("shard %d, index %d: log of %s replays to %q, not %q", s.ID, end, n.name, got, want)
			}
			for _, r := range s.Replicas {
				if got := n.log.hashAt(s.ID, r.HashIndex); r.HashIndex > 0 && got != "" && got != r.StateHash {
					return fmt.Errorf("shard %d, index %d: log of %s replays to %s, but %s reported %s",
						s.ID, r.HashIndex, n.name, got, r.Node, r.StateHash)
				}
			}
		}
	}
	return nil
}

// merge returns the common value, or all values if they differ.
func merge(values []string) string {
	if len(slices.Compact(slices.Clone(values))) == 1 {
		return values[0]
	}
	return strings.Join(values, " / ")
}

// number formats n with thousands separators.
var number = format.Commas[int64]
