package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
)

// accessFile has the cluster's users, tokens and roles, as the node last received them.
const accessFile = "access.json"

// SaveAccessTable replaces the stored access table durably. Storage does not interpret it.
func (e *Engine) SaveAccessTable(encoded []byte) error {
	content := disk.AppendChecksum(append(make([]byte, 0, len(encoded)+4), encoded...), 0)
	if err := disk.WriteFileAtomic(filepath.Join(e.options.Dir, accessFile), content); err != nil {
		return fmt.Errorf("write the access table: %w", err)
	}
	return nil
}

// AccessTable returns the stored access table, or nil if there is none. If it is damaged, the error
// wraps ErrCorrupt.
func (e *Engine) AccessTable() ([]byte, error) {
	path := filepath.Join(e.options.Dir, accessFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the access table: %w", err)
	}
	return disk.VerifyChecksum(content, path)
}
