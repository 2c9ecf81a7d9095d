package e2e

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/testkit/waittest"
)

// curl is an HTTP/2 client that shares no code with the server.
func TestCurlOrdersOverHTTP2(t *testing.T) {
	if version, err := exec.Command("curl", "--version").Output(); err != nil || !strings.Contains(string(version), "HTTP2") {
		const missing = "curl is not installed, or was built without HTTP/2"
		if os.Getenv("CI") == "true" {
			t.Fatal(missing)
		}
		t.Skip(missing)
	}
	t.Run("TLS", func(t *testing.T) {
		t.Parallel()
		g := launchSecure(t)
		orderWithCurl(t, g.public, g.admin, "--http2", "--cacert", g.cert, "-H", "Authorization: Bearer "+g.adminKey)
	})
	t.Run("prior knowledge", func(t *testing.T) {
		t.Parallel()
		n := launch(t, t.TempDir())
		orderWithCurl(t, "http://"+n.Ready.HTTP, "http://"+n.Ready.Admin, "--http2-prior-knowledge")
	})
}

func orderWithCurl(t *testing.T, public, admin string, flags ...string) {
	flags = append(flags, "-sS", "--noproxy", "*", "-w", "\nHTTP/%{http_version} %{http_code}",
		"-H", "Content-Type: application/json", "-H", "Request-Timeout-Ms: 60000")
	const order = `{"sku":"shoe","user":"ann"}`
	for _, step := range []struct {
		args         []string
		status, text string
	}{
		{[]string{"-X", "PUT", admin + "/v1/skus/shoe", "-d", `{"stock":1}`}, "201", `"available":1`},
		{[]string{public + "/v1/orders", "-H", "Idempotency-Key: k1", "-d", order}, "201", `"state":"held"`},
		{[]string{public + "/v1/orders", "-H", "Idempotency-Key: k2", "-d", order}, "409", `"code":"sold_out`},
	} {
		out, err := exec.CommandContext(waittest.Context(t), "curl", append(step.args, flags...)...).CombinedOutput()
		if err != nil || !strings.HasSuffix(string(out), "\nHTTP/2 "+step.status) || !strings.Contains(string(out), step.text) {
			t.Fatalf("curl %s: %v\n%s", step.args, err, out)
		}
	}
}
