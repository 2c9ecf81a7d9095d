package child

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestFollowParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		FollowParent(t.Context(), nil, strings.NewReader(""), func() { t.Error("a node without a parent exited") })

		var exited atomic.Bool
		stdin, parent := io.Pipe()
		ctx := FollowParent(t.Context(), []string{pipeVariable}, stdin, func() { exited.Store(true) })
		expect := func(draining, exit bool) {
			t.Helper()
			synctest.Wait()
			if (ctx.Err() != nil) != draining || exited.Load() != exit {
				t.Errorf("context: %v, exited: %t", ctx.Err(), exited.Load())
			}
		}
		expect(false, false)
		_, _ = parent.Write([]byte{0})
		expect(true, false)
		_ = parent.Close()
		expect(true, true)
	})
}
