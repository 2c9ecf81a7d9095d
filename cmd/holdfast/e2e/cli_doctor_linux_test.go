package e2e

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/cmd/holdfast/demo"
	"holdfast/cmd/holdfast/doctor"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

// runDoctor runs the doctor as a process and returns its exit code and findings by name.
func runDoctor(t *testing.T, args ...string) (code int, found map[string]doctor.Check) {
	t.Helper()
	all := append([]string{
		"doctor", "-o", "json", "--disk-time", "100ms", "--max-conns", "100", "--http", anyPort, "--admin", anyPort, "--peer", anyPort}, args...)
	cmd := exec.Command(program(t), all...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			t.Fatal(err)
		}
		code = exit.ExitCode()
	}
	var report doctor.Report
	if err := json.Unmarshal(out.Bytes(), &report); err != nil {
		t.Fatalf("%v: %s%s", err, &out, &errs)
	}
	if report.Healthy != (code == 0) || (!report.Healthy && code != 4) {
		t.Errorf("healthy: %t, exit code %d", report.Healthy, code)
	}
	found = map[string]doctor.Check{}
	for _, c := range report.Checks {
		found[c.Name] = c
	}
	return code, found
}

func expect(t *testing.T, got doctor.Check, status doctor.Status, measured, fix string) {
	t.Helper()
	if got.Status != status || !strings.Contains(got.Measured, measured) || !strings.Contains(got.Fix, fix) {
		t.Errorf("%+v, not %s %q %q", got, status, measured, fix)
	}
}

// mounted returns a new directory on a disk of its own.
func mounted(t *testing.T, options string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	programtest.Disk(t, dir, options)
	return dir
}

func TestDoctorOnASmallDisk(t *testing.T) {
	t.Parallel()
	dir := mounted(t, "size=16m,nr_inodes=50")
	_, found := runDoctor(t, "--data-dir", filepath.Join(dir, "data"))
	expect(t, found["file system"], doctor.Fail, "tmpfs", "--data-dir")
	expect(t, found["free space"], doctor.Fail, "16 MiB free", "--wal-segment-bytes 2097152")
	expect(t, found["inodes"], doctor.Fail, "4", "")
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
	// A node starts with the suggested segment size.
	stop(t, launch(t, filepath.Join(dir, "data"), "--wal-segment-bytes", "2097152"))
}

func TestDoctorOnAFullDisk(t *testing.T) {
	t.Parallel()
	dir := mounted(t, "size=1m")
	if err := os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	_, found := runDoctor(t, "--data-dir", filepath.Join(dir, "data"))
	expect(t, found["data directory"], doctor.Fail, "is full", "free some space")
}

func TestDoctorOnAReadOnlyDirectory(t *testing.T) {
	t.Parallel()
	dir := mounted(t, "size=16m")
	if err := syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, filepath.Join(dir, "data")} {
		_, found := runDoctor(t, "--data-dir", path)
		expect(t, found["data directory"], doctor.Fail, "read-only", "sudo mount -o remount,rw "+dir)
	}
}

func TestDoctorOnAnExpiredCertificate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	cert, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if err := os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		until    time.Duration
		ip       net.IP
		status   doctor.Status
		measured string
	}{
		{-time.Hour, net.IPv4(127, 0, 0, 1), doctor.Fail, "expired on"}, {time.Hour, net.IPv4(127, 0, 0, 1), doctor.Warn, "expires on"},
		{1000 * time.Hour, net.IPv4(127, 0, 0, 1), doctor.Pass, "valid until"}, {1000 * time.Hour, net.IPv4(10, 0, 0, 1), doctor.Warn, "valid for 10.0.0.1"},
	} {
		template := &x509.Certificate{
			SerialNumber: big.NewInt(1), IPAddresses: []net.IP{row.ip}, NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(row.until)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		_, found := runDoctor(t, "--data-dir", filepath.Join(dir, "data"), "--tls-cert", cert, "--tls-key", keyFile)
		expect(t, found["certificate"], row.status, row.measured, "")
		expect(t, found["settings"], doctor.Pass, "", "")
	}
	_, found := runDoctor(t, "--data-dir", filepath.Join(dir, "data"), "--tls-cert", keyFile, "--tls-key", keyFile)
	expect(t, found["settings"], doctor.Fail, keyFile, "")
}

