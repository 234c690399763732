// Command measure starts clusters on this machine, sends requests to them, and prints
// what it measured. Each kind of measurement is a subcommand; make measure WHAT=growth
// runs one. Only coldreads, recovery and transactions check their results; the others fail only if a measurement could not be made.
package main

import (
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

func main() {
	cli.Main("Measure clusters on this machine.", &struct {
		Growth       growthCommand       `cmd:"" help:"CPU time and p99 of PUTs and GETs with more keys, more partitions, and larger values."`
		Recovery     recoveryCommand     `cmd:"" help:"How soon the throughput is back after an overload, and after slow disks."`
		Memory       memoryCommand       `cmd:"" help:"Memory of the nodes under writes, and the time until a killed node is in sync."`
		Elastic      elasticCommand      `cmd:"" help:"Latency and time while a node joins, is drained, and comes back."`
		Routing      routingCommand      `cmd:"" help:"Compare the Go client's server-side and direct routing."`
		Subjects     subjectsCommand     `cmd:"" help:"Memory and CPU time of 100,000 users with signed tokens, while the coordinators are down. Needs root."`
		Largevalues  largeValuesCommand  `cmd:"" help:"Latency of small requests beside connections that write large values."`
		Idle         idleCommand         `cmd:"" help:"CPU time and memory of nodes and coordinators that get no requests."`
		Failover     failoverCommand     `cmd:"" help:"Kill and restart a server of the cluster library's example, and check all values."`
		Zones        zonesCommand        `cmd:"" help:"Time until the map has changed after a node or a whole zone fails, with hundreds of simulated nodes."`
		Builds       buildsCommand       `cmd:"" help:"Compare the CPU time of an operation in several builds, with an identical control."`
		Stages       stagesCommand       `cmd:"" help:"Estimate from CPU profiles how much of a large node's CPU time each serial stage takes."`
		Batches      batchesCommand      `cmd:"" help:"Compare PUTs in batches with single ones."`
		Collections  collectionsCommand  `cmd:"" help:"CPU time of a ZADD by the size of its sorted set."`
		Transactions transactionsCommand `cmd:"" help:"Latency of a transaction over two partitions, and fairness when many clients compete for few keys."`
		Listing      listingCommand      `cmd:"" help:"Pages of keys at random places, and streams of all keys."`
		Resume       resumeCommand       `cmd:"" help:"Time until the watches of 5,000 users have resumed after a node is killed."`
		Watches      watchesCommand      `cmd:"" help:"How soon a watch shows a write, and what many watches cost."`
		Consoles     consolesCommand     `cmd:"" help:"What open consoles add to the CPU time of a request."`
		YCSB         ycsbCommand         `cmd:"" help:"The YCSB workloads with more data than memory, on a model of a rented machine. Needs root."`
		Coldreads    coldReadsCommand    `cmd:"" help:"Check that many reads from the disk of a rented machine do not disturb a cluster. Needs root."`
		Maintenance  maintenanceCommand  `cmd:"" help:"Time of a start, a move, a compaction, a backup and the scrub on a rented machine. Needs root."`
		Continuous   continuousCommand   `cmd:"" help:"Writes at risk, size and cost of a continuous backup; speed of a standby, and the pause of a switch."`
		Load         loadCommand         `cmd:"" help:"Send requests to servers that run already."`
		IdleApp      idleAppCommand      `cmd:"" hidden:"" help:"An application that idle measures."`
	}{})
}

// addressesWithout returns the HTTP addresses of all nodes but one.
func addressesWithout(c *cluster.Cluster, without *cluster.Member) (out []string) {
	for _, n := range c.Nodes {
		if n != without {
			out = append(out, n.HTTP)
		}
	}
	return out
}
