package speed

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// MeasureLibrary compares three servers on the cluster library with etcd. server is the binary of the bbolt example.
func (r *Report) MeasureLibrary(ctx context.Context, dir, server string, etcd *System) error {
	method := r.Method
	method.Keys = max(1, r.Keys/10) // the library has no batches, so writing all keys first would take minutes

	return r.withLibrary(ctx, filepath.Join(dir, "library"), server, func(library *System) error {
		return r.withLibrary(ctx, filepath.Join(dir, "control"), server, func(control *System) error {
			for _, w := range []Workload{
				{Title: "Put of the library, with bbolt"},
				{Title: "Get of the library, with bbolt", IsRead: true},
			} {
				t := Trials(w, etcd, library, control)
				c := comparison{title: w.Title, base: t[0], build: t[1], control: t[2]}
				if err := method.InTurn(ctx, c.trials()); err != nil {
					return err
				}
				r.rates = append(r.rates, c)
			}
			return nil
		})
	})
}

// withLibrary runs three servers and a coordinator while use runs.
func (r *Report) withLibrary(ctx context.Context, dir, server string, use func(*System) error) error {
	binary, _, _ := strings.Cut(r.Build, ",")
	o := cluster.Options{Binary: binary, Dir: dir, Coordinators: 1, CoordinatorFlags: []string{"--application", "shop"}}
	o.Server = func(m *cluster.Member, coordinators []string) []string {
		return []string{
			server, "-id", m.Name, "-dir", m.Data, "-addr", m.HTTP, "-peer-addr", m.Peer,
			"-coordinators", strings.Join(coordinators, ","),
		}
	}

	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		addresses := c.HTTPAddresses()
		newCall := func(w Workload, connection int, next func() string, value []byte) load.Call {
			conn := &load.Conn{Target: addresses[connection%len(addresses)], Timeout: bench.RequestTimeout}
			call := w.keyCall(conn, "/kv/", next, value)
			return func(ctx context.Context, number int) error {
				for range w.operations() { // only the writes that prepare the data have several
					if err := call(ctx, number); err != nil {
						return err
					}
				}
				return nil
			}
		}
		return use(&System{Name: "library", Processes: c.Processes(), NewCall: newCall})
	})
}
