package mapclient

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
)

// coordinatorsFile is the content of Config.CoordinatorsFile.
type coordinatorsFile struct {
	// ClusterID and Configured are the process's settings at the time it learned the addresses. If either has changed,
	// the process may be a copy, which must not call the coordinators of the original.
	ClusterID    string             `json:"cluster_id"`
	Configured   []string           `json:"configured"`
	Coordinators []knownCoordinator `json:"coordinators"`
	Generation   uint64             `json:"generation"`
}

// knownCoordinator is a member of the coordinators' group.
type knownCoordinator struct {
	ID       string `json:"id"`
	PeerAddr string `json:"peer_addr"`
}

// group returns the members that the coordinators have announced last, or nil.
func (c *Client) group() []knownCoordinator {
	if members := c.announced.Load(); members != nil {
		return *members
	}
	return nil
}

// updateMembers learns the group's members from a keepalive of the followed coordinator.
func (c *Client) updateMembers(m *protocol.Keepalive) {
	// A coordinator with an old map may have been restored, or may have come back beside the real group. Its list can
	// therefore add members, but not remove any.
	var members []knownCoordinator
	if m.FrozenSince != 0 || m.Version < max(c.Map().Version, c.config.AcceptedMapVersion) {
		members = slices.Clone(c.group())
	}
	for _, one := range m.Coordinators {
		if known := (knownCoordinator{one.ID, one.PeerAddr}); !slices.Contains(members, known) {
			members = append(members, known)
		}
	}

	// A coordinator without a leader may know an outdated list, or still be waiting to be added.
	last := c.group()
	isTrusted := m.Leader != "" || last == nil
	if isTrusted && len(members) > 0 && !slices.Equal(last, members) {
		c.announced.Store(&members)
		signal(c.stream.check)
		signal(c.groupChanged)
	}
}

// observeGeneration learns the generation from a keepalive of any coordinator. It returns false if the sender leads an
// earlier generation, which happens if the client connected before it knew of the later one.
func (c *Client) observeGeneration(from *coordinator, m *protocol.Keepalive) bool {
	sender, _ := from.identity()
	if c.ClusterID() == "" || (sender.ClusterID != c.ClusterID() && from != c.stream.coordinator()) {
		return true // the sender may belong to another cluster
	}

	for known := c.generation.Load(); m.Generation > known; known = c.generation.Load() {
		c.generation.CompareAndSwap(known, m.Generation)
		signal(c.groupChanged)
	}
	return m.Leader != sender.Name || m.Generation >= c.generation.Load()
}

// loadGroup reads Config.CoordinatorsFile. Without a usable file, the client begins with Config.Coordinators.
func (c *Client) loadGroup() {
	var f coordinatorsFile
	raw, err := os.ReadFile(c.config.CoordinatorsFile)
	if err == nil {
		err = datadir.DecodeJSON(raw, &f)
	}

	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		c.log.Warn("stored addresses of the coordinators cannot be read; using the configured ones", "err", err)
		return
	}

	sameAddresses := slices.Equal(f.Configured, slices.Sorted(slices.Values(c.config.Coordinators)))
	sameCluster := c.config.ClusterID == "" || c.config.ClusterID == f.ClusterID
	if sameAddresses && sameCluster {
		c.announced.Store(&f.Coordinators)
		c.generation.Store(f.Generation)
	}
}

// storeGroups writes Config.CoordinatorsFile after each change of the group. It runs on its own goroutine,
// because the disk may be slow.
func (c *Client) storeGroups() {
	if c.WaitMap(c.ctx, 0) != nil { // the first map names the cluster
		return
	}

	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.groupChanged:
		}

		if err := c.storeGroup(); err != nil {
			c.log.Warn("addresses of the coordinators not stored; retrying", "err", err)
			c.pause(warnInterval, nil)
			signal(c.groupChanged)
		}
	}
}

func (c *Client) storeGroup() error {
	raw, err := datadir.EncodeJSON(coordinatorsFile{
		ClusterID:    c.ClusterID(),
		Configured:   slices.Sorted(slices.Values(c.config.Coordinators)),
		Coordinators: c.group(),
		Generation:   c.generation.Load(),
	})
	if err != nil {
		return err
	}
	return datadir.WriteFileAtomic(c.config.CoordinatorsFile, raw)
}
