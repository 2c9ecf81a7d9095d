package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/demo"
)

// run runs the program in this process.
func run(env []string, args ...string) (code int, out, errs string) {
	var o, e bytes.Buffer
	code = Run(Process{Args: args, Env: env, Out: &o, Err: &e})
	return code, o.String(), e.String()
}

func TestFailedDemoExitsWith98(t *testing.T) {
	result := func(pass bool) demo.Result {
		r := demo.Result{Pass: pass, Rows: []demo.Row{{Check: "units sold", Pass: pass}}}
		if !pass {
			r.Findings = []string{"order x is lost"}
		}
		return r
	}
	for _, output := range []string{"table", "json"} {
		for _, pass := range []bool{true, false} {
			t.Run(fmt.Sprintf("output=%s/pass=%t", output, pass), func(t *testing.T) {
				var out, errs bytes.Buffer
				a := &app{Process: Process{Out: &out, Err: &errs}, output: output}
				err := a.printDemo(result(pass))
				want := ExitOK
				if !pass {
					want = ExitBroken
				}
				if code := codeOf(err, true); code != want {
					t.Errorf("exit code %d, not %d: %v", code, want, err)
				}
				if said := strings.Contains(errs.String(), "order x is lost"); said == pass {
					t.Errorf("standard error: %s", &errs)
				}
				if strings.Contains(out.String(), "FAIL") == pass && output == "table" {
					t.Errorf("standard output: %s", &out)
				}
			})
		}
	}
}

func TestExitCodes(t *testing.T) {
	refused := &client.Problem{Status: 409, Code: "sold_out"}
	for name, test := range map[string]struct {
		err   error
		began bool
		want  int
	}{
		"success":     {nil, true, ExitOK},
		"refused":     {remoteError(refused), true, ExitFailed},
		"lost answer": {remoteError(&client.NoResponseError{Sent: true, Err: errors.New("EOF")}), true, ExitFailed},
		"certificate": {
			remoteError(&client.NoResponseError{Err: &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}}), true, ExitUnreachable},
		"speaks TLS":            {remoteError(&client.NoResponseError{Err: errors.New("this listener requires TLS, use https")}), true, ExitUnreachable},
		"interrupted":           {remoteError(&client.NoResponseError{Err: context.Canceled}), true, ExitFailed},
		"bad address":           {remoteError(fmt.Errorf("%w: x", client.ErrAddr)), true, ExitUsage},
		"before it began":       {errors.New("unknown flag"), false, ExitUsage},
		"usage":                 {fmt.Errorf("wrapped: %w", usagef("no")), true, ExitUsage},
		"anything else":         {errors.New("disk full"), true, ExitFailed},
		"a code that was given": {exitWith(ExitCorrupt, errors.New("corrupt")), true, ExitCorrupt},
	} {
		if got := codeOf(test.err, test.began); got != test.want {
			t.Errorf("%s: %d, not %d", name, got, test.want)
		}
	}
}

