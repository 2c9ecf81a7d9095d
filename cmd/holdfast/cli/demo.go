package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast/cmd/holdfast/demo"
)

func (a *app) demoCommand() *cobra.Command {
	cfg := demo.Config{Log: a.Err, Columns: columns(a.Err)}
	cmd := &cobra.Command{
		Use: "demo", Short: "Run a sale on three nodes, kill the leader, and verify the result", Args: exactly(),
		Example: "  holdfast demo\n  holdfast demo --units 5000 --buyers 100000",
		Long: `Start a temporary cluster and sell 1,000 sneakers in 12 sizes to 20,000 buyers over HTTP. Buyers
double-click, order carts, cancel and abandon their holds. Midway, the leader is killed with SIGKILL
and later restarted.

The demo then compares the buyers' replies with each node's log, SQLite database and change feed,
and exits with code 98 if they disagree.

On a terminal, the demo prints the addresses of a shop page and of the web console, and opens the
sale on Enter or after 20 seconds. Holds then last 15 seconds by default, and the cluster keeps
serving until Ctrl-C.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if isTerminal(a.Out) && isTerminal(a.In) {
				cfg.Browser = a.browserDemo()
				if !cmd.Flags().Changed("hold-ttl") {
					cfg.HoldTTL = browserHoldTTL
				}
			}
			return a.demo(cmd.Context(), cfg)
		},
	}
	f := cmd.Flags()
	f.IntVar(&cfg.Nodes, "nodes", 3, "number of nodes: 1 or 3")
	f.Int64Var(&cfg.Units, "units", 1000, "units on sale")
	f.IntVar(&cfg.Buyers, "buyers", 20_000, "number of buyers")
	f.IntVar(&cfg.Callers, "callers", 64, "number of concurrent orders")
	f.DurationVar(&cfg.HoldTTL, "hold-ttl", 2*time.Second, "time until an unpaid order expires")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random seed for the buyers' behavior")
	f.BoolVar(&cfg.Verbose, "verbose", false, "show the nodes' logs")
	return cmd
}

func (a *app) demo(ctx context.Context, cfg demo.Config) (err error) {
	switch {
	case cfg.Nodes != 1 && cfg.Nodes != 3:
		return usagef("--nodes must be 1 or 3")
	case cfg.HoldTTL < time.Millisecond:
		return usagef("--hold-ttl must be at least 1ms")
	case cfg.Units < 1 || cfg.Callers < 1 || int64(cfg.Buyers) < 3*cfg.Units:
		return usagef("--units and --callers must be at least 1, and --buyers at least three times --units")
	}
	cfg.Program, err = os.Executable()
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	d, err := demo.Run(ctx, cfg)
	if err != nil {
		return err
	}
	if d.Changed {
		a.note("\nNot verified: the stock or the closing time was changed during the sale.")
	} else {
		err = a.printDemo(d.Result)
	}
	if err == nil && cfg.Browser != nil {
		err = d.Serve(ctx, func() { a.note(demoHints, d.Addr, d.Database) })
	}
	return errors.Join(err, d.Close())
}

const (
	// browserWait gives the user time to open the links before the sale starts.
	browserWait = 20 * time.Second
	// browserHoldTTL is long enough to pay by hand, and short enough to watch a hold expire.
	browserHoldTTL = 15 * time.Second
)

// browserDemo opens the sale on Enter. The reader of the terminal ends with the process.
func (a *app) browserDemo() *demo.Browser {
	enter := make(chan struct{})
	return &demo.Browser{Wait: browserWait, Open: enter, Ready: func(shop, console string) {
		a.note(browserHints, shop, console, browserWait)
		go func() {
			if _, err := bufio.NewReader(a.In).ReadString('\n'); err == nil {
				close(enter)
			}
		}()
	}}
}

// browserHints starts by clearing the status line.
const browserHints = "\r\x1b[K" + `
  Buy a pair, kill the leader:  %s
  Watch the sale:               %s

The sale opens in %s. Press Enter to open it now.
`

const demoHints = `
Try it:
  curl -i http://%s/v1/orders -H 'Content-Type: application/json' \
    -H 'Idempotency-Key: mine' -d '{"sku":"sneaker","variant":"42","user":"me"}'
  sqlite3 %s 'select variant, stock, sold from variants'

Serving until Ctrl-C.`

func (a *app) printDemo(r demo.Result) error {
	t := newTable("CHECK", "CLIENTS", "LOG", "SQLITE", "FEED", "RESULT")
	for _, row := range r.Rows {
		t.add(row.Check, row.Clients, row.Log, row.SQLite, row.Feed, verdictWord(row.Pass))
	}
	a.note("")
	if err := a.print(r, t); err != nil {
		return err
	}
	for _, finding := range r.Findings {
		a.note("%s", finding)
	}
	if !r.Pass {
		return exitWith(ExitBroken, errors.New("the sale failed verification"))
	}
	if a.output == "table" {
		fmt.Fprintln(a.Out, "\nPASS: nothing oversold, lost or duplicated. Clients, log, SQLite and feed agree on every node.")
	}
	return nil
}
