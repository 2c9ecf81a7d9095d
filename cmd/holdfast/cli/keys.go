package cli

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"holdfast/api/access"
	"holdfast/cluster/peer"
)

func (a *app) keysCommand() *cobra.Command {
	return groupCommand("keys", "Generate API keys and join tokens", "  holdfast keys new --name shop --role order",
		a.newKeyCommand(), a.joinTokenCommand())
}

func (a *app) joinTokenCommand() *cobra.Command {
	return &cobra.Command{
		Use: "token FILE", Short: "Generate a join token", Args: exactly("FILE"),
		Example: "  holdfast keys token join.token",
		Long: `Write a 256-bit join token to a new file with mode 0600. Nodes authenticate each other with it.
Any holder of the token can claim any node ID; 'holdfast cluster init' creates per-node identities.`,
		RunE: func(_ *cobra.Command, args []string) error {
			if err := writeSecret(args[0], peer.NewToken()); err != nil {
				return err
			}
			a.note("Start every node with --join-token-file and a copy of this file.")
			t := newTable("FILE")
			t.add(args[0])
			return a.print(map[string]string{"file": args[0]}, t)
		},
	}
}

func (a *app) newKeyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "new", Short: "Generate an API key", Args: exactly(),
		Example: `  holdfast keys new --name shop --role order
  holdfast keys new --name ops --role admin --key-file ops.key >> keys.yaml`,
		Long: `Print a new 256-bit API key and its entry for the --api-keys file. The entry holds only a hash,
except for the role identity: that key signs identity tokens (HS256), and the entry contains it.
The role support finds, cancels, extends and returns the orders of every key, and marks refunds.
To rotate a key, add a second one with the same name: idempotency keys are scoped to the name.`,
	}
	name := cmd.Flags().String("name", "", "caller name: 1 to 64 characters from A-Z a-z 0-9 . _ - (required)")
	role := cmd.Flags().String("role", "", "order (public listener), view or read (read-only), support, admin or identity (required)")
	file := cmd.Flags().String("key-file", "", "new file (mode 0600) to write the key to instead of printing it")
	shadow := cmd.Flags().Bool("shadow", false, "confine the key to shadow SKUs, for rehearsals (roles order and admin)")
	cmd.RunE = func(*cobra.Command, []string) error { return a.newKey(*name, *role, *file, *shadow) }
	return cmd
}

func (a *app) newKey(name, roleName, file string, shadow bool) error {
	role, err := access.ParseRole(roleName)
	if err != nil {
		return usagef("--role must be order, view, read, support, admin or identity, not %q", roleName)
	}
	key, err := access.NewKey(rand.Reader)
	if err != nil {
		return err
	}
	if shadow {
		key = access.AsShadowKey(key)
	}
	entry, err := access.KeyFileLine(access.Caller{Name: name, Role: role, Shadow: shadow}, key)
	if errors.Is(err, access.ErrShadowRole) {
		return usagef("--shadow needs --role order or admin, not %q", roleName)
	}
	if err != nil {
		return usagef("--name %q: %w", name, err)
	}
	text := key + "\n" + entry
	where := "This is the only time the key is shown."
	if file != "" {
		if err := writeSecret(file, key); err != nil {
			return err
		}
		key = ""
		text = entry
		where = "Wrote the key to " + file + "."
	}
	a.note("%s Add the entry to the --api-keys file of each node.", where)
	if a.output == "json" {
		return json.NewEncoder(a.Out).Encode(struct {
			Key   string `json:"key,omitempty"`
			Entry string `json:"entry"`
		}{key, entry})
	}
	_, err = fmt.Fprintln(a.Out, text)
	return err
}

// writeSecret never overwrites a file, because the old secret may still be in use.
func writeSecret(path, secret string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(secret + "\n")
	return errors.Join(err, f.Close())
}
