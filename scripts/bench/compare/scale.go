package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/scripts/internal/scale"
	"github.com/holdfast-io/holdfast/scripts/internal/speed"
)

// scaleCommand measures larger clusters, and clusters across zones. docs/reference/benchmarks.md explains the method.
type scaleCommand struct {
	Parts   []string `default:"zones,nodes" enum:"zones,nodes" help:"zones: latency across zones; needs root. nodes: CPU time and forwarded share by nodes."`
	Build   string   `default:"bin/holdfast" help:"The build to measure: the path of a binary, and after commas any of: partitions=N, VARIABLE=VALUE, --node-flag=VALUE."`
	Old     string   `help:"An older build whose latency is measured too, together with an identical control of the newer one."`
	OldName string   `default:"older build" help:"Name of the older build in the results."`
	Dir     string   `help:"Directory for the logs, which are kept there. Default: a temporary directory."`
	Publish bool     `help:"Also replace the results in docs/reference."`
	scale.Method
	peerFlags
}

// Run measures each part, and prints its results.
func (s *scaleCommand) Run(ctx context.Context) error {
	return cli.InDirectory(s.Dir, false, func(dir string) error {
		for _, part := range s.Parts {
			measure := s.measureNodes
			stores := [][2]string{{"Holdfast", s.Build}}
			if part == "zones" {
				measure = s.measureZones
				stores = append(stores, [2]string{"etcd", s.Etcd})
			}
			versions, err := describeVersions(stores)
			if err != nil {
				return err
			}

			text, err := measure(ctx, dir)
			if err != nil {
				return err
			}
			text += fmt.Sprintf("\n%s All processes share %s.\n", versions, bench.Machine())
			fmt.Printf("\n%s\n", text)
			if s.Publish {
				if err := results.Publish(results.Page, "make scale, "+part, text); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func (s *scaleCommand) measureNodes(ctx context.Context, dir string) (string, error) {
	return s.MeasureNodes(ctx, dir, scale.Holdfast("Holdfast", s.Build))
}

func (s *scaleCommand) measureZones(ctx context.Context, dir string) (string, error) {
	if err := machine.Check(); err != nil {
		return "", err
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}

	stores := []scale.Store{scale.Holdfast("Holdfast", s.Build)}
	if s.Old != "" {
		stores = append(stores, scale.Holdfast("control", s.Build), scale.Holdfast(s.OldName, s.Old))
	}
	stores = append(stores, scale.Store{Name: "etcd", New: s.newRentedEtcd})
	return s.MeasureZones(ctx, dir, stores, []string{self, "replicator"})
}

// newRentedEtcd is scale.Store.New.
func (s *scaleCommand) newRentedEtcd(dir string, spec *machine.Spec, nodes int) (*scale.Cluster, error) {
	region, err := machine.NewRegion(*spec)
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
	etcd, err := s.newEtcdAt(dir, places)
	if err != nil {
		return nil, errors.Join(err, region.Close())
	}
	clients := dialAll(etcd.Targets)
	return &scale.Cluster{
		System:   &speed.System{Name: "etcd", Processes: etcd.Processes, NewCall: clients.newCall},
		Machines: region,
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
