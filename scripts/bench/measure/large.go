package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/large"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

// largeCommand operates a cluster whose data is far larger than its memory, and first one with a tenth of that data.
type largeCommand struct {
	Keys    int    `default:"20000000" help:"Keys of the larger cluster. The default gives each node 10 GiB of data."`
	Memory  int64  `default:"1024" help:"Memory limit of each node, in MiB, including its page cache."`
	Dir     string `default:"bin" help:"Directory on the disk that takes the data, which is deleted in the end."`
	Publish bool   `help:"Also replace the results in docs/operate/capacity.md."`
}

// Validate checks the flags.
func (l *largeCommand) Validate() error {
	if l.Keys < 10*large.MinKeys {
		return fmt.Errorf("want at least %d keys", 10*large.MinKeys)
	}
	return nil
}

// Run measures both sizes, and prints the results.
func (l *largeCommand) Run(ctx context.Context) (err error) {
	var space syscall.Statfs_t
	if err := syscall.Statfs(l.Dir, &space); err != nil {
		return fmt.Errorf("%s: %w", l.Dir, err)
	}
	free := space.Bavail * uint64(space.Bsize)
	if want := large.DiskSpace(l.Keys); free < want {
		return fmt.Errorf("%s has %s of free space, want %s; choose another -dir, or fewer -keys",
			l.Dir, humanize.IBytes(free), humanize.IBytes(want))
	}

	binary, err := cluster.Binary()
	if err != nil {
		return err
	}
	version, err := versionOf(ctx, binary)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp(l.Dir, "large-")
	if err != nil {
		return err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}

	var all []*large.Result
	for _, keys := range []int{l.Keys / 10, l.Keys} {
		result, err := large.Measure(ctx, dir, keys, l.Memory<<20)
		if err != nil {
			return fmt.Errorf("%d keys: %w; the logs are in %s", keys, err, dir)
		}
		all = append(all, result)
	}

	text := fmt.Sprintf("%s\nMeasured with %s and a memory limit of %d MiB. All processes share %s and one disk.\n",
		large.Table(all[0], all[1]), version, l.Memory, bench.Machine())
	fmt.Printf("\n%s", text)
	if l.Publish {
		err = results.Publish("docs/operate/capacity.md", "make measure, large", text)
	}
	return errors.Join(err, os.RemoveAll(dir))
}