func TestVariablesSetFlagsOrAreRejected(t *testing.T) {
	for name, test := range map[string]struct {
		env  []string
		args []string
		code int
		want string // substring of the output
	}{
		"default":               {nil, []string{"version"}, ExitOK, "VERSION"},
		"variable":              {[]string{"HOLDFAST_OUTPUT=json"}, []string{"version"}, ExitOK, `"version"`},
		"flag over variable":    {[]string{"HOLDFAST_OUTPUT=json"}, []string{"version", "-o", "table"}, ExitOK, "VERSION"},
		"another command's":     {[]string{"HOLDFAST_NODE_ID=n7", "HOLDFAST_ADDR=x"}, []string{"version"}, ExitOK, "VERSION"},
		"not ours":              {[]string{"HOLDFASTER=1", "PATH=/bin"}, []string{"version"}, ExitOK, "VERSION"},
		"unknown":               {[]string{"HOLDFAST_NODEID=n7"}, []string{"version"}, ExitUsage, "unknown environment variable HOLDFAST_NODEID; did you mean HOLDFAST_NODE_ID"},
		"wrong case":            {[]string{"HOLDFAST_node_id=n7"}, []string{"version"}, ExitUsage, "HOLDFAST_node_id"},
		"no help-all variable":  {[]string{"HOLDFAST_HELP_ALL=true"}, []string{"version"}, ExitUsage, "HOLDFAST_HELP_ALL"},
		"no help by variable":   {[]string{"HOLDFAST_HELP=true"}, []string{"version"}, ExitUsage, "HOLDFAST_HELP"},
		"invalid value":         {[]string{"HOLDFAST_SHARDS=many"}, []string{"serve"}, ExitUsage, `HOLDFAST_SHARDS: expected an integer, got "many"`},
		"a value out of bounds": {[]string{"HOLDFAST_SHARDS=0"}, []string{"serve"}, ExitUsage, "--shards"},
	} {
		t.Run(name, func(t *testing.T) {
			code, out, errs := run(test.env, test.args...)
			if code != test.code || !strings.Contains(out+errs, test.want) {
				t.Errorf("exit code %d\n%s\n%s", code, out, errs)
			}
		})
	}
}

func TestEveryHelpBeginsWithAnExample(t *testing.T) {
	for _, path := range commands() {
		code, out, errs := run(nil, append(path, "--help")...)
		want := "Example:\n  " + strings.Join(append([]string{"holdfast"}, path...), " ")
		if code != 0 || !strings.HasPrefix(out, want) || errs != "" {
			t.Errorf("%q: exit code %d\n%s%s", path, code, out, errs)
		}
	}
}

func TestShellWord(t *testing.T) {
	for word, want := range map[string]string{"cart-1": "cart-1", "": "''", "a b": "'a b'", "it's": `'it'\''s'`, "$(x)": "'$(x)'", "a/b": "a/b"} {
		if got := shellWord(word); got != want {
			t.Errorf("%q becomes %s, not %s", word, got, want)
		}
	}
}

// The variables that Kubernetes sets for a Service named holdfast* must not collide with settings.
func TestServiceVariables(t *testing.T) {
	var service []string
	for _, name := range []string{"HOLDFAST", "HOLDFAST_PEER", "HOLDFAST_HTTP"} {
		for _, rest := range []string{
			"SERVICE_HOST=10.96.0.1", "SERVICE_PORT=8080", "SERVICE_PORT_HTTP=8080", "PORT=tcp://10.96.0.1:8080", "PORT_8080_TCP=tcp://10.96.0.1:8080",
			"PORT_8080_TCP_PROTO=tcp", "PORT_8080_TCP_PORT=8080", "PORT_8080_TCP_ADDR=10.96.0.1", "PORT_53_UDP=udp://[fd00::1]:53",
			"PORT_53_UDP_ADDR=fd00::1",
		} {
			service = append(service, name+"_"+rest)
		}
	}
	if code, out, errs := run(append(service, "HOLDFAST_PEER=127.0.0.1:9"), "config", "show", "--origin"); code != ExitOK || !strings.Contains(out, "127.0.0.1:9 ") {
		t.Errorf("exit code %d\n%s%s", code, out, errs)
	}
	for _, misspelt := range []string{"HOLDFAST_PORT=8080", "HOLDFAST_HTTP_PORT=8080", "HOLDFAST_PORT=0.0.0.0:8080", "HOLDFAST_HTPP=127.0.0.1:1"} {
		if code, _, _ := run(append(service, misspelt), "version"); code != ExitUsage {
			t.Errorf("%s: exit code %d", misspelt, code)
		}
	}
	for _, name := range knownVariables(tree()) {
		for _, value := range []string{"1", "tcp://1"} {
			if entry := name + "=" + value; serviceVariable.MatchString(entry) {
				t.Errorf("%s looks like a Service variable", entry)
			}
		}
	}
}

