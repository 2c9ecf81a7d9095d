package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api/monitor/watch"
	"holdfast/api/operator"
	"holdfast/bench/format"
	"holdfast/client"
)

const (
	// trendSeconds is the period from which top estimates when a SKU runs out. It is short because
	// the rate of a sale changes within seconds.
	trendSeconds = 5
	clearScreen  = "\x1b[H\x1b[J"
)

func (a *app) topCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "top", Short: "Watch a sale and the cluster", Args: exactly(),
		Example: `  holdfast top
  holdfast top --sku sneaker --once -o json`,
		Long: `Show stock, rates, nodes and alerts, once a second. Any node reports on the whole cluster, and a
key with the role view is enough. With -o json, print the responses of GET /v1/watch.`,
	}
	sku := cmd.Flags().String("sku", "", "SKU to show (default: the SKU with the most orders per second)")
	once := cmd.Flags().Bool("once", false, "print one view and exit")
	r.admin(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error { return a.top(ctx, c, *sku, *once) })
	}
	return cmd
}

// top ends only if the first request fails. Later it reports an error and keeps polling, because a
// node may restart during a sale.
func (a *app) top(ctx context.Context, c *client.Client, sku string, once bool) error {
	view, err := operator.Watch(ctx, c, sku, 0)
	if err != nil {
		return err
	}
	for tick := time.Tick(time.Second); ; {
		if err := a.printView(&view, once); err != nil || once {
			return err
		}
		since := view.Seconds.End()
		if a.output != "json" {
			since -= trendSeconds + 1
		}
		for reported := false; ; reported = true {
			<-tick
			view, err = operator.Watch(ctx, c, sku, since)
			if err == nil {
				break
			}
			if !reported {
				a.note("holdfast: %v; retrying", err)
			}
		}
	}
}

func (a *app) printView(v *watch.View, once bool) error {
	if a.output == "json" {
		return a.print(v)
	}
	lines := viewLines(v)
	if width := columns(a.Out); width > 0 && !once {
		for i, line := range lines {
			runes := []rune(line)
			lines[i] = string(runes[:min(len(runes), width)])
		}
		lines[0] = clearScreen + lines[0]
	} else if !once {
		lines = append(lines, "")
	}
	_, err := fmt.Fprintln(a.Out, strings.Join(lines, "\n"))
	return err
}

func viewLines(v *watch.View) []string {
	lines := slices.Concat([]string{stockLine(v.SKU), rateLine(&v.Seconds)}, nodeLines(v))
	for _, a := range v.Alerts {
		lines = append(lines, fmt.Sprintf("%s: %s. %s", a.Severity, a.Text, a.Action))
	}
	return lines
}

func stockLine(s *watch.SKU) string {
	if s == nil {
		return "no SKU to show"
	}
	line := fmt.Sprintf("%s  %s  available %s  held %s  sold %s  of %s",
		s.SKU, s.State, format.Commas(s.Available), format.Commas(s.Held), format.Commas(s.Sold), format.Commas(s.Stock))
	if s.Entries > 0 {
		line += "  entries " + format.Commas(s.Entries)
	}
	trend := slices.DeleteFunc(slices.Clone(s.History[max(0, len(s.History)-trendSeconds-1):]),
		func(u *watch.Units) bool { return u == nil })
	if s.State != "open" || len(trend) < 2 {
		return line
	}
	if taken := trend[0][0] - trend[len(trend)-1][0]; taken > 0 {
		seconds := max(1, s.Available*int64(len(trend)-1)/taken)
		switch {
		case seconds < 120:
			line += fmt.Sprintf("   runs out in about %d s", seconds)
		case seconds < 120*60:
			line += fmt.Sprintf("   runs out in about %d min", seconds/60)
		}
	}
	return line
}

// rateLine describes the last complete second.
func rateLine(s *watch.Seconds) string {
	last := len(s.Orders) - 1
	if last < 0 {
		return "no complete second yet"
	}
	line := fmt.Sprintf("%s orders/s   %s requests/s", format.Commas(s.Orders[last]), format.Commas(s.Requests[last]))
	if s.P99MS[last] > 0 {
		line += fmt.Sprintf("   p99 <= %v ms", s.P99MS[last])
	}
	separator := "   refusals/s: "
	for _, code := range slices.Sorted(maps.Keys(s.Refusals)) {
		if n := s.Refusals[code][last]; n > 0 {
			line = line + separator + code + " " + format.Commas(n)
			separator = ", "
		}
	}
	return line
}

func nodeLines(v *watch.View) []string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprint(w, "NODE\tSHARDS")
	for _, s := range v.Shards {
		fmt.Fprint(w, " ", s.ID)
	}
	fmt.Fprint(w, "\tCPU\tDB LAG")
	for _, n := range v.Nodes {
		fmt.Fprint(w, "\n", n.ID, "\t      ")
		for _, s := range v.Shards {
			fmt.Fprintf(w, " %*s", len(fmt.Sprint(s.ID)), replicaSymbol(s, n.ID))
		}
		if n.CPU == nil || n.DBLagMS == nil {
			fmt.Fprint(w, "\t-\t-")
		} else {
			fmt.Fprintf(w, "\t%.0f %%\t%.1f s", *n.CPU*100, float64(*n.DBLagMS)/1000)
		}
		if n.FlushPostponed {
			fmt.Fprint(w, " (postponed)")
		}
	}
	_ = w.Flush() // writes to memory cannot fail
	return strings.Split(text.String(), "\n")
}

func replicaSymbol(s watch.Shard, node string) string {
	switch i := slices.IndexFunc(s.Replicas, func(r watch.Replica) bool { return r.Node == node }); {
	case i < 0:
		return " "
	case s.Replicas[i].Down != "":
		return "×"
	case s.Leader == node:
		return "●"
	}
	return "○"
}
