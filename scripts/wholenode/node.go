package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	startTimeout      = healTimeout            // of a node's start, which waits for the coordinators
	leaveTimeout      = 5 * time.Second        // of the handover in a graceful stop
	hashCheckInterval = 500 * time.Millisecond // between two comparisons of a partition's replicas
)

// node is a data node across its restarts.
type node struct {
	c    *cluster
	name string
	http string // address; every start uses the same one
	// clock is that of its machine. It runs on between two starts, except after a power loss.
	clock *steadyClock

	mu             sync.Mutex
	dir            string
	directoryCount int                 // directories so far
	running        *dataplane.DataNode // nil: it does not run
	disk           *disk               // of the last start
	metrics        *prometheus.Registry
	isExitExpected bool        // the rig is ending the node
	earlierHashes  hashResults // of earlier starts
}

// start starts the node on its directory.
func (n *node) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	n.mu.Lock()
	n.disk, n.metrics, n.isExitExpected = newDisk(n.clock), prometheus.NewRegistry(), false
	config := n.config()
	n.mu.Unlock()
	running, err := dataplane.Start(ctx, config)
	if err != nil {
		return fmt.Errorf("start %s: %w", n.name, err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.running = running
	return nil
}

func (n *node) config() dataplane.Config {
	shape := n.c.plan.shape
	timings := replica.DefaultTimings()
	if timings.HashCheckInterval = hashCheckInterval; shape.shortLeases {
		timings.Lease, timings.Promise, timings.BeaconInterval = 500*time.Millisecond, 625*time.Millisecond, 100*time.Millisecond
		timings.SecondaryTimeout, timings.ReadmitBackoff = 500*time.Millisecond, time.Second
	}
	return dataplane.Config{
		NodeID: partition.NodeID(n.name), DataDir: n.dir, HTTPAddr: n.http, PeerAddr: n.name + ":7071",
		Coordinators: n.c.coordinatorAddrs(), Network: transport.New(n.c.network.Host(n.name)),
		MemtableSize: shape.memtableBytes, LogRetention: shape.logRetention, DiskReserve: 1, AddressSpace: 4 << 30, Timings: timings,
		Certificates: n.c.certificates.of(n.name),
		LogFiles:     n.disk, Clock: n.clock.now, Registerer: n.metrics, Gatherer: n.metrics,
		Logger: n.c.log.With("node", n.name), Failed: n.failed,
	}
}

// url is where clients reach the node.
func (n *node) url() string { return n.c.certificates.url(n.http) }

// failed handles the end of a node that cannot continue. The node calls it.
func (n *node) failed(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.isExitExpected {
		n.c.addProblem(fmt.Errorf("%s ended unexpectedly: %w", n.name, err))
	}
}

// expectExit records that the rig ends the node, and returns what is running. It ends a
// pause, because a paused node cannot be closed.
func (n *node) expectExit() (*dataplane.DataNode, *disk) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isExitExpected = true
	n.resume()
	return n.running, n.disk
}

// stop stops the node gracefully.
func (n *node) stop() error {
	running, _ := n.expectExit()
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	running.Leave(ctx)
	return n.close(running)
}

// close closes the running node.
func (n *node) close(running *dataplane.DataNode) error {
	n.saveHashes()
	err := running.Close()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.running = nil
	if err != nil {
		return fmt.Errorf("close %s: %w", n.name, err)
	}
	return nil
}

// crash ends the node as a power loss does. Nothing reaches its disk any more, and some or
// all unsynced data is lost.
func (n *node) crash(seed uint64) error {
	running, disk := n.expectExit()
	disk.isPowerLost.Store(true)
	n.c.resetLinks(n.name)
	_ = n.close(running) // the error is errPowerLost
	n.clock.reboot(drawClock(rand.New(rand.NewPCG(seed, 5))))
	return disk.loseUnsynced(n.dir, seed)
}

// failDisk makes writes to the disk fail until the node or ctx ends. Then it crashes the node.
func (n *node) failDisk(ctx context.Context, seed uint64) error {
	running, disk := n.expectExit()
	disk.isFailing.Store(true)
	select {
	case <-running.Done():
	case <-ctx.Done(): // it has written nothing
	}
	return n.crash(seed)
}

// wipe gives the node an empty directory for its next start.
func (n *node) wipe() error {
	old := n.dir
	n.mu.Lock()
	n.directoryCount++
	n.dir = filepath.Join(n.c.dir, fmt.Sprintf("%s-%d", n.name, n.directoryCount))
	n.mu.Unlock()
	return errors.Join(os.RemoveAll(old), os.MkdirAll(n.dir, 0o700))
}

func (n *node) isRunning() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.running != nil
}

// current returns the running node and its disk, or nil.
func (n *node) current() (*dataplane.DataNode, *disk) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.running, n.disk
}
