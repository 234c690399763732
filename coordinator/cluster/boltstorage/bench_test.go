//go:build unix

package boltstorage_test

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/cluster/boltstorage"
	"github.com/holdfast-io/holdfast/coordinator/cluster/memstorage"
)

// BenchmarkCalls reports the CPU time that three servers in this process spend on a call. They are connected by TCP.
func BenchmarkCalls(b *testing.B) {
	const keys, callersPerCPU = 10_000, 32
	for _, kind := range []string{"bbolt", "memory"} {
		b.Run(kind, func(b *testing.B) {
			servers := startServers(b, kind == "bbolt")
			var calls atomic.Int64
			measure := func(name string, call func(s *cluster.Client, key string, n int64) error) {
				b.Run(name, func(b *testing.B) {
					b.ReportAllocs()
					b.SetParallelism(callersPerCPU)
					before := cpuTime(b)
					b.RunParallel(func(pb *testing.PB) {
						for pb.Next() {
							n := calls.Add(1)
							if err := call(servers[n%3], strconv.FormatInt(n%keys, 10), n); err != nil {
								b.Error(err)
							}
						}
					})
					b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
				})
			}

			measure("Put", func(s *cluster.Client, key string, n int64) error {
				return s.Put(b.Context(), key, fmt.Appendf(nil, "%100d", n))
			})
			// The replicas read alone only once they have their leases, and have been compared with each other.
			for n, began := 0, time.Now(); time.Since(began) < 5*time.Second; n++ {
				_, _, err := servers[n%3].Get(b.Context(), strconv.Itoa(n%keys))
				check(b, err)
			}
			measure("Get", func(s *cluster.Client, key string, _ int64) error {
				_, _, err := s.Get(b.Context(), key)
				return err
			})
		})
	}
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func startServers(b *testing.B, usesDisk bool) (servers []*cluster.Client) {
	dir := b.TempDir()
	addr := freeAddr(b)
	check(b, coordinator.PermitBootstrap(dir))
	c, err := coordinator.Start(b.Context(), coordinator.Config{
		ID: "c1", DataDir: dir, PeerAddr: addr, InitialCluster: map[string]string{"c1": addr}, Application: "shop",
	})
	check(b, err)
	b.Cleanup(func() { check(b, c.Close(context.Background())) })

	for i := range 3 {
		var storage cluster.Storage = memstorage.New()
		if usesDisk {
			file, err := boltstorage.Open(b.TempDir())
			check(b, err)
			b.Cleanup(func() { check(b, file.Close()) })
			storage = file
		}

		s, err := cluster.Join(b.Context(), cluster.Config{
			Application: "shop", NodeID: cluster.NodeID(fmt.Sprint("s", i)), PeerAddr: freeAddr(b),
			Coordinators: []string{addr}, Storage: storage,
		})
		check(b, err)
		b.Cleanup(func() { check(b, s.Close(context.Background())) })
		servers = append(servers, s)
	}

	for _, s := range servers {
		check(b, s.WaitReady(b.Context()))
	}
	return servers
}

func freeAddr(b *testing.B) string {
	l, err := new(net.ListenConfig).Listen(b.Context(), "tcp", "127.0.0.1:0")
	check(b, err)
	defer l.Close()
	return l.Addr().String()
}

func check(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}
