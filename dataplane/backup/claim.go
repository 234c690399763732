package backup

import (
	"context"
	"encoding/json"
	"regexp"
	"strings"
	"time"
)

// A claim is the proof that files are garbage. A process stores it before it can leave files that no manifest names:
// before the first object of a backup, and before it deletes a manifest. Without a claim, such a file may belong to a
// backup that is being copied in, however old the file is.
type claim struct {
	ClusterID string `json:"cluster_id"`
	Name      string `json:"name"` // the name of the backup
	ID        string `json:"id"`   // the claim covers the objects that the backup of this ID has stored
	// Objects lists all objects of a deleted backup, including shared ones. It is empty for a new backup.
	Objects []string `json:"objects,omitempty"`
	// Chain is the chain of a deleted base backup, whose first change files may have become garbage.
	Chain string `json:"chain,omitempty"`

	storedAt time.Time // zero if this process has made the claim
}

func claimPath(id string) string { return backupsDir + id + claimSuffix }

// deletionClaim returns the claim for the deletion of a backup.
func deletionClaim(m *Manifest) *claim {
	c := &claim{ClusterID: m.ClusterID, Name: m.Name, ID: m.ID, Chain: m.Chain}
	for _, o := range m.Objects {
		c.Objects = append(c.Objects, o.Name)
	}
	return c
}

// isDeletion reports whether the claim belongs to the deletion of a backup, as opposed to its creation.
func (c *claim) isDeletion() bool { return len(c.Objects) > 0 }

func (c *claim) store(ctx context.Context, b Bucket) error {
	if !validObjectName.MatchString(c.ID) { // the ID comes from a manifest, and becomes a path
		return ErrCorrupt
	}
	data, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return b.Put(ctx, claimPath(c.ID), data)
}

// readClaim reads a stored claim. It returns nil if the file is not a claim.
func readClaim(ctx context.Context, b Bucket, path string, file File) (*claim, error) {
	data, err := b.Get(ctx, path, 0, min(file.Size, maxManifestBytes))
	if err != nil {
		return nil, err
	}
	c := &claim{storedAt: file.Modified}
	if err := json.Unmarshal(data, c); err != nil || path != claimPath(c.ID) {
		return nil, nil
	}
	return c, nil
}

var (
	// objectPathPattern matches the path of an object, and captures the ID of the backup that has stored it.
	objectPathPattern = regexp.MustCompile(`^objects/(.+)-\d{6,}\.blocks$`)
	// temporaryFile matches the path of a file that is being written, and captures the two parts of its final path.
	temporaryFile = regexp.MustCompile(`^(\w+/)\d+-(.+)\.partial$`)
)

// claimIndex finds the claims that cover a file.
type claimIndex struct {
	all    []*claim
	byID   map[string]*claim
	byPath map[string][]*claim // by the paths of the listed objects, and of the manifests
}

func indexClaims(all []*claim) claimIndex {
	index := claimIndex{all: all, byID: map[string]*claim{}, byPath: map[string][]*claim{}}
	for _, c := range all {
		index.byID[c.ID] = c
		index.byPath[manifestPath(c.Name)] = append(index.byPath[manifestPath(c.Name)], c)
		for _, name := range c.Objects {
			path := Object{Name: name}.path()
			index.byPath[path] = append(index.byPath[path], c)
		}
	}
	return index
}

// covering returns a claim that covers an object or a temporary file, or nil. The claim of a deletion does not cover a
// file that was stored after it, because such a file means that the backup is being copied back.
func (index claimIndex) covering(path string, file File) *claim {
	if strings.HasSuffix(path, PartialSuffix) {
		path = temporaryFile.ReplaceAllString(path, "$1$2") // claims refer to the final path
	}

	var candidates []*claim
	if match := objectPathPattern.FindStringSubmatch(path); match != nil && index.byID[match[1]] != nil {
		candidates = append(candidates, index.byID[match[1]])
	}
	candidates = append(candidates, index.byPath[path]...)

	for _, c := range candidates {
		isFromBucket := !c.storedAt.IsZero()
		isCopiedBack := c.isDeletion() && isFromBucket && file.Modified.After(c.storedAt)
		if !isCopiedBack {
			return c
		}
	}
	return nil
}
