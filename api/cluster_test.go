package api

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/monitor/audit"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Each cluster refusal maps to a problem that keeps its text and hint.
func TestClusterRefusals(t *testing.T) {
	s := newFixture(t)
	refused := func(r meta.Refusal) map[string]any {
		t.Helper()
		s.cluster.Refuse = r
		a := s.admin("POST /v1/cluster/balance", "")
		if a.status < 400 {
			t.Fatalf("%+v: %d %s", r, a.status, a.body)
		}
		return a.json(t)
	}
	for _, state := range meta.Conflicts() {
		for _, retryable := range []bool{false, true} {
			m := refused(meta.Refusal{Code: state, Text: "node n3 is in the way", Hint: "move it.", Retryable: retryable})
			if m["code"] != "invalid_state" || m["status"] != 409.0 || m["state"] != state.String() || m["retryable"] != retryable ||
				m["detail"] != "Node n3 is in the way. Move it." {
				t.Errorf("%s: %v", state, m)
			}
		}
	}
	for code, want := range map[meta.Code]string{
		meta.Overloaded: "overloaded", meta.NoLeader: "no_leader", meta.Draining: "draining", meta.DeadlineExceeded: "deadline_exceeded",
		meta.OutcomeUnknown: "outcome_unknown", meta.Internal: "internal", 200: "internal",
	} {
		m := refused(meta.Refusal{Code: code, Text: "x", Bound: "backup"})
		if m["code"] != want || (want == "overloaded" && m["bound"] != "backup") {
			t.Errorf("%s: %v", code, m)
		}
	}
	m := refused(meta.Refusal{Code: meta.InvalidValue, Detail: meta.Detail{Field: "peer", Reason: "must be host:port"}})
	if m["code"] != "invalid_value" || m["field"] != "peer" || m["reason"] != "must be host:port" {
		t.Errorf("%v", m)
	}
	long := refused(meta.Refusal{Code: meta.QuorumLoss, Text: strings.Repeat(`"\`, 500), Hint: "x"})
	if !strings.HasSuffix(long["detail"].(string), "...") || long["state"] != "quorum_loss" {
		t.Errorf("%v", long)
	}
	if m := refused(meta.Refusal{Code: meta.LastVoter}); m["detail"] == "" {
		t.Errorf("empty detail: %v", m)
	}
}

// Unknown and malformed IDs both get 404.
func TestClusterNotFound(t *testing.T) {
	s := newFixture(t)
	for call, want := range map[string]string{
		"DELETE /v1/cluster/nodes/n9": "node_not_found", "DELETE /v1/cluster/nodes/a%00": "node_not_found",
		"DELETE /v1/cluster/nodes/" + long(65): "node_not_found", "POST /v1/cluster/shards/9/snapshot": "shard_not_found",
		"POST /v1/cluster/shards/0/transfer": "shard_not_found", "POST /v1/cluster/shards/01/transfer": "shard_not_found",
		"POST /v1/cluster/shards/-1/snapshot": "shard_not_found", "POST /v1/cluster/shards/x/transfer": "shard_not_found",
		"POST /v1/cluster/shards/4294967297/snapshot": "shard_not_found", "DELETE /v1/cluster/changes/c9": "change_not_found",
		"DELETE /v1/cluster/changes/a%00": "change_not_found",
	} {
		s.want(s.admin(call, ""), 404, want)
	}
	s.want(s.admin("POST /v1/cluster/shards/1/transfer", `{"to":"n9"}`), 404, "node_not_found")
	if m := s.want(s.admin("DELETE /v1/cluster/nodes/n9", ""), 404, "node_not_found"); !strings.Contains(m["detail"].(string), "There is no node n9. List the") {
		t.Errorf("%v", m)
	}
	if calls := s.cluster.Calls(); len(calls) != 0 {
		t.Errorf("%q was done", calls)
	}
}

// Each cluster command has two audit records. Dry runs and reads have none.
func TestClusterCommandsAreAudited(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, log), withKeys(t, entryOf("ops", "admin", "ops-key")))
	s.key = "ops-key"
	for _, row := range []struct {
		call, body string
		status     int
	}{
		{"PATCH /v1/cluster/settings", `{"max_nodes":9,"retention_ms":null}`, 200},
		{"PATCH /v1/cluster/limits", `{"degradation":"none","divert_url":null}`, 200},
		{"POST /v1/cluster/ticket-key/rotate", `{"revoke":true,"reason":"leak"}`, 200},
		{"POST /v1/cluster/nodes", `{"id":"n4","peer":"a:1"}`, 202},
		{"POST /v1/cluster/balance", ``, 409},
		{"POST /v1/cluster/switch", `{"site":"west"}`, 409},
		{"DELETE /v1/cluster/changes/c1", ``, 200},
		{"DELETE /v1/cluster/nodes/n3", ``, 202},
		{"POST /v1/cluster/shards/2/transfer", `{"to":"n2"}`, 200},
		{"POST /v1/cluster/shards/2/snapshot", ``, 200},
		{"POST /v1/cluster/shards/2/rebuild", `{"node":"n2"}`, 409},
		{"POST /v1/backup", ``, 200},
	} {
		before := len(auditLines(t, log))
		if a := s.admin(row.call, row.body); a.status != row.status {
			t.Fatalf("%s: %d %s", row.call, a.status, a.body)
		}
		lines := auditLines(t, log)[before:]
		if len(lines) != 2 || lines[0].Event != audit.Request || lines[1].Event != audit.Response || lines[1].Status != row.status ||
			lines[0].Call != row.call || lines[0].KeyName != "ops" || string(lines[0].Change) != row.body {
			t.Errorf("%s: %+v", row.call, lines)
		}
	}
	before := len(auditLines(t, log))
	s.admin("POST /v1/cluster/nodes?dry_run=true", `{"id":"n5","peer":"a:1"}`)
	s.admin("GET /v1/cluster", "")
	s.admin("GET /v1/cluster/shards", "")
	s.admin("GET /v1/cluster/limits", "")
	if more := auditLines(t, log)[before:]; len(more) != 0 {
		t.Errorf("%+v", more)
	}
	s.want(s.admin("PATCH /v1/cluster/limits", `{"report_url":"http://ann:hunter2@gateway"}`), 400, "invalid_value")
	for _, line := range auditLines(t, log) {
		if strings.Contains(string(line.Change), "hunter2") {
			t.Errorf("the audit log has a password: %s", line.Change)
		}
	}
	want := []string{"settings", "limits", "rotate true", "add n4 a:1", "remove n3", "transfer 2 n2", "snapshot 2", "backup"}
	if calls := s.cluster.Calls(); !reflect.DeepEqual(calls, want) {
		t.Errorf("%q", calls)
	}
	if m := s.want(s.admin("GET /v1/cluster", ""), 200, ""); m["settings"].(map[string]any)["max_nodes"] != 9.0 {
		t.Errorf("%v", m["settings"])
	}
}

// Neither a dry run nor an empty plan starts a change. A change is listed until it ends.
func TestOnlyRealPlansStartChanges(t *testing.T) {
	s := newFixture(t)
	for _, call := range []string{"POST /v1/cluster/balance?dry_run=true", "DELETE /v1/cluster/nodes/n3?dry_run=true"} {
		if m := s.want(s.admin(call, ""), 200, ""); len(m["plan"].([]any)) == 0 || m["change"] != nil {
			t.Errorf("%s: %v", call, m)
		}
	}
	s.want(s.admin("POST /v1/cluster/shards/1/transfer", `{"to":"n2"}`), 200, "")
	if m := s.want(s.admin("POST /v1/cluster/balance", ""), 200, ""); len(m["plan"].([]any)) != 0 {
		t.Errorf("%v", m)
	}
	s.want(s.admin("DELETE /v1/cluster/nodes/n3?dry_run=false", ""), 202, "")
	for _, query := range []string{"dry_run", "dry_run=2", "dry_run=true&dry_run=true", "dry_run=%zz"} {
		s.want(s.admin("POST /v1/cluster/balance?"+query, ""), 400, "invalid_value")
	}
	for _, query := range []string{"dry-run=true", "dry_run=true&x"} {
		s.want(s.admin("POST /v1/cluster/balance?"+query, ""), 400, "unknown_field")
	}
	for look := 0; ; look++ {
		m := s.want(s.admin("GET /v1/cluster", ""), 200, "")
		if changes := m["changes"].([]any); len(changes) > 0 && look < 10 {
			continue
		}
		if ended := m["ended"].([]any); len(ended) != 1 || ended[0].(map[string]any)["state"] != "completed" || look < 3 {
			t.Errorf("after %d looks: %v", look, m)
		}
		break
	}
}

// If a backup fails part-way, the client gets a read error instead of EOF.
func TestBackupStream(t *testing.T) {
	s := newFixture(t)
	s.cluster.Archive = bytes.Repeat([]byte("0123456789abcdef"), 20_000)
	server := httptest.NewServer(s.server.Admin())
	defer server.Close()
	read := func() ([]byte, error) {
		t.Helper()
		resp, err := server.Client().Post(server.URL+"/v1/backup", "application/json", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "application/x-tar" || resp.ContentLength != -1 {
			t.Errorf("%d %v", resp.StatusCode, resp.Header)
		}
		return io.ReadAll(resp.Body)
	}
	for range 2 {
		if got, err := read(); err != nil || !bytes.Equal(got, s.cluster.Archive) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
	}
	s.cluster.Broken = true
	if got, err := read(); err == nil || len(got) == len(s.cluster.Archive) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	s.cluster.Broken, s.cluster.Archive = false, nil
	got, err := read()
	if first, nextErr := tar.NewReader(bytes.NewReader(got)).Next(); err != nil || nextErr != nil || first.Name != "manifest.json" {
		t.Errorf("%v, %v", err, nextErr)
	}
}

// blockingBackup starts a backup when begin is closed and blocks until the context ends.
type blockingBackup struct {
	begin chan struct{}
}

func (a blockingBackup) Backup(ctx context.Context) (io.ReadCloser, error) {
	select {
	case <-a.begin:
	case <-ctx.Done():
	}
	read, write := io.Pipe()
	context.AfterFunc(ctx, func() { write.CloseWithError(ctx.Err()) })
	go func() {
		_, _ = write.Write([]byte("begun"))
	}()
	return read, nil
}

// A backup must start within the timeout. Only one runs at a time, and Drain aborts it.
func TestBackupIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t)
		slow := blockingBackup{begin: make(chan struct{})}
		s.server.cfg.Backup = slow.Backup
		s.want(s.admin("POST /v1/backup", "", "Request-Timeout-Ms: 500"), 503, "deadline_exceeded")
		close(slow.begin)
		broken := make(chan any)
		go func() {
			defer func() { broken <- recover() }()
			s.server.Admin().ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/v1/backup", nil))
		}()
		synctest.Wait()
		if m := s.want(s.admin("POST /v1/backup", ""), 503, "overloaded"); m["bound"] != "backup" {
			t.Errorf("%v", m)
		}
		<-time.After(10 * time.Minute) // a running backup has no deadline
		synctest.Wait()
		s.server.Drain()
		if got := <-broken; got != http.ErrAbortHandler {
			t.Errorf("the answer ended with %v", got)
		}
		s.want(s.admin("POST /v1/backup", ""), 503, "draining")
		synctest.Wait()
	})
}

// KeyReused is internal, because nodes generate the keys of cluster commands.
func TestEveryClusterRefusalHasProblemCode(t *testing.T) {
	for code := meta.NotCreated; code < meta.Internal; code++ {
		if p := clusterProblem(&meta.Refusal{Code: code}); (p.code == stock.Internal) != (code == meta.KeyReused) {
			t.Errorf("%v is reported as %v", code, p.code)
		}
	}
}
