package memlimit

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// baseMemory is what a node needs besides its budgets: code, flushes, a backup, the messages of watches,
	// and the connections to other nodes.
	baseMemory = 256 << 20
	// smallestLimit is about the lowest limit with which a node starts.
	smallestLimit = 256 << 20
	// minLearnerMemory is what the log needs in memory with the smallest budgets and without a
	// learner. It has room for a burst of large values.
	minLearnerMemory = 96 << 20
	// minBudget is the smallest budget of most parts: two values of the largest size. Watches without a
	// history start over after each disconnect, so theirs may be smaller.
	minBudget = 16 << 20
	// peerMemory is what the eight idle connections to and from another node need, with TLS: goroutines and buffers.
	peerMemory = 800 << 10
	// nodesInBase is the size of a cluster whose connections belong to the base.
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
// It also lowers the numbers of connections and script workers. If nothing fits, the smallest budgets stay in c,
// and the error says how much memory the node needs.
func FitBudgets(c *dataplane.Config, limit int64, nodes int) error {
	if limit == 0 {
		return nil
	}
	c.MemoryLimit = limit
	defaults := dataplane.Config{}.WithDefaults()

	// An explicit number of watches gets its connections, at the expense of the budgets.
	c.Limits.ConnMemory = limit / httpguard.ConnShare
	if c.Limits.MaxWatches != defaults.Limits.MaxWatches {
		conns := (int64(c.Limits.MaxWatches)*5 + 3) / 4
		c.Limits.ConnMemory = max(c.Limits.ConnMemory, conns*httpguard.MinConnMemory)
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
			c.LearnerMemory = max(minLearnerMemory, learnerFactor*c.MemtableSize)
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
		"raise the limit, or lower --cluster-size, --max-watches, --memtable-size, "+
		"--request-memory, --response-memory, --inbox-memory or --watch-history",
		mib(limit), mib(memoryNeeded(c, limit, nodes)*10/9))
}

func runsScripts(c *dataplane.Config) bool { return c.RedisAddr != "" && !c.Redis.DisableScripts }

// lacksScriptMemory reports whether a script worker has no room within a limit. A user who sets the number of workers
// accepts the risk. Call it before FitBudgets.
func lacksScriptMemory(c *dataplane.Config, limit int64) bool {
	defaults := dataplane.Config{}.WithDefaults()
	return runsScripts(c) && limit != 0 && limit < limitPerWorker && c.Redis.ScriptWorkers == defaults.Redis.ScriptWorkers
}

// memoryNeeded is the memory that a node needs for its budgets in a cluster of that many nodes, in bytes. A low limit
// gets a smaller base, because the parts of the base shrink with the budgets.
func memoryNeeded(c *dataplane.Config, limit int64, nodes int) int64 {
	base := int64(baseMemory)
	if limit != 0 {
		base = min(base, max(0, limit-smallestLimit)/8)
	}
	peers := int64(max(0, nodes-nodesInBase)) * peerMemory

	clients := c.Limits.ConnMemory + c.Limits.RequestMemory + c.Limits.ResponseMemory
	replicas := c.WatchHistory + c.LearnerMemory + 2*int64(c.Executors)*c.InboxBytes
	return base + peers + workerMemory(c, limit) + clients + replicas
}

// workerMemory returns how many bytes of a limit belong to the processes that run scripts.
func workerMemory(c *dataplane.Config, limit int64) int64 {
	if !runsScripts(c) || limit < limitPerWorker {
		return 0
	}
	return int64(c.Redis.ScriptWorkers) * dataplane.RedisScriptMemory
}

// softLimit returns the soft limit of a node's Go runtime, in bytes. The runtime sees neither the script workers nor
// the socket buffers, although the cgroup counts them, so garbage must not take their room.
func softLimit(c *dataplane.Config, limit int64, nodes int) int64 {
	needed := memoryNeeded(c, limit, nodes)
	if limit == 0 {
		return needed
	}
	return min(needed, limit/10*8) - workerMemory(c, limit) - c.Limits.ConnLimits().SocketMemory()
}
