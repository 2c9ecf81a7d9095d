// This file converts between the setting auto_freeze and its text in a flag or a cell.

package skucsv

import (
	"fmt"
	"slices"
	"strings"

	"holdfast/client"
)

type autoFreezeKey struct {
	name  string
	value *int64
}

func autoFreezeKeys(a *client.AutoFreeze) []autoFreezeKey {
	return []autoFreezeKey{
		{"min-orders", &a.MinOrders},
		{"max-abandoned-percent", &a.MaxAbandonedPercent},
		{"max-units-per-minute", &a.MaxUnitsPerMinute},
	}
}

// ParseAutoFreeze reads limits such as "min-orders=200,max-abandoned-percent=80", or "off" for no
// limits. It leaves the upper bounds to the server.
func ParseAutoFreeze(text string) (limits client.AutoFreeze, err error) {
	if text == "off" {
		return limits, nil
	}
	keys := autoFreezeKeys(&limits)
	for pair := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		name = strings.ReplaceAll(name, "_", "-") // the API's spelling is min_orders
		i := slices.IndexFunc(keys, func(k autoFreezeKey) bool { return k.name == name })
		if i < 0 {
			return limits, fmt.Errorf("unknown key %.40q; use min-orders, max-abandoned-percent and max-units-per-minute, or write off", name)
		}
		n, err := parseInteger(name, value)
		switch {
		case err != nil:
			return limits, err
		case n < 1:
			return limits, fmt.Errorf("%s must be at least 1; omit it for no limit", name)
		case *keys[i].value != 0:
			return limits, fmt.Errorf("%s is repeated", name)
		}
		*keys[i].value = n
	}
	return limits, nil
}

// JoinAutoFreeze is the inverse of ParseAutoFreeze, but returns "" for no limits.
func JoinAutoFreeze(limits client.AutoFreeze) string {
	var pairs []string
	for _, key := range autoFreezeKeys(&limits) {
		if *key.value != 0 {
			pairs = append(pairs, fmt.Sprintf("%s=%d", key.name, *key.value))
		}
	}
	return strings.Join(pairs, ",")
}
