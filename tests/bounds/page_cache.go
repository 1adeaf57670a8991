// Drops a member's files from the system's cache, as if its data were larger than the machine's memory.

package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// dropCachedFiles affects only the files in the member's data directory.
func (m *limitedMember) dropCachedFiles() error {
	return filepath.WalkDir(m.folder, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			err = dropCachedFile(path)
		}
		// The member deletes tables and segments meanwhile.
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

func dropCachedFile(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	// The kernel keeps pages that it has not written yet.
	return errors.Join(file.Sync(), unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
}
