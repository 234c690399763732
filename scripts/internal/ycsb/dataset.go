// Package ycsb measures nodes that have more data than memory, on the rented machines of package machine.
// It has the data set, the workloads of the Yahoo! Cloud Serving Benchmark, and their table and plot.
// scripts/bench/measure uses it. docs/reference/benchmarks.md explains the method.
package ycsb

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
)

const (
	Partitions = 16

	keyPrefix    = "user"
	valueSize    = 800
	memtableSize = 4 << 20 // the default at a scale of 1:64
)

// Key returns the key with a number. Consecutive numbers are far apart in the files.
func Key(number int) string {
	return fmt.Sprintf("%s%016x", keyPrefix, xxhash.Sum64String(strconv.Itoa(number)))
}

var noise = sync.OnceValue(func() []byte {
	random := make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // it never fails
	return base64.RawURLEncoding.AppendEncode(nil, random)
})

// newValue returns text that hardly compresses.
func newValue() []byte { return noise()[rand.IntN(len(noise())-valueSize):][:valueSize] }

// Dataset has the flags that select the data and the builds.
type Dataset struct {
	Keys    int    `default:"1300000" help:"Keys with values of 800 bytes. The default makes files of 7 times a node's memory."`
	Cache   string `default:"bin/datasets" help:"Directory that keeps the prepared data for later runs and other builds."`
	Old     string `type:"existingfile" help:"An older binary to measure too. It also prepares the data, so that both builds can read it."`
	OldName string `default:"older build" help:"Name of the older binary in the results."`
	bench.ClusterFlags
}

// Build is a binary to measure.
type Build struct {
	Name   string
	Binary string // "": the binary under test
}

// Builds returns the build under test, and then the older one, if there is one.
func (d *Dataset) Builds() []Build {
	builds := []Build{{Name: "Holdfast"}}
	if d.Old != "" {
		builds = append(builds, Build{Name: d.OldName, Binary: d.Old})
	}
	return builds
}

// Run calls use with a cluster on rented machines. Each node has all keys, and few of them in its cache.
func (d *Dataset) Run(ctx context.Context, b Build, nodes int, use func(*cluster.Cluster) error) (err error) {
	if err := machine.Check(); err != nil {
		return err
	}
	o := d.Options(nodes)
	if o.Saved, err = d.prepare(ctx, nodes); err != nil {
		return fmt.Errorf("prepare the data: %w", err)
	}
	o.Binary = b.Binary
	o.Coordinators = 1
	o.Partitions = Partitions
	o.Redis = true
	o.Machine = &machine.Rented
	o.NodeFlags = append(o.NodeFlags, "--memtable-size="+strconv.Itoa(memtableSize))
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		defer func() { c.Kill()() }() // handovers would only take time
		if err := c.WaitBalanced(ctx); err != nil {
			return err
		}
		return errors.Join(use(c), c.UnexpectedExit())
	})
}

// prepare returns the directory of a saved cluster, and creates it if necessary.
func (d *Dataset) prepare(ctx context.Context, nodes int) (dir string, err error) {
	dir = filepath.Join(d.Cache, fmt.Sprintf("%d-keys-%d-nodes", d.Keys, nodes))
	if d.Old != "" {
		dir += "-old"
	}
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return dir, err
	}
	// Each partition gets 1 MiB of memtables, as with the defaults, so the files age like real ones.
	o := cluster.Options{Binary: d.Old, Coordinators: 1, Nodes: nodes, Replicas: 1, Partitions: Partitions, NodeFlags: []string{"--memtable-size=16MiB"}}
	fill := d.fill
	if nodes > 1 {
		fill = replicate
		if o.Saved, err = d.prepare(ctx, 1); err != nil {
			return "", err
		}
	}
	fmt.Printf("Preparing %s. This takes a few minutes, once.\n", dir)
	if o.Dir, err = os.MkdirTemp(d.scratchDir(nodes), "holdfast-dataset-"); err != nil {
		return "", err
	}
	defer os.RemoveAll(o.Dir)
	return dir, cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		if err := fill(ctx, c); err != nil {
			return err
		}
		return c.Save(ctx, dir)
	})
}

// scratchDir returns a directory in memory if that has room, because the fill writes each page many times.
func (d *Dataset) scratchDir(nodes int) string {
	const inMemory, reserve = "/dev/shm", 2 << 30
	var space syscall.Statfs_t
	if syscall.Statfs(inMemory, &space) == nil && int(space.Bavail)*int(space.Bsize) > 2*nodes*d.Keys*valueSize+reserve {
		return inMemory
	}
	return os.TempDir()
}

func (d *Dataset) fill(ctx context.Context, c *cluster.Cluster) error {
	return bench.FillWith(ctx, c.HTTPAddresses(), d.Keys, 128, Key, newValue)
}

// replicate copies the data of the first node to all others. That is faster than a fill of all nodes.
func replicate(ctx context.Context, c *cluster.Cluster) error {
	c.Options.Replicas = len(c.Nodes)
	if err := c.RunCommand(ctx, "settings", "set", "replication-factor", strconv.Itoa(len(c.Nodes))); err != nil {
		return err
	}
	if err := c.LiftThrottle(ctx); err != nil {
		return err
	}
	return c.WaitBalanced(ctx)
}
