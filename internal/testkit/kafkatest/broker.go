// Package kafkatest runs a real Kafka broker for tests, and creates and reads topics.
//
// [Start] needs Java and Maven, which downloads Apache's jars. A start takes several seconds, so
// only extended tests call it. The gate uses [Cluster] with franz-go's fake brokers.
package kafkatest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	_ "embed"
	"encoding/pem"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/programtest"
)

// User and Password are valid at Broker.SecureAddr, with PLAIN and with both SCRAM mechanisms.
const (
	User     = "relay"
	Password = "password-for-tests"
)

var (
	//go:embed pom.xml
	pom []byte
	//go:embed server.properties
	properties string
)

// Broker is one process that is both a broker and its KRaft controller.
type Broker struct {
	Cluster
	// SecureAddr requires TLS, the client certificate in PEMFile, and SASL.
	SecureAddr string
	PEMFile    string // see NewPEMFile

	t               testing.TB
	daemon          programtest.Daemon
	java, classPath string
}

// Start starts an empty broker, which runs until the test ends.
func Start(t testing.TB) *Broker {
	t.Helper()
	freeAddr := func() string { return "127.0.0.1:" + programtest.FreePort(t) }
	b := &Broker{
		t: t, daemon: programtest.Daemon{UID: os.Geteuid(), GID: os.Getegid()}, PEMFile: NewPEMFile(t),
		java: programtest.Find(t, "java", "default-jdk-headless"), classPath: resolveJars(t),
		Cluster: Cluster{Addr: freeAddr()}, SecureAddr: freeAddr(),
	}
	b.daemon.MakeDir(t)
	t.Cleanup(b.daemon.RemoveDir)
	t.Cleanup(b.Kill)
	values := strings.NewReplacer("$PLAIN", b.Addr, "$SECURE", b.SecureAddr, "$CONTROLLER", freeAddr(),
		"$DATA", b.daemon.Dir("data"), "$PEM", b.PEMFile, "$USER", User, "$PASSWORD", Password)
	b.daemon.WriteFile(t, "server.properties", []byte(values.Replace(properties)))
	const account = "=[name=" + User + ",password=" + Password + "]"
	run(t, b.command("kafka.tools.StorageTool", "format", "--config", "server.properties", "--cluster-id", "holdfast-kafkatest-00A",
		"--add-scram", "SCRAM-SHA-256"+account, "--add-scram", "SCRAM-SHA-512"+account))
	b.Restart(t)
	return b
}

// Kill sends SIGKILL and waits for the exit.
func (b *Broker) Kill() { b.daemon.Kill(b.t) }

// Restart starts a killed broker with its data and addresses, and waits until it serves.
func (b *Broker) Restart(t testing.TB) {
	t.Helper()
	b.daemon.Launch(t, "Kafka Server started", func() *exec.Cmd { return b.command("kafka.Kafka", "server.properties") })
}

func (b *Broker) command(args ...string) *exec.Cmd {
	// With -Xrs, the signal that follows the death of the test ends the JVM. The optimizing
	// compiler would take more time than it saves in a test.
	options := []string{"-Xrs", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.io.tmpdir=.", "-cp", b.classPath}
	return b.daemon.Command(b.java, append(options, args...)...)
}

func resolveJars(t testing.TB) (classPath string) {
	maven := exec.Command(programtest.Find(t, "mvn", "maven"), "--batch-mode", "--quiet",
		"dependency:build-classpath", "-Dmdep.outputFile=classpath")
	maven.Dir = t.TempDir()
	must(t, os.WriteFile(filepath.Join(maven.Dir, "pom.xml"), pom, 0o600))
	run(t, maven)
	text, err := os.ReadFile(filepath.Join(maven.Dir, "classpath"))
	must(t, err)
	return string(text)
}

// NewPEMFile returns a file with a private key and its self-signed certificate for 127.0.0.1. It
// serves as the CA, and as the identity of both the broker and the client.
func NewPEMFile(t testing.TB) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "kafkatest"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})...)
	path := filepath.Join(t.TempDir(), "kafka.pem")
	must(t, os.WriteFile(path, text, 0o600))
	return path
}

func run(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd.Path, err, out)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
