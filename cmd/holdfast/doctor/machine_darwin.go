package doctor

import (
	"cmp"

	"golang.org/x/sys/unix"
)

// linuxNames translates to the names in checkFileSystem.
var linuxNames = map[string]string{"smbfs": "smb", "macfuse": "fuse"}

func fileSystemOf(dir string) string {
	var volume unix.Statfs_t
	if err := unix.Statfs(dir, &volume); err != nil {
		return ""
	}
	name := unix.ByteSliceToString(volume.Fstypename[:])
	return cmp.Or(linuxNames[name], name)
}