func TestLinesAreSplitAtTheLastEqualsSignBeforeDigits(t *testing.T) {
	for arg, want := range map[string]client.NewLine{
		"cap": {SKU: "cap"}, "cap=2": {SKU: "cap", Qty: 2}, "size=42=1": {SKU: "size=42", Qty: 1},
		"size=xl": {SKU: "size=xl"}, "cap=": {SKU: "cap="}, "cap=-1": {SKU: "cap=-1"}, "42": {SKU: "42"},
	} {
		if got, err := parseLines([]string{arg}, nil, ""); err != nil || !reflect.DeepEqual(got[0], want) {
			t.Errorf("%s: %+v, %v", arg, got, err)
		}
	}
	for _, arg := range []string{"cap=0", "cap=9223372036854775808"} {
		if got, err := parseLines(nil, []string{arg}, ""); err == nil {
			t.Errorf("%s: %+v", arg, got)
		}
	}
}

func TestJSONOutputMatchesTheAPI(t *testing.T) {
	at := time.Date(2026, 11, 22, 5, 0, 16, 730_000_000, time.FixedZone("", 3600))
	order := client.Order{ID: "1", SKU: "s", User: "u", Qty: 1, State: "held", Mode: "hold", ExpiresAt: &at, CreatedAt: at, UpdatedAt: at, AsOfIndex: 7}
	order.Revision, order.Lines = 1, []client.Line{{SKU: "s", Qty: 1}}
	for want, v := range map[string]any{
		`{"key":"k","replayed":true,"id":"1","sku":"s","user":"u","qty":1,"state":"held","mode":"hold","as_of_index":7,` +
			`"revision":1,"lines":[{"sku":"s","qty":1}],` +
			`"expires_at":"2026-11-22T04:00:16.730Z","created_at":"2026-11-22T04:00:16.730Z","updated_at":"2026-11-22T04:00:16.730Z"}`: placedJSON{
			Key: "k", Replayed: true, orderJSON: newOrderJSON(order)},
		`{"outcome":"fenced"}`: outcomeJSON{Outcome: "fenced"},
		`{"skus":[{"sku":"s","id":"","stock":1,"available":0,"held":0,"sold":0,"sold_total":0,"returned_total":0,"shortfall":0,"entries":0,"mode":"",` +
			`"hold_ttl_ms":0,"max_hold_ms":0,"late_payment_ms":0,"limit_per_user":0,"max_qty":0,"frozen":false,` +
			`"hot":false,"queue":false,"think_ms":0,"max_unpaid":0,"public":false,"codes":false,"captcha":false,` +
			`"allocation":"","window_ms":0,"public_source":"","delete_after_ms":0,"auto_freeze":{},` +
			`"shard":0,"leader":"","as_of_index":0,"opens_at":"2026-11-22T04:00:16.730Z","closes_at":null,` +
			`"counted_at":"2026-11-22T04:00:16.730Z","draw_at":"2026-11-22T04:00:16.730Z",` +
			`"waves":[{"name":"w","opens_at":"2026-11-22T04:00:16.730Z","cap":0,"incentive":0}]}]}`: newSKUPageJSON(
			client.SKUPage{SKUs: []client.SKU{{SKU: "s", Stock: 1, OpensAt: &at, CountedAt: at, DrawAt: &at, Waves: []client.Wave{{Name: "w", OpensAt: &at}}}}}),
		`{"skus":[]}`: newSKUPageJSON(client.SKUPage{}),
	} {
		got, err := json.Marshal(v)
		if err != nil || string(got) != want {
			t.Errorf("%s, %v\nwant %s", got, err, want)
		}
	}
}

func TestForeignResponseSuggestsThePathPrefix(t *testing.T) {
	r := remote{adminAddr: "https://shop.example"}
	if text := r.withHint(client.ErrNotHoldfast).Error(); !strings.Contains(text, "path prefix of your proxy") {
		t.Error(text)
	}
}
