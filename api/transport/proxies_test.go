package transport

import "testing"

func TestClientBehindProxies(t *testing.T) {
	t.Parallel()
	proxies, err := ParseProxies([]string{"10.0.0.0/24", " 10.9.9.9", "fd00::/8"})
	if err != nil {
		t.Fatal(err)
	}
	const proxy = "10.0.0.1:7"
	for name, c := range map[string]struct {
		peer         string
		forwardedFor []string
		want         string
	}{
		"a stranger's header":    {"10.0.1.1:7", []string{"192.0.2.1"}, "10.0.1.1:7"},
		"no header":              {proxy, nil, proxy},
		"one proxy":              {proxy, []string{"192.0.2.1"}, "192.0.2.1"},
		"two proxies":            {proxy, []string{"192.0.2.1,10.9.9.9"}, "192.0.2.1"},
		"a forged entry":         {proxy, []string{"192.0.2.66, 192.0.2.1"}, "192.0.2.1"},
		"a forged proxy":         {proxy, []string{"192.0.2.66, 10.0.0.2, 192.0.2.1"}, "192.0.2.1"},
		"a forged line":          {proxy, []string{"192.0.2.66", "192.0.2.1"}, "192.0.2.1"},
		"only proxies":           {proxy, []string{"10.0.0.3, 10.0.0.2"}, "10.0.0.3"},
		"a malformed entry":      {proxy, []string{"192.0.2.66, unknown, 10.0.0.2"}, "10.0.0.2"},
		"an empty entry":         {proxy, []string{"192.0.2.66,"}, proxy},
		"ports":                  {"[fd00::1]:7", []string{"[2001:db8::1]:9, 10.0.0.2:9"}, "2001:db8::1"},
		"a zone":                 {proxy, []string{"fe80::1%any text"}, "fe80::1"},
		"a dual-stack listener":  {"[::ffff:10.0.0.1]:7", []string{"::ffff:192.0.2.1"}, "192.0.2.1"},
		"a peer without address": {"pipe", []string{"192.0.2.1"}, "pipe"},
	} {
		if got := proxies.Client(c.peer, c.forwardedFor); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
	for _, text := range []string{"", "proxy.example", "10.0.0.1:80", "10.0.0.0/33", "0.0.0.0/0", "::/0", "::ffff:10.0.0.0/120"} {
		if _, err := ParseProxies([]string{text}); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
