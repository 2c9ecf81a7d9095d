package cli

import (
	"strings"
	"testing"
)

func TestProgressBarFitsItsTerminal(t *testing.T) {
	t.Parallel()
	const erase = "\r\x1b[K"
	for columns, want := range map[int]string{
		0:  "",
		10: erase + "[#####..." + erase,
		80: erase + "[#####...............] 1 of 4 SKUs, retrying" + erase,
	} {
		var out strings.Builder
		bar := progressBar{&out, columns}
		bar.show(1, 4, true)
		bar.erase()
		if out.String() != want {
			t.Errorf("%d columns: %q", columns, &out)
		}
	}
}
