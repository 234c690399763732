package memlimit

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane"
)

const (
	// baseMemory is what a node needs besides its budgets: code, stacks, connections and their
	// buffers, the caches of bbolt.
	baseMemory = 256 << 20
	// minLearnerMemory is what the log needs in memory with the smallest budgets and without a
	// learner. It has room for a burst of large values.
	minLearnerMemory = 96 << 20
	// minBudget is the smallest budget of most parts: two values of the largest size. Watches without a
	// history start over after each disconnect, so theirs may be smaller.
	minBudget = 16 << 20
	// watchMemory is what an idle watch needs: see BenchmarkIdleWatchers in package gateway. It belongs to
	// the base.
	watchMemory = 32 << 10
	// peerMemory is what the eight idle connections to and from another node need, with TLS: goroutines and buffers.
	peerMemory = 800 << 10
	// nodesInBase is the size of a cluster whose connections belong to the base. They take a quarter of the smallest one.
	nodesInBase = 20
	// executorsWithLowBudgets is the most executors of a node that must lower its budgets. The inboxes of more would
	// shrink the memtables further, and smaller flushes cost more CPU time.
	executorsWithLowBudgets = 4
	// limitPerWorker is the limit that a node needs for each process that runs scripts. Below it, the one worker
	// has no room of its own.
	limitPerWorker = 4 * dataplane.RedisScriptMemory
)

// budgets are the parts of a node's memory that flags limit.
var budgets = []struct {
	flag     string
	smallest int64
	field    func(*dataplane.Config) *int64
}{
	{"memtable-size", minBudget, func(c *dataplane.Config) *int64 { return &c.MemtableSize }},
	{"wal-retention", minBudget, func(c *dataplane.Config) *int64 { return &c.WALRetention }},
	{"request-memory", minBudget, func(c *dataplane.Config) *int64 { return &c.Limits.RequestMemory }},
	{"response-memory", minBudget, func(c *dataplane.Config) *int64 { return &c.Limits.ResponseMemory }},
	{"inbox-memory", minBudget, func(c *dataplane.Config) *int64 { return &c.InboxBytes }},
	{"watch-history", dataplane.MinWatchHistory, func(c *dataplane.Config) *int64 { return &c.WatchHistory }},
}

// FitBudgets lowers a node's memory budgets until their sum fits a limit in bytes; 0 means no
// limit. It leaves room for the connections of a cluster with that many nodes. Budgets that differ
// from their defaults stay. It tries, in this order:
//
//  1. Run only four executors, because each has an inbox.
//  2. Lower all budgets by the same share.
//  3. Keep less of the log in memory for learners.
//  4. Run even fewer executors.
//
// It also lowers the numbers of watches and script workers. If nothing fits, the smallest budgets stay in c, and the error says
// how much memory the node needs.
func FitBudgets(c *dataplane.Config, limit int64, nodes int) error {
	if limit == 0 {
		return nil
	}
	c.MemoryLimit = limit
	defaults := dataplane.Config{}.WithDefaults()
	if c.Limits.MaxWatches == defaults.Limits.MaxWatches {
		c.Limits.MaxWatches = min(c.Limits.MaxWatches, int(limit/8/watchMemory)) // watches get half of the smallest base
	}
	if c.Redis.ScriptWorkers == defaults.Redis.ScriptWorkers {
		c.Redis.ScriptWorkers = min(c.Redis.ScriptWorkers, max(1, int(limit/limitPerWorker)))
	}
	if memoryNeeded(c, limit, nodes) > usable(limit) {
		c.Executors = min(c.Executors, executorsWithLowBudgets)
	}
	setByUser := map[string]bool{}
	for _, b := range budgets {
		setByUser[b.flag] = *b.field(c) != *b.field(&defaults)
	}
	fits := func(learnerFactor int64) bool {
		for percent := int64(100); percent >= 0; percent -= 2 {
			for _, b := range budgets {
				if !setByUser[b.flag] {
					*b.field(c) = max(b.smallest, *b.field(&defaults)*percent/100)
				}
			}
			c.LearnerMemory = max(minLearnerMemory, learnerFactor*max(c.MemtableSize, c.WALRetention))
			if memoryNeeded(c, limit, nodes) <= usable(limit) {
				return true
			}
		}
		return false
	}
	for ; ; c.Executors-- {
		if fits(3) || fits(2) {
			return nil
		}
		if c.Executors <= 1 {
			break
		}
	}
	return fmt.Errorf("the cgroup has a memory limit of %s, but a node with these settings needs %s: "+
		"raise the limit, or lower --cluster-size, --memtable-size, --wal-retention, --request-memory, --response-memory, --inbox-memory or --watch-history",
		mib(limit), mib(memoryNeeded(c, limit, nodes)*10/9))
}

func runsScripts(c *dataplane.Config) bool { return c.RedisAddr != "" && !c.Redis.DisableScripts }

// lacksScriptMemory reports whether a script worker has no room within a limit. A user who sets the number of workers
// accepts the risk. Call it before FitBudgets.
func lacksScriptMemory(c *dataplane.Config, limit int64) bool {
	defaults := dataplane.Config{}.WithDefaults()
	return runsScripts(c) && limit != 0 && limit < limitPerWorker && c.Redis.ScriptWorkers == defaults.Redis.ScriptWorkers
}

// memoryNeeded is the most memory that a node uses with its budgets in a cluster of that many nodes, in bytes.
// With a low limit the base is smaller, because the runtime collects garbage more often.
func memoryNeeded(c *dataplane.Config, limit int64, nodes int) int64 {
	base := int64(baseMemory)
	if limit != 0 {
		base = min(base, limit/4)
	}
	if runsScripts(c) && limit >= limitPerWorker {
		base += int64(c.Redis.ScriptWorkers) * dataplane.RedisScriptMemory
	}
	base += int64(max(0, nodes-nodesInBase)) * peerMemory
	return base + c.WatchHistory + c.LearnerMemory + c.Limits.RequestMemory + c.Limits.ResponseMemory + 2*int64(c.Executors)*c.InboxBytes
}
