package doctor

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/windows"
)

func fileSystemOf(dir string) string {
	var root, name [windows.MAX_PATH]uint16
	path, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return ""
	}
	if err := windows.GetVolumePathName(path, &root[0], windows.MAX_PATH); err != nil {
		return ""
	}
	if windows.GetDriveType(&root[0]) == windows.DRIVE_REMOTE {
		return "smb"
	}
	if err := windows.GetVolumeInformation(&root[0], nil, 0, nil, nil, nil, &name[0], windows.MAX_PATH); err != nil {
		return ""
	}
	return strings.ToLower(windows.UTF16ToString(name[:]))
}

// ownedByOther is false, because access does not follow from the owner on Windows.
func ownedByOther(fs.FileInfo) bool { return false }

func mayWrite(path string) bool {
	// The second flag permits directories.
	f, err := os.OpenFile(path, os.O_RDWR|windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err == nil {
		_ = f.Close() // never written
	}
	return !errors.Is(err, fs.ErrPermission)
}