// The doctor creates no tables and never prints the password.
func TestDoctorOnPostgres(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts PostgreSQL")
	t.Parallel()
	server := pgtest.Start(t)
	dir := filepath.Join(t.TempDir(), "data")
	_, found := runDoctor(t, "--data-dir", dir, "--sink", server.URL("postgres"))
	expect(t, found["sink"], doctor.Pass, "version 0", "")
	if rows := pgtest.Rows(t, server.URL("postgres"), "select 1 from pg_tables where schemaname = 'public'"); len(rows) > 0 {
		t.Errorf("it made %d tables", len(rows))
	}
	stop(t, launch(t, dir, "--sink", server.URL("postgres"), "--drain-timeout", "2m"))
	_, found = runDoctor(t, "--data-dir", dir, "--sink", server.URL("postgres"))
	expect(t, found["sink"], doctor.Pass, ", version 9", "")
	_, found = runDoctor(t, "--data-dir", dir+"2", "--sink", server.URL("postgres"))
	expect(t, found["sink"], doctor.Fail, "was written by cluster", "--adopt-sink")
	code, found := runDoctor(t, "--data-dir", dir, "--sink", "postgres://seller:s3cret@127.0.0.1:1/shop")
	expect(t, found["sink"], doctor.Fail, "", "postgres://seller:xxxxx@127.0.0.1:1/shop")
	if c := found["sink"]; code != 4 || strings.Contains(c.Measured+c.Fix, "s3cret") {
		t.Errorf("exit code %d: %+v", code, c)
	}
}

func TestDoctorOnMySQL(t *testing.T) {
	longtest.Skip(t, "starts MariaDB")
	t.Parallel()
	_, sink := mysqltest.Start(t).Schema(t)
	dir := filepath.Join(t.TempDir(), "data")
	stop(t, launch(t, dir, "--sink", sink, "--drain-timeout", "2m"))
	_, found := runDoctor(t, "--data-dir", dir, "--sink", sink)
	expect(t, found["sink"], doctor.Pass, "user admin", "")
	expect(t, found["sink durability"], doctor.Pass, "innodb_flush_log_at_trx_commit 1", "")
	mysqltest.Exec(t, sink, "set global innodb_flush_log_at_trx_commit = 2")
	_, found = runDoctor(t, "--data-dir", dir, "--sink", sink)
	expect(t, found["sink durability"], doctor.Fail, "is 2", "innodb_flush_log_at_trx_commit = 1")
}

// Ctrl-C in the middle of the measurement leaves nothing behind.
func TestDoctorInterrupted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	// This database never responds, so the doctor is still running if the test misses the
	// measurement.
	database, err := net.Listen("tcp", anyPort)
	if err != nil {
		t.Fatal(err)
	}
	defer database.Close()
	var connected atomic.Bool
	go func() {
		if conn, err := database.Accept(); err == nil {
			defer conn.Close()
			connected.Store(true)
			_, _ = io.Copy(io.Discard, conn)
		}
	}()
	cmd := exec.Command(program(t), "doctor", "--data-dir", filepath.Join(dir, "data"), "--disk-time", "1m",
		"--http", anyPort, "--admin", anyPort, "--peer", anyPort, "--sink", "postgres://user@"+database.Addr().String()+"/shop")
	var errs bytes.Buffer
	cmd.Stderr = &errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the doctor is running", func() bool { return connected.Load() || holdsFileIn(cmd.Process.Pid, dir) })
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	err = cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 || !strings.Contains(errs.String(), "interrupted") {
		t.Errorf("%v: %s", err, &errs)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
}

func holdsFileIn(pid int, dir string) bool {
	files, err := filepath.Glob(filepath.Join("/proc", strconv.Itoa(pid), "fd", "*"))
	if err != nil {
		return false
	}
	for _, file := range files {
		if target, err := os.Readlink(file); err == nil && strings.HasPrefix(target, dir+"/") {
			return true
		}
	}
	return false
}

func TestDoctorBesideANodeOnSQLite(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	n := launch(t, dir)
	waittest.UntilNil(t, "the tables exist", func() error {
		_, err := demo.ReadSink(t.Context(), filepath.Join(dir, "orders.db"))
		return err
	})
	_, found := runDoctor(t, "--data-dir", dir)
	expect(t, found["sink"], doctor.Pass, "sqlite, schema version 9", "")
	stop(t, n)
	_, found = runDoctor(t, "--data-dir", dir)
	expect(t, found["sink"], doctor.Pass, "sqlite, schema version 9", "")
}
