package node

import (
	"context"
	"errors"
	"io"

	"holdfast/cluster/backup"
)

// Lost compares the directories of an old site's stopped nodes with the archive of a promotion;
// see backup.Offline.Lost. It only reads them, and accepts those of a cluster that was replaced.
func Lost(ctx context.Context, archive io.Reader, dirs []string) (loss *backup.Loss, err error) {
	o := new(backup.Offline)
	defer func() { err = errors.Join(err, closeDisks(o)) }()
	if err := openDisks(o, dirs); err != nil {
		return nil, err
	}
	return o.Lost(ctx, contextReader{ctx, archive})
}
