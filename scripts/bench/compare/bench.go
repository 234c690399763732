package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// benchCommand compares three nodes with etcd and Valkey. docs/reference/benchmarks.md explains the method.
type benchCommand struct {
	Parts   []string `default:"rates,costs" enum:"rates,library,costs" help:"rates: the comparison with etcd and Valkey. library: only its rows of the cluster library. costs: the CPU time of options such as TLS."`
	Build   string   `default:"bin/holdfast" help:"The build to measure: the path of a binary, and after commas any of: partitions=N, secure, VARIABLE=VALUE, --node-flag=VALUE."`
	Old     string   `help:"An older build to measure too."`
	OldName string   `default:"older build" help:"Name of the older build in the results."`
	Library string   `default:"bin/example-bbolt" help:"The bbolt example of the cluster library. make builds it."`
	Valkey  string   `default:"valkey-server" help:"The Valkey server. valkey-cli must be in the same directory."`
	Dir     string   `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	Out     string   `default:"bin/bench" help:"Directory for the results and the plot."`
	Publish bool     `help:"Also replace the results in README.md and docs/reference."`
	speed.Method
	peerFlags
}

// Run measures, and prints and saves the results.
func (b *benchCommand) Run(ctx context.Context) (err error) {
	hasRates := slices.Contains(b.Parts, "rates")
	hasLibrary := slices.Contains(b.Parts, "library")
	if b.Publish && hasLibrary && !hasRates {
		return errors.New("-publish replaces whole tables, so it needs the part rates in place of library")
	}
	if b.Valkey, err = exec.LookPath(b.Valkey); err != nil {
		return fmt.Errorf("%w; install the package valkey-server of Debian 13 or conda-forge, or set -valkey", err)
	}
	r := &speed.Report{Method: b.Method, Build: b.Build, Old: b.Old, OldName: b.OldName}
	err = cli.InDirectory(b.Dir, false, func(dir string) (err error) {
		if err := b.describe(dir, r); err != nil {
			return err
		}
		if hasRates || hasLibrary {
			if err := b.measureRates(ctx, dir, r); err != nil {
				return err
			}
		}
		if !slices.Contains(b.Parts, "costs") {
			return nil
		}
		return r.MeasureCosts(ctx, filepath.Join(dir, "costs"))
	})
	if err != nil {
		return err
	}
	fmt.Printf("\n%s\nThe results and the plot are in %s\n", r.Markdown(), b.Out)
	if err := r.Save(b.Out); err != nil || !b.Publish {
		return err
	}
	return r.Publish(".")
}

// describe records what the results depend on.
func (b *benchCommand) describe(dir string, r *speed.Report) (err error) {
	if r.Machine, err = describeMachine(dir); err != nil {
		return err
	}
	r.Versions, err = describeVersions([][2]string{{"Holdfast", b.Build}, {"etcd", b.Etcd}, {"Valkey", b.Valkey}})
	return err
}

// describeMachine returns a sentence about the CPUs and the disk of a directory. It rejects a directory in memory.
func describeMachine(dir string) (string, error) {
	const tmpfs = 0x01021994
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil || fs.Type == tmpfs {
		return "", errors.Join(fmt.Errorf("%s is not on a disk, so an fsync would cost nothing: set -dir or TMPDIR", dir), err)
	}
	return fmt.Sprintf("All servers and clients share %s and one disk, whose fsync takes %.1f ms.",
		bench.Machine(), bench.SyncTime(dir).Seconds()*1000), nil
}

// describeVersions returns a sentence about stores, each of which is a name and a build.
func describeVersions(stores [][2]string) (string, error) {
	var all []string
	for _, s := range stores {
		binary, _, _ := strings.Cut(s[1], ",")
		v, err := version(binary)
		if err != nil {
			return "", err
		}
		all = append(all, s[0]+" "+v)
	}
	return "Measured with " + strings.Join(all, ", ") + ".", nil
}

// version returns the version that a server prints.
func version(binary string) (string, error) {
	out, err := exec.Command(binary, "--version").Output()
	found := regexp.MustCompile(`(?:^holdfast |Version: |v=)([^\s,]+)`).FindSubmatch(out)
	if err != nil || found == nil {
		return "", errors.Join(fmt.Errorf("%s --version printed no version: %q", binary, out), err)
	}
	return string(found[1]), nil
}

func (b *benchCommand) measureRates(ctx context.Context, dir string, r *speed.Report) error {
	others := filepath.Join(dir, "others")
	if err := os.Mkdir(others, 0o755); err != nil {
		return err
	}
	etcd, err := b.newEtcd(others)
	if err != nil {
		return err
	}
	valkey, err := newRedisCluster(others, b.Valkey, filepath.Join(filepath.Dir(b.Valkey), "valkey-cli"), 2)
	if err != nil {
		return err
	}

	return etcd.whileRunning(ctx, func() error {
		clients := dialAll(etcd.Targets)
		defer clients.close()

		etcdSystem := &speed.System{Name: "etcd", Processes: etcd.Processes, NewCall: clients.newCall}
		if !slices.Contains(b.Parts, "rates") {
			return r.MeasureLibrary(ctx, dir, b.Library, etcdSystem)
		}

		valkeySystem := &speed.System{Name: "Valkey", Processes: valkey.Processes, SlotsAddr: valkey.Targets[0]}
		valkeySystem.BesideWrites = func(ctx context.Context) error {
			return requestAcknowledgements(ctx, valkey.Targets[:redisShards])
		}
		err := valkey.whileRunning(ctx, func() error {
			return r.MeasureRates(ctx, filepath.Join(dir, "rates"), etcdSystem, valkeySystem)
		})
		if err != nil {
			return err
		}
		return r.MeasureLibrary(ctx, dir, b.Library, etcdSystem)
	})
}
