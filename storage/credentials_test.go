package storage

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/secrets"
	"holdfast/internal/testkit/logtest"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

func writeSecret(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestEveryFileOfASinkIsWatched(t *testing.T) {
	cert, key := certificate(t)
	t.Setenv("PGPASSWORD", "")
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{"cert": string(cert), "ca": string(cert), "key": string(key), "pgpass": "*:*:*:*:p", "password": "p"} {
		writeSecret(t, name, text)
	}
	t.Setenv("PGPASSFILE", "pgpass")
	for sink, files := range map[string][]string{
		"postgres://u@db/d?sslmode=verify-full&sslrootcert=ca&sslcert=cert&sslkey=key": {"ca", "cert", "key", "pgpass"},
		"postgres://u@db/d?password_file=password":                                     {"password"},
		"mysql://u@db/d?tls=true&sslrootcert=ca&password_file=password":                {"ca", "password"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log logtest.Journal
			w := secrets.NewWatcher(log.Logger(), nil)
			if _, err := newSink(&Config{Sink: sink, ClusterID: "c", Secrets: w}); err != nil {
				t.Fatal(err)
			}
			go w.Run(t.Context())
			for _, file := range files {
				valid, _ := os.ReadFile(file)
				for _, text := range []string{"", string(valid)} {
					writeSecret(t, file, text)
					<-time.After(2 * secrets.PollInterval)
					synctest.Wait()
				}
			}
			if len(log.Records(t, "reload failed")) != len(files) || len(log.Records(t, "reloaded")) != len(files) {
				t.Errorf("%s:\n%s", sink, &log)
			}
		})
	}
}

func TestNewConnectionsUseTheReloadedPassword(t *testing.T) {
	t.Run("postgres", func(t *testing.T) { connectAfterRotation(t, pgtest.Shared(t).URL("postgres"), pgtest.Password) })
	t.Run("mysql", func(t *testing.T) { connectAfterRotation(t, mysqlURL(t), mysqltest.Password) })
}

func connectAfterRotation(t *testing.T, sink, password string) {
	file := filepath.Join(t.TempDir(), "password")
	writeSecret(t, file, "outdated")
	w := secrets.NewWatcher(new(logtest.Journal).Logger(), nil)
	connect, err := parseServer(sink+"&password_file="+url.QueryEscape(file), w)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := connect(t.Context(), "test"); !strings.Contains(fmt.Sprint(err), "password") {
		t.Fatalf("with the old password: %v", err)
	}
	for _, text := range []string{password + "\n", ""} {
		writeSecret(t, file, text)
		if err := w.Reload(); (err != nil) != (text == "") {
			t.Errorf("reload of %q: %v", text, err)
		}
		db, err := connect(t.Context(), "test")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(db.beginSnapshot(t.Context()), db.Close()); err != nil {
			t.Error(err)
		}
	}
}
