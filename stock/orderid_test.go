package stock

import (
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestOrderIDRoundTrip(t *testing.T) {
	form := regexp.MustCompile(`^[hr][0-9a-z]{10,28}$`)
	rapid.Check(t, func(t *rapid.T) {
		id := drawOrderID(t)
		s := id.String()
		if !form.MatchString(s) || strings.HasPrefix(s, id.Partition.IDPrefix()) == id.Shadow() {
			t.Fatalf("%+v is %q", id, s)
		}
		for _, s := range []string{s, strings.ToUpper(s)} {
			if back, ok := ParseOrderID(s); !ok || back != id {
				t.Fatalf("%q is %+v, %v, want %+v", s, back, ok, id)
			}
		}
	})
}

func TestOrderIDText(t *testing.T) {
	for text, id := range map[string]OrderID{
		"h0000000100":                   {},
		"h3vk7m2q119":                   {Partition: 123, Issuer: 20_172_887, SKU: 1, Counter: 9},
		"h000000021010":                 {SKU: 32, Counter: 32},
		"hzzzzzzz71zzzzzzfzzzzzzzzzzzz": {Issuer: MaxIssuer, Partition: Partitions - 1, SKU: 1<<31 - 1, Counter: 1<<64 - 1},
		"rzzzzzzz71zzzzzzfzzzzzzzzzzzz": {Issuer: MaxIssuer, Partition: Partitions - 1, SKU: 1<<32 - 1, Counter: 1<<64 - 1},
	} {
		if back, ok := ParseOrderID(text); id.String() != text || !ok || back != id {
			t.Errorf("%+v is %q, and %q is %+v, %v", id, id.String(), text, back, ok)
		}
	}
}

func TestIDPrefixesSortLikePartitions(t *testing.T) {
	for p := Partition(1); p < Partitions; p++ {
		if (p - 1).IDPrefix() >= p.IDPrefix() {
			t.Fatalf("partition %d has the prefix %q, after %q", p, p.IDPrefix(), (p - 1).IDPrefix())
		}
	}
}

func TestParseOrderIDRefuses(t *testing.T) {
	for name, text := range map[string]string{
		"nothing": "", "no counter": "h3vk7m2q11", "too long": "h" + strings.Repeat("1", MaxOrderIDChars),
		"another letter": "s3vk7m2q119", "a shadow number after h": "h3vk7m2q720000019", "no letter": "03vk7m2q119",
		"a leading zero in the counter": "h3vk7m2q1109", "a leading zero in the SKU number": "h3vk7m2q2019",
		"no SKU number": "h3vk7m2q019", "a length beyond the end": "h3vk7m2qz19",
		"a SKU number of 2^32": "h3vk7m2q740000009", "a counter of 2^64": "h3vk7m2q11g000000000000",
		"the letter o": "h3vk7m2o119", "a hyphen": "h3vk7m2q11-", "a space before": " h3vk7m2q119",
		"a line after": "h3vk7m2q119\n", "a control character": "h3vk7m2q11\x19", "a Kelvin sign": "h3vk7m2q11\u212a",
	} {
		if id, ok := ParseOrderID(text); ok {
			t.Errorf("%s: %q is %+v", name, text, id)
		}
	}
}

// FuzzParseOrderID checks that only the output of String is accepted, in either letter case.
func FuzzParseOrderID(f *testing.F) {
	f.Add("h3vk7m2q119")
	f.Add("HZZZZZZZ73ZZZZZZFZZZZZZZZZZZZ")
	f.Add("h3vk7m2q1109")
	f.Fuzz(func(t *testing.T, s string) {
		if id, ok := ParseOrderID(s); ok && (id.String() != strings.ToLower(s) || len(id.String()) != len(s)) {
			t.Fatalf("%q is %+v, which is spelled %q", s, id, id.String())
		}
	})
}

func TestEachOf25BitsOfTheClusterIDChangesTheIssuer(t *testing.T) {
	var all Issuer
	for bit := range 128 {
		var cluster [16]byte
		cluster[bit/8] = 1 << (bit % 8)
		all |= IssuerOf(cluster)
	}
	if all != 1<<25-1 {
		t.Errorf("the bits of an issuer are %b", all)
	}
}
