package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/scale"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// scaleCommand measures the picture of the README. docs/reference/benchmarks.md explains the method.
type scaleCommand struct {
	Parts   []string `default:"nodes,zones" enum:"nodes,zones,contention,clients" help:"nodes: throughput by nodes. zones: latency across zones. contention: transactions with a shared counter. clients: contended transactions by clients."`
	Build   string   `default:"bin/holdfast" help:"The build to measure: the path of a binary, and after commas any of: partitions=N, VARIABLE=VALUE, --node-flag=VALUE."`
	Dir     string   `help:"Directory for the logs, which are kept there. Default: a temporary directory."`
	Out     string   `default:"bin/scale" help:"Directory for the results and the plot."`
	Publish bool     `help:"Also replace the results in README.md and docs/reference."`
	scale.Method
	peerFlags
}

// Run measures, and prints and saves the results.
func (s *scaleCommand) Run(ctx context.Context) (err error) {
	if err := machine.Check(); err != nil {
		return err
	}
	r := &scale.Report{Method: s.Method, Stores: [2]scale.Store{scale.Holdfast(s.Build), {Name: "etcd", New: s.newRentedEtcd}}}
	if r.Host, err = s.describe(); err != nil {
		return err
	}
	parts := map[string]func(context.Context, string) error{
		"nodes": r.MeasureNodes, "zones": r.MeasureZones, "contention": r.MeasureContention, "clients": r.MeasureClients,
	}
	err = cli.InDirectory(s.Dir, false, func(dir string) error {
		for _, part := range s.Parts {
			if err := parts[part](ctx, dir); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	fmt.Printf("\n%s\nThe results are in %s\n", r.Markdown(), s.Out)
	if err := r.Save(s.Out); err != nil || !s.Publish {
		return err
	}
	return r.Publish(".")
}

func (s *scaleCommand) describe() (string, error) {
	binary, _, _ := strings.Cut(s.Build, ",")
	ours, err := version(binary)
	if err != nil {
		return "", err
	}
	stores := "Holdfast " + ours
	if slices.Contains(s.Parts, "nodes") || slices.Contains(s.Parts, "zones") {
		theirs, err := version(s.Etcd)
		if err != nil {
			return "", err
		}
		stores += " and etcd " + theirs
	}
	return fmt.Sprintf("Measured with %s. Servers, disks, links and clients share %d cores.", stores, runtime.NumCPU()), nil
}

// newRentedEtcd is scale.Store.New.
func (s *scaleCommand) newRentedEtcd(dir string, spec machine.Spec, nodes int) (*scale.Cluster, error) {
	region, err := machine.NewRegion(spec)
	if err != nil {
		return nil, err
	}
	var places []etcdPlace
	for i := range nodes {
		m, err := region.Add(etcdName(i), filepath.Join(dir, etcdName(i)))
		if err != nil {
			return nil, errors.Join(err, region.Close())
		}
		places = append(places, etcdPlace{host: m.Host, data: m.Disk.Dir, command: m.Command()})
	}
	var flags []string
	if spec.CPU > 0 { // with the defaults, a leader that waits for its CPU share would lose elections
		flags = []string{"--election-timeout=5000", "--heartbeat-interval=250"}
	}
	etcd, err := s.newEtcdAt(dir, places, flags...)
	if err != nil {
		return nil, errors.Join(err, region.Close())
	}
	clients := dialAll(etcd.Targets)
	return &scale.Cluster{
		System:   &speed.System{Name: "etcd", Processes: etcd.Processes, NewCall: clients.newCall},
		Machines: region,
		Nodes:    etcd.Processes,
		Start:    etcd.start,
		Ready:    etcd.Ready,
		Term:     clients.term,
		Close: func() {
			clients.close()
			etcd.kill()
			if err := region.Close(); err != nil {
				fmt.Fprintln(os.Stderr, "remove the machines:", err)
			}
		},
	}, nil
}
