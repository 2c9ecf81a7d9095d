package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"holdfast/api/access"
	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func TestConsoleShowsARehearsal(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	b, keys := newBrowser(t), filepath.Join(t.TempDir(), "keys.yaml")
	wall, _ := access.KeyFileLine(access.Caller{Name: "wall", Role: access.RoleView}, "wall")
	shadow, _ := access.KeyFileLine(access.Caller{Name: "ops", Role: access.RoleAdmin, Shadow: true}, "shadow")
	b.Must(os.WriteFile(keys, []byte(wall+"\n"+shadow), 0o600))
	n := launch(t, t.TempDir(), "--api-keys", keys)
	c, err := client.New(client.Config{Addr: n.Ready.HTTP, AdminAddr: n.Ready.Admin, APIKey: "shadow"})
	b.Must(err)
	defer c.Close()
	b.Open("http://" + n.Ready.Admin + "/#key=wall")
	b.Await("#app:not(:has(#rehearsal)) .session", "view key")
	_, err = c.Retrying(client.RetryPolicy{}).CreateSKU(waittest.Context(t), client.SKUSpec{SKU: "shoe", Stock: 1})
	b.Must(err)
	b.Await("#rehearsal", "Rehearsal running")
}
