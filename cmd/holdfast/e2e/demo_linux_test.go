package e2e

import (
	"bytes"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

// terminal opens a pseudo terminal of 72 columns: the user's side, and the program's.
func terminal(t *testing.T) (user, program *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skip("no pseudo terminals here: ", err)
	}
	t.Cleanup(func() { _ = user.Close() })
	if err := unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	program, err = os.OpenFile(filepath.Join("/dev/pts", strconv.Itoa(n)), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(int(program.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 72}); err != nil {
		t.Fatal(err)
	}
	return user, program
}

var (
	tryURL      = regexp.MustCompile(`curl -i (\S+) `)
	tryDatabase = regexp.MustCompile(`sqlite3 (\S+) `)
)

// On a terminal, the demo waits for Enter, redraws its status line, keeps serving, and cleans up on
// Ctrl-C.
func TestDemoOnATerminal(t *testing.T) {
	longtest.Skip(t, "TestDemo is the same sale without colours")
	ctx := waittest.Context(t)
	dir := t.TempDir()
	user, tty := terminal(t)
	cmd := demoCommand(ctx, t, dir)
	cmd.Stdin = tty
	cmd.Stdout = tty
	cmd.Stderr = tty
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if err := tty.Close(); err != nil {
		t.Fatal(err)
	}
	if pages := readUntil(t, user, cmd, "Press Enter"); strings.Count(pages, "http://127.0.0.1:") != 2 {
		t.Errorf("no addresses of shop and console in\n%s", pages)
	}
	if _, err := user.WriteString("\n"); err != nil {
		t.Fatal(err)
	}
	text := readUntil(t, user, cmd, "Ctrl-C.")
	url, database := tryURL.FindStringSubmatch(text), tryDatabase.FindStringSubmatch(text)
	if url == nil || database == nil || !strings.Contains(text, "PASS: nothing oversold") || !strings.Contains(text, "\r\x1b[K") {
		t.Fatalf("it shows\n%s", text)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url[1], strings.NewReader(`{"sku":"sneaker","variant":"42","user":"me"}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", "mine")
	resp, err := http.DefaultClient.Do(req)
	if err != nil || resp.StatusCode != http.StatusConflict {
		t.Errorf("%s: %v, %v", url[1], resp, err)
	}
	rows, err := storage.ReadTotals(ctx, database[1])
	if err != nil || len(rows) < 2 {
		t.Errorf("%s: %v, %v", database[1], rows, err)
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("interrupted: %v", err)
	}
	nothingLeft(t, dir)
}

// readUntil returns the program's output once it contains want.
func readUntil(t *testing.T, from *os.File, cmd *exec.Cmd, want string) string {
	t.Helper()
	var shown bytes.Buffer
	buf := make([]byte, 4096)
	for !strings.Contains(shown.String(), want) {
		n, err := from.Read(buf)
		shown.Write(buf[:n])
		if err != nil {
			t.Fatalf("%v, %v\n%s", err, cmd.Wait(), &shown)
		}
	}
	return shown.String()
}
