package mapclient

import (
	"errors"
	"io/fs"
	"os"
	"slices"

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

func readCoordinatorsFile(path string) (coordinatorsFile, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return coordinatorsFile{}, err
	}

	var f coordinatorsFile
	err = datadir.DecodeJSON(raw, &f)
	return f, err
}

// loadGroup reads Config.CoordinatorsFile. Without a usable file, the client begins with Config.Coordinators.
func (c *Client) loadGroup() {
	f, err := readCoordinatorsFile(c.config.CoordinatorsFile)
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

// storeGroupLoop writes Config.CoordinatorsFile after each change of the group. It runs on its own goroutine,
// because the disk may be slow.
func (c *Client) storeGroupLoop() {
	// The file names the cluster, which is known only from the first map on.
	if err := c.WaitMap(c.ctx, 0 /* after */); err != nil {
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
			c.pause(warnInterval, nil /* wake */)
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
