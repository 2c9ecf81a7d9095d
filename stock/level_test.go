package stock

import (
	"bytes"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

type firstRelease struct {
	Name string
	Qty  int64
}

// nextRelease is firstRelease with a field that level 2 added.
type nextRelease struct {
	Name  string
	Added int64 `level:"2"`
	Qty   int64
}

var nextLayout = LayoutOf[nextRelease]()

func (v nextRelease) EncodeMsgpack(e *msgpack.Encoder) error  { return nextLayout.Encode(e, v) }
func (v *nextRelease) DecodeMsgpack(d *msgpack.Decoder) error { return nextLayout.Decode(d, v) }

func TestLayout(t *testing.T) {
	old := Marshal(firstRelease{"tea", 300})
	if got := Marshal(nextRelease{Name: "tea", Qty: 300}); !bytes.Equal(got, old) {
		t.Errorf("without the new field: %x, but older nodes write %x", got, old)
	}
	for _, want := range []nextRelease{{"tea", 0, 300}, {"tea", -1, 300}} {
		var got nextRelease
		c := NewDecoder(Marshal(want))
		c.Reflected(&got)
		if c.End() != nil || got != want {
			t.Errorf("%+v came back as %+v, %v", want, got, c.End())
		}
	}
	c := NewDecoder(Marshal([]any{"tea", 300, 0}))
	c.Reflected(new(nextRelease))
	if c.End() == nil {
		t.Error("a second encoding of a value without the new field was accepted")
	}
}
