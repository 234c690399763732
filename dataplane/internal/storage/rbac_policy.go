package storage

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// rbacPolicyFile holds the cluster's RBAC policy, as the node last received it.
const rbacPolicyFile = "rbac-policy.json"

// SaveRBACPolicy replaces the stored RBAC policy durably. Storage does not interpret the policy.
func (e *Engine) SaveRBACPolicy(encoded []byte) error {
	content := make([]byte, 0, len(encoded)+crc32.Size)
	content = append(content, encoded...)
	content = disk.AppendChecksum(content, 0)
	if err := datadir.WriteFileAtomic(filepath.Join(e.options.Dir, rbacPolicyFile), content); err != nil {
		return fmt.Errorf("write the RBAC policy: %w", err)
	}
	return nil
}

// RBACPolicy returns the stored RBAC policy, or nil if there is none. If the policy is corrupt, the error
// wraps ErrCorrupt.
func (e *Engine) RBACPolicy() ([]byte, error) {
	path := filepath.Join(e.options.Dir, rbacPolicyFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the RBAC policy: %w", err)
	}
	return disk.VerifyChecksum(content, path)
}
