package main

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/chart"
	"holdfast/bench/format"
)

// chart draws the main ratios of each workload. It also returns the text alternative. Both are
// empty if nothing was compared.
func (c *Comparison) chart() (svg, alt string, err error) {
	var heading, sentences []string
	var groups []chart.Group
	catchUp := 0.0
	for _, m := range c.Matches {
		for _, r := range m.mainRatios() {
			g := chart.Group{Title: m.title(r.Of) + ": " + r.Text() + " times"}
			for _, k := range []*Contestant{m.contestant(r.Of), m.contestant(r.To)} {
				label := k.label() + " " + format.Number(k.Rate.Median)
				g.Bars = append(g.Bars, chart.Bar{Label: label, Median: k.Rate.Median, Least: k.Rate.Least, Most: k.Rate.Most})
				if !slices.Contains(heading, k.setup()) {
					heading = append(heading, k.setup())
				}
				catchUp = max(catchUp, k.CatchUp.Most)
			}
			groups = append(groups, g)
			sentences = append(sentences, fmt.Sprintf("%s: %s, %s.", m.title(r.Of), g.Bars[0].Label, g.Bars[1].Label))
		}
	}
	if len(groups) == 0 {
		return "", "", nil
	}
	heading = append(heading, fmt.Sprintf("Medians and ranges of %s of %g s, all on %s",
		format.Plural(c.Rounds, "round"), c.DurationS, format.Plural(c.Machine.Cores, "core")))
	if catchUp > 0 {
		heading = append(heading, fmt.Sprintf("Holdfast's database caught up within %.0f s after a run", math.Ceil(catchUp)))
	}
	alt = "Bar chart of operations per second. " + strings.Join(sentences, " ")
	svg, err = chart.Bars(alt, heading, "Orders, payments and other operations per second", groups)
	return svg, alt, err
}

// mainRatios returns the first ratio to each other system, even if Holdfast is slower.
func (m *Match) mainRatios() (ratios []Ratio) {
	drawn := map[string]bool{holdfast: true}
	for _, r := range m.Ratios {
		if system := contestants[r.To].system; !drawn[system] {
			drawn[system] = true
			ratios = append(ratios, r)
		}
	}
	return ratios
}

func (m *Match) contestant(name string) *Contestant {
	return &m.Contestants[slices.IndexFunc(m.Contestants, func(k Contestant) bool { return k.Name == name })]
}

// title names the workload in a few words, as the given Holdfast contestant runs it.
func (m *Match) title(contestant string) string {
	callers := format.Plural(m.Clients, "caller")
	switch {
	case m.Scenario == drop:
		return "A drop, ordered and paid"
	case m.Clients == 1:
		return "Median latency of one caller"
	case m.Scenario == carts:
		return "Carts, " + callers
	case m.Scenario == lifecycle:
		return "Hold, pay, expire, " + callers
	case m.Batch > 1:
		return "Batches of " + format.Commas(m.Batch)
	case contestants[contestant].via == adapter.ViaClient:
		return "Go client, " + callers
	}
	return "One order per request"
}

func (k *Contestant) system() string {
	if strings.HasPrefix(k.About.Version, "Valkey") {
		return "Valkey"
	}
	return contestants[k.Name].system
}

// label names the system, and how it differs from its defaults.
func (k *Contestant) label() string {
	switch c := contestants[k.Name]; {
	case c.rival.AutoPipeline:
		return k.system() + " with grouping"
	case c.shards > 0:
		return k.system() + " with " + format.Plural(c.shards, "shard")
	case k.Name == manySKUs:
		return k.system() + " with 1,000 SKUs"
	case k.Name == baselineHTTP:
		return "the earlier build"
	}
	return k.system()
}

// setup describes the servers of a contestant.
func (k *Contestant) setup() string {
	nodes := format.Plural(k.About.Nodes, "node")
	if k.system() != holdfast {
		version, _, _ := strings.Cut(strings.TrimPrefix(k.About.Version, k.system()+" "), " ")
		return k.system() + " " + version + ": " + nodes
	}
	database, _, _ := strings.Cut(cmp.Or(k.About.Sink, "none"), ":")
	return "Holdfast: " + nodes + ", sink " + database
}

// WriteHTML writes the comparison as a self-contained page.
func (c *Comparison) WriteHTML(w io.Writer) error {
	svg, _, err := c.chart()
	if err != nil {
		return err
	}
	curves, _, err := c.latencyChart()
	if err != nil {
		return err
	}
	return bench.WriteTextPage(w, "Comparison", c.Audit, svg+curves, c.Text())
}
