package cli

import (
	"strings"
	"testing"
)

func TestPromotionFilesAreNotMisread(t *testing.T) {
	with := func(member string) string {
		return "promotions: [{id: p, scope: platform, type: discount, percent_off: 5, " + member + "}]\n"
	}
	for name, c := range map[string]struct{ file, want string }{
		"decimals":            {with("max_off: 9.00"), "promotion p: max_off must be an integer"},
		"a leading zero":      {with("max_off: 0100"), "promotion p: max_off must be an integer"},
		"a comma in a number": {with("max_off: 1,500"), "comma in a number"},
		"a time without zone": {with("ends_at: 2030-01-01"), "ends_at must be a time with a zone"},
		"a repeated member":   {with("percent_off: 50"), "already defined"},
		"two documents":       {with("code: A") + "---\n" + with("code: B"), "first YAML document"},
		"only a comment":      {"# later\n", "the file is empty"},
		"too large":           {with("code: A") + strings.Repeat("\n", maxPromotionsFileBytes), "has more than"},
	} {
		if _, err := readPromotions(strings.NewReader(c.file)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
}
