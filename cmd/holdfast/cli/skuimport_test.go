package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/cmd/holdfast/skucsv"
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

func TestCountNeedsExportsAroundIt(t *testing.T) {
	t.Parallel()
	at := time.Date(2030, 1, 31, 10, 0, 0, 0, time.UTC)
	export := func(offset time.Duration) string {
		path := filepath.Join(t.TempDir(), "export.csv")
		err := os.WriteFile(path, []byte("sku,on_hand,sold_seen,returned_total\na,5,4,1\n"), 0o600)
		if err := errors.Join(err, os.Chtimes(path, at, at.Add(offset))); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for name, c := range map[string]struct {
		before, after time.Duration
		refused       bool
	}{
		"in order":              {-time.Hour, time.Hour, false},
		"a rounded time":        {time.Minute, time.Minute, false},
		"both after the count":  {time.Hour, time.Hour, true},
		"both before the count": {-time.Hour, -time.Hour, true},
	} {
		o := importOptions{countedAt: at.Format(time.RFC3339), soldSeen: export(c.before), returnedSeen: export(c.after)}
		if err := o.parseCount(nil, "-"); err != nil {
			t.Fatal(err)
		}
		f, err := skucsv.Parse(strings.NewReader("sku,on_hand\na,9\n"), o.parse)
		if err != nil || (f.Items[0].NotExported != "") != c.refused {
			t.Errorf("%s: %+v, %v", name, f, err)
		}
	}
}
