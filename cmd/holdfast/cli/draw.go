// This file has the commands that publish and check the draw of a ranked SKU. Package client reads
// the pages and computes the ranking.

package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"

	"github.com/spf13/cobra"

	"holdfast/api/waitingroom"
	"holdfast/client"
)

func (a *app) drawCommand() *cobra.Command {
	return groupCommand("draw", "Publish and verify the draw of a raffle", "  holdfast draw export sneaker > draw.json",
		a.drawExportCommand(), a.drawVerifyCommand(), a.drawPageCommand(), a.drawSubmitCommand())
}

func (a *app) drawExportCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "export SKU", Short: "Print a draw with all its entries, as JSON", Args: exactly("SKU"),
		Example: "  holdfast draw export sneaker > draw.json",
		Long: `Print a draw with all its entries, as JSON. It has no user names, so you can publish it. The entries
appear once the draw is sealed, and the seed once it is drawn. After an error, nothing is printed.`,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			d, err := c.ExportDraw(ctx, args[0])
			if err != nil {
				return err
			}
			if d.State != client.DrawDrawn {
				a.note("The draw's state is %s, so this export has no seed and cannot be verified.", d.State)
			}
			return writeDraw(a.Out, d)
		})
	}
	r.admin(cmd)
	return cmd
}

// drawJSON is a draw in the API's format, without its entries.
type drawJSON struct {
	State        string   `json:"state"`
	Commitment   string   `json:"commitment"`
	DrawAt       *apiTime `json:"draw_at"`
	PublicSource string   `json:"public_source"`
	Digest       string   `json:"digest,omitempty"`
	Seed         string   `json:"seed,omitempty"`
	PublicValue  *string  `json:"public_value,omitempty"`
}

func newDrawJSON(d client.Draw) drawJSON {
	j := drawJSON{d.State, d.Commitment, (*apiTime)(d.DrawAt), d.PublicSource, d.Digest, d.Seed, nil}
	if d.State == client.DrawDrawn {
		j.PublicValue = &d.PublicValue
	}
	return j
}

// writeDraw writes each entry on one line, so that a search for an order's ID shows its result.
func writeDraw(out io.Writer, d client.Draw) error {
	head, err := json.MarshalIndent(newDrawJSON(d), "", "  ")
	if err != nil {
		return err
	}
	w := bufio.NewWriter(out)
	fmt.Fprintf(w, "%s", bytes.TrimSuffix(head, []byte("\n}")))
	if d.Entries != nil {
		fmt.Fprint(w, ",\n  \"entries\": [")
		separator := ""
		for _, entry := range d.Entries {
			line, err := json.Marshal(entry)
			if err != nil {
				return err
			}
			fmt.Fprintf(w, "%s\n    %s", separator, line)
			separator = ","
		}
		fmt.Fprint(w, "\n  ]")
	}
	fmt.Fprint(w, "\n}\n")
	return w.Flush()
}

const verifyHelp = `Check the output of 'holdfast draw export', and print the IDs of its entries, best first. The command
needs no node, and reads standard input if FILE is -.

Exit code 1 means that the file is not a finished draw, that a hash differs, or that an entry that waits
or has lost outranks a winner of its wave and variant with at least its quantity.`

var hexHash = regexp.MustCompile(`^[0-9a-fA-F]{64}$`)

func (a *app) drawVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify FILE", Short: "Check an exported draw, and print its ranking", Long: verifyHelp, Args: exactly("FILE"),
		Example: `  holdfast draw verify draw.json --commitment "$published"`,
	}
	commitment := cmd.Flags().String("commitment", "", "`HEX` value that the shop published before the entries")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// An empty value, such as an unset variable in a script, must not skip the comparison.
		if cmd.Flags().Changed("commitment") && !hexHash.MatchString(*commitment) {
			return usagef("--commitment must have 64 hex digits, not %q", *commitment)
		}
		d, err := parseInput(a.In, args[0], readDraw)
		if err != nil {
			return err
		}
		return a.verifyDraw(&d, *commitment)
	}
	return cmd
}

func readDraw(in io.Reader) (client.Draw, error) {
	data, err := io.ReadAll(in)
	if err != nil {
		return client.Draw{}, err
	}
	return client.ParseDraw(data)
}

// verifyDraw prints what the program in docs/guides/allocation.md prints. That program does not
// read the results, so the ranking also appears if they are wrong.
func (a *app) verifyDraw(d *client.Draw, commitment string) error {
	ranking, fault := d.Verify(commitment)
	if fault != nil && ranking == nil {
		return fault
	}
	if err := a.printRanking(ranking); err != nil {
		return err
	}
	if fault != nil {
		return fault
	}
	a.note("The hashes match, and within each wave and variant the winners follow the ranking.")
	if commitment == "" {
		a.note("Check that the shop published the commitment %s before the entries.", d.Commitment)
	}
	if d.PublicValue != "" {
		a.note("Check that %q gave the value %q, and that the shop published the digest %s before that.",
			d.PublicSource, d.PublicValue, d.Digest)
	} else {
		a.note("The file has no public value. If the shop announced one, the file is not the real draw.")
	}
	return nil
}

func (a *app) printRanking(ranking []client.DrawEntry) error {
	ids := make([]string, len(ranking))
	for i, entry := range ranking {
		ids[i] = entry.ID
	}
	if a.output == "json" {
		return a.print(map[string]any{"ranking": ids})
	}
	w := bufio.NewWriter(a.Out)
	for _, id := range ids {
		fmt.Fprintln(w, id)
	}
	return w.Flush()
}

func (a *app) drawPageCommand() *cobra.Command {
	return &cobra.Command{
		Use: "page", Short: "Print a web page on which buyers verify a draw", Args: exactly(),
		Example: "  holdfast draw page > draw.html",
		Long: `Print a web page that makes the checks of 'holdfast draw verify' in the browser. It is one file, and
needs no node. Publish it beside the export, and link to draw.html#file=draw.json.`,
		RunE: func(*cobra.Command, []string) error {
			_, err := io.WriteString(a.Out, waitingroom.DrawPage())
			return err
		},
	}
}

func (a *app) drawSubmitCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "submit SKU VALUE", Short: "Give a sealed draw its public value", Args: exactly("SKU", "VALUE"),
		Example: `  holdfast draw submit sneaker "$randomness"`,
		Long: `Give a sealed draw the value of its public source, and so run the draw. The first value is final.
Repeating the command with that value has no effect.`,
		RunE: r.run(func(ctx context.Context, c *client.Client, args []string) error {
			d, err := c.SubmitDraw(ctx, args[0], args[1])
			a.adviseRetry(err, "")
			if err != nil {
				return err
			}
			t := newTable("STATE", "DIGEST", "SEED", "PUBLIC VALUE")
			t.add(d.State, d.Digest, d.Seed, d.PublicValue)
			return a.print(newDrawJSON(d), t)
		}),
	}
	r.admin(cmd)
	return cmd
}

// noteNewSeeds follows a restore or a site promotion.
func (a *app) noteNewSeeds(skus []string) {
	for _, sku := range skus {
		a.note("The old cluster may have revealed the seed of %q, so it has a new one. Publish its commitment: holdfast sku get %s", sku, shellWord(sku))
	}
}
