// Command compare measures Holdfast beside other systems. It is a module of its own, so that Holdfast does
// not depend on their clients. make bench, make bench-etcd, make scale and make compare run it.
package main

import (
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/scale"
)

func main() {
	cli.Main("Compare Holdfast with other systems on this machine.", &struct {
		Bench      benchCommand      `cmd:"" help:"Compare writes and reads with etcd and Valkey."`
		Etcd       etcdCommand       `cmd:"" help:"Compare expiry, renewals, watches and small lists with etcd."`
		Scale      scaleCommand      `cmd:"" help:"Measure the cost of a request by nodes, and compare the latency across zones with etcd. The latter needs root."`
		Clients    clientsCommand    `cmd:"" help:"Compare what Redis clients see of faults with what they see in Redis Cluster."`
		Libraries  librariesCommand  `cmd:"" help:"Try Redis libraries for locks, rate limits, sessions and caches."`
		Locks      locksCommand      `cmd:"" help:"Compare locks and a rate limiter during faults with Valkey."`
		Contention contentionCommand `cmd:"" help:"Measure builds with go-redis on hot keys and large values."`
		Replicator scale.Replicator  `cmd:"" hidden:"" help:"The minimal replicator that scale measures."`
	}{})
}
