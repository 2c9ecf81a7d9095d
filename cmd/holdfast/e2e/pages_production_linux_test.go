package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
)

// productionSetup prepares the operator's shell, which ends when a command fails. Calls to the
// cluster are retried, because a busy machine causes elections.
const productionSetup = `set -e
umask 022
mkdir bin
install "$SOURCE/cmd/holdfast/e2e/testdata/machine.sh" bin/ssh
for name in scp login sudo apt systemctl systemd-run; do ln -s ssh bin/$name; done
PATH=$PWD/bin:$PATH
tar -cf holdfast_0.1.0_amd64.deb -C "$SOURCE/deploy" holdfast.service holdfast.env
machine() {
  mkdir -p $1/{etc,lib/{bin,login}}
  touch $1/lib/bin/holdfast
  echo $2 >$1/namespace
}
holdfast() {
  case "$1 $2" in
  order* | sku* | "cluster backup" | "cluster remove")
    for _ in {1..30}; do command holdfast "$@" && return; sleep 1; done; return 1 ;;
  *) command holdfast "$@" ;;
  esac
}
status() { curl -s -o /dev/null -w '%{http_code}' --cacert "$HOLDFAST_CA" -H "Authorization: Bearer $2" https://$1:8081/v1/cluster; }
served() { openssl s_client -connect $1:8080 </dev/null 2>/dev/null | openssl x509; }`

// productionChecks run after the block of the page that contains their key. None may fail.
var productionChecks = map[string]string{
	"--no-block": `served 10.0.0.2 >first.crt`,
	"sku create": `test $(status 10.0.0.1 none) = 401
		test $(status 10.0.0.1 $(<holdfast-cluster/operator/order.key)) = 403`,
	"--signal=KILL": `test $(status 10.0.0.1 none) = 000
		holdfast sku get drill -o json | grep '"sold": 2'
		holdfast cluster backup without-n1.tar`,
	"--add 10.0.0.4": `until holdfast cluster shards --admin-addr https://10.0.0.4:8081 | grep -E 'n4 +voter'; do sleep 0.5; done
		grep trusted-proxies 10.0.0.4/etc/holdfast/holdfast.yaml`,
	"keys new": `until test $(status 10.0.0.4 $(<ada.key)) = 200; do sleep 0.5; done`,
	"--renew": `test "$(<first.crt)" != "$(<holdfast-cluster/n2/http.crt)"
		until served 10.0.0.2 | cmp -s - holdfast-cluster/n2/http.crt; do sleep 0.5; done`,
	"--retire": `until test "$(holdfast cluster nodes | grep -o '^n[0-9]' | sort | xargs)" = "n2 n3 n4"; do sleep 0.5; done`,
}

// Every command of the page runs, with a network namespace for each machine. testdata/machine.sh
// replaces ssh, apt and systemd.
func TestGoToProduction(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	run := startMachines(t)
	all, err := blocks(strings.Split(docstest.Read(t, "docs/operating/production.md"), "\n"))
	if err != nil {
		t.Fatal(err)
	}
	var printed strings.Builder
	checked := make(map[string]bool)
	for _, b := range all {
		fmt.Fprintln(&printed, run(b.commands))
		for key, check := range productionChecks {
			if strings.Contains(b.commands, key) {
				run(check)
				checked[key] = true
			}
		}
	}
	if len(checked) != len(productionChecks) {
		t.Errorf("the page has only these steps: %v", checked)
	}
	orders := regexp.MustCompile(`(?m)^\w+ +drill +ada`).FindAllString(printed.String(), -1)
	if len(orders) != 2 || orders[0] != orders[1] {
		t.Errorf("the order before and after the kill: %q", orders)
	}
	if warning := regexp.MustCompile(`WARN +(settings|API keys|(peer )?certificate).*|holdfast: warning.*`).FindString(printed.String()); warning != "" {
		t.Error(warning)
	}
}

// startMachines creates four empty machines, and returns a function that runs commands on the
// operator's computer. That function translates the page's addresses.
func startMachines(t *testing.T) (run func(commands string) string) {
	for name, debian := range map[string]string{"bash": "bash", "curl": "curl", "openssl": "openssl", "setpriv": "util-linux"} {
		programtest.Find(t, name, debian)
	}
	w := newNetwork(t, 4)
	source, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("/var/tmp", "machines") // doctor rejects /tmp if it is in memory
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	settings := strings.Join(slowMachine, " ") + " HOLDFAST_WAL_SEGMENT_BYTES=4194304 HOLDFAST_DISK_TIME=100ms"
	// A container may not raise its limit of open files as the unit does.
	settings += " HOLDFAST_MAX_CONNS=500 HOLDFAST_MAX_WAITING_ROOM_CONNS=500"
	s := startShell(t, dir, "MACHINES="+dir, "MACHINE_ENV="+settings, "IP="+w.ip, "SOURCE="+source, "HOLDFAST_TIMEOUT=1m", "no_proxy=*")

	setup := productionSetup
	var addresses []string
	for i := range w.nodes {
		addresses = append(addresses, fmt.Sprint("10.0.0.", i+1), w.host(i))
		setup += fmt.Sprintf("\nmachine %s %s", w.host(i), w.namespace(i))
	}
	run = func(commands string) string {
		t.Helper()
		out, err := s.run(strings.NewReplacer(addresses...).Replace(commands))
		t.Logf("%s\n%s", commands, out)
		if err != nil {
			for i := range w.nodes {
				journal, _ := os.ReadFile(filepath.Join(dir, w.host(i), "lib/login/journal"))
				t.Logf("log of n%d:\n%s", i+1, journal)
			}
			t.Fatal(err)
		}
		return out
	}
	run(setup)
	return run
}
