package coordinator

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	memberFile    = "member.json"
	memberFormat  = 3
	raftFile      = "raft.db"
	snapshotsPath = "snapshots"
)

// member is the content of member.json: what a coordinator knows about itself and the group without
// Raft. It tells a new member from one with an emptied directory.
type member struct {
	Format int               `json:"format"`
	ID     string            `json:"id"`
	Store  partition.StoreID `json:"store_id"` // identifies the data directory
	// Founders are the founding members with their data directories. They are written before Raft has
	// any state.
	Founders []founder `json:"group,omitempty"`
	// Token is the token of Raft's connections in a replacement data directory. In a founding one it
	// is 0, and follows from Founders.
	Token uint64 `json:"token,omitempty"`
	// RaftStarted is written before Raft runs for the first time. From then on Raft's files must exist.
	RaftStarted bool `json:"started,omitempty"`
	// RestoredThrough is the last Raft entry of a directory that MarkRestored has marked. It is zero
	// when the group has recorded the restoration.
	RestoredThrough state.RaftPosition `json:"restored,omitzero"`
	// ClusterID, Application and Settings are what the cluster was created with, once this member has
	// applied that.
	ClusterID   string             `json:"cluster_id,omitempty"`
	Application string             `json:"application,omitempty"`
	Settings    partition.Settings `json:"settings,omitzero"`
}

// founder is a founding member with its data directory, and its address at that time.
type founder struct {
	ID    string            `json:"id"`
	Store partition.StoreID `json:"store_id"`
	Addr  string            `json:"peer_addr"`
}

func sortFounders(g []founder) []founder {
	slices.SortFunc(g, func(a, b founder) int { return cmp.Compare(a.ID, b.ID) })
	return g
}

// founderIdentities returns the founders in the form of the protocol.
func (m *member) founderIdentities() []protocol.CoordinatorIdentity {
	out := make([]protocol.CoordinatorIdentity, len(m.Founders))
	for i, g := range m.Founders {
		out[i] = protocol.CoordinatorIdentity{ID: g.ID, Store: g.Store}
	}
	return out
}

// groupToken returns the token that Raft's connections begin with. It identifies the group.
func (m *member) groupToken() uint64 {
	if m.Token != 0 {
		return m.Token
	}
	h := xxhash.New()
	for _, g := range m.Founders {
		fmt.Fprintf(h, "%s=%v\n", g.ID, g.Store)
	}
	return h.Sum64()
}

// memberStore is member.json in memory and on disk.
type memberStore struct {
	writing sync.Mutex // held while the file is changed
	current atomic.Pointer[member]
}

// currentMember returns the content of member.json.
func (c *Coordinator) currentMember() member { return *c.member.current.Load() }

// updateMember changes member.json on disk, and then in memory.
func (c *Coordinator) updateMember(change func(*member)) error {
	c.member.writing.Lock()
	defer c.member.writing.Unlock()
	next := c.currentMember()
	change(&next)
	if err := c.scope.Step("write "+memberFile, func() error { return next.save(c.config.DataDir) }); err != nil {
		return err
	}
	c.member.current.Store(&next)
	return nil
}

// loadMember reads member.json, or creates it in an empty directory.
func loadMember(dir, id string) (*member, error) {
	m, err := readMember(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if _, err := os.Stat(filepath.Join(dir, raftFile)); err == nil {
			return nil, fmt.Errorf("open %s: the directory is damaged: it has %s, but no %s", dir, raftFile, memberFile)
		}
		m := &member{Format: memberFormat, ID: id, Store: newStoreID()}
		err := m.save(dir)
		return m, err
	case err != nil:
		return nil, fmt.Errorf("open the coordinator's directory: %w", err)
	case m.ID != id:
		return nil, fmt.Errorf("open %s: the directory belongs to coordinator %q, not to %q", dir, m.ID, id)
	}
	if err := m.checkRaftFile(dir); err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	return m, nil
}

// checkRaftFile returns an error if Raft has run in the directory, and its file is missing. Such a
// member could vote committed changes away.
func (m *member) checkRaftFile(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, raftFile)); m.RaftStarted && err != nil {
		return fmt.Errorf("coordinator %s has run before, but %s is missing: %w", m.ID, raftFile, errReplaceMember(m.ID))
	}
	return nil
}

// readMember reads member.json.
func readMember(dir string) (*member, error) {
	path := filepath.Join(dir, memberFile)
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	m := new(member)
	if err := json.Unmarshal(raw, m); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	if m.Format != memberFormat {
		return nil, fmt.Errorf("read %s: got format %d, want %d; start the version of holdfast that wrote it", path, m.Format, memberFormat)
	}
	return m, nil
}

// save replaces member.json atomically and durably.
func (m *member) save(dir string) error {
	raw, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", memberFile, err)
	}
	if err := writeFileAtomic(filepath.Join(dir, memberFile), append(raw, '\n')); err != nil {
		return fmt.Errorf("write %s: %w", memberFile, err)
	}
	return nil
}

func newStoreID() partition.StoreID {
	for {
		if v := randomUint64(); v != 0 {
			return partition.StoreID(v)
		}
	}
}

func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}
