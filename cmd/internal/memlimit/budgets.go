package memlimit

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// baseMemory is what a node uses outside its budgets: for code, flushes, a backup, watch messages, and the
	// connections to other nodes.
	baseMemory = 256 << 20

	// tokenMemoryInBase is the part of the cache of signed tokens that baseMemory covers, which is its smallest size.
	tokenMemoryInBase = 8 << 20

	// smallestLimit is roughly the lowest memory limit under which a node starts.
	smallestLimit = 256 << 20

	// baseShare reduces baseMemory under a low limit: the base is at most (limit - smallestLimit) / baseShare.
	baseShare = 8

	// minLearnerMemory is the floor of Config.LearnerMemory, which limits the log that a node keeps in memory. Even
	// with the smallest budgets and no learner, the log requires this much room for a burst of large values.
	minLearnerMemory = 96 << 20

	// The in-memory log for learners is a multiple of the memtable size.
	normalLearnerFactor  = 3
	reducedLearnerFactor = 2

	// minBudget, the floor of most budgets, holds two values of the maximum size. The watch history may be smaller,
	// because a watch can always start over.
	minBudget = 16 << 20

	// budgetStepPercent is the step by which budgets are lowered.
	budgetStepPercent = 2

	// peerMemory covers the goroutines and buffers of the eight idle TLS connections to and from one other node.
	peerMemory = 800 << 10

	// nodesInBase is the cluster size up to which baseMemory covers the connections.
	nodesInBase = 20

	// executorsWithLowBudgets caps the executors of a node that must lower its budgets. More inboxes would shrink the
	// memtables further, and smaller flushes cost more CPU time.
	executorsWithLowBudgets = 4

	// limitPerWorker is the memory limit required for each script worker. Under a lower limit, no memory is reserved
	// for the single worker.
	limitPerWorker = 4 * dataplane.RedisScriptMemory

	// minScriptMemory still exceeds the 15 to 40 MiB that a worker uses for ordinary scripts.
	minScriptMemory = dataplane.RedisScriptMemory / 2
)

// A budget is a part of a node's memory that a flag limits.
type budget struct {
	flag     string                         // the name of the flag, without the leading dashes
	smallest int64                          // the floor of the budget, in bytes
	field    func(*dataplane.Config) *int64 // locates the budget in a configuration
}

var budgets = []budget{
	{"memtable-size", minBudget, func(c *dataplane.Config) *int64 { return &c.MemtableSize }},
	{"request-memory", minBudget, func(c *dataplane.Config) *int64 { return &c.Limits.RequestMemory }},
	{"response-memory", minBudget, func(c *dataplane.Config) *int64 { return &c.Limits.ResponseMemory }},
	{"inbox-memory", minBudget, func(c *dataplane.Config) *int64 { return &c.InboxBytes }},
	{"watch-history", dataplane.MinWatchHistory, func(c *dataplane.Config) *int64 { return &c.WatchHistory }},
}

// FitBudgets lowers a node's memory budgets until they fit a limit in bytes, where 0 means no limit. It leaves room for
// the connections to the given number of nodes, and does not touch budgets that the user has changed. It takes these
// measures in order:
//
//  1. Run only four executors, because each owns an inbox.
//  2. Lower all budgets by the same share.
//  3. Keep less of the log in memory for learners.
//  4. Run even fewer executors.
//  5. Halve the memory of script workers, if the user has asked for more connections than fit otherwise.
//
// It also lowers the numbers of connections and script workers. If nothing fits, it leaves the smallest budgets in c
// and returns an error that states how much memory the node requires.
func FitBudgets(c *dataplane.Config, limit int64, nodes int) error {
	if limit == noLimit {
		return nil
	}
	c.MemoryLimit = limit
	fitConnections(c, limit)
	fitScriptWorkers(c, limit)

	if memoryNeeded(c, limit, nodes) > usable(limit) {
		c.Executors = min(c.Executors, executorsWithLowBudgets)
	}

	// A budget that differs from its default was chosen by the user, and stays as it is.
	defaults := dataplane.Config{}.WithDefaults()
	adjustable := slices.DeleteFunc(slices.Clone(budgets), func(b budget) bool {
		return *b.field(c) != *b.field(&defaults)
	})
	for {
		for _, learnerFactor := range []int64{normalLearnerFactor, reducedLearnerFactor} {
			if shrinkBudgets(c, adjustable, learnerFactor, limit, nodes) {
				return nil
			}
		}

		needsRoomForConns := c.Limits.ConnMemory > limit/httpguard.ConnShare && workerMemory(c, limit) > 0
		switch {
		case c.Executors > 1:
			c.Executors--
		case needsRoomForConns && c.Redis.ScriptMemory > minScriptMemory:
			c.Redis.ScriptMemory = minScriptMemory
		default:
			return limitError(c, limit, nodes)
		}
	}
}

// limitError explains that a node does not fit its limit even with the smallest budgets.
func limitError(c *dataplane.Config, limit int64, nodes int) error {
	needed := memoryNeeded(c, limit, nodes)
	advice := "--cluster-size, --max-connections, --memtable-size, " +
		"--request-memory, --response-memory, --inbox-memory or --watch-history"
	if forConns := c.Limits.ConnMemory - (needed - usable(limit)); forConns > limit/httpguard.ConnShare {
		advice = fmt.Sprintf("--max-connections to %d", forConns/httpguard.MinConnMemory)
	}

	required := needed * 10 / usableTenths // the inverse of usable
	return fmt.Errorf("the cgroup has a memory limit of %s, but a node with these settings needs %s: "+
		"raise the limit, or lower %s", mib(limit), mib(required), advice)
}

// fitConnections gives client connections their share of the limit. If the user has chosen their number, it reserves
// enough for all of them, at the expense of the budgets.
func fitConnections(c *dataplane.Config, limit int64) {
	c.Limits.ConnMemory = max(limit/httpguard.ConnShare, int64(c.Limits.MaxConnections)*httpguard.MinConnMemory)
}

// fitScriptWorkers lowers the number of script workers to what the limit allows, unless the user has chosen it.
func fitScriptWorkers(c *dataplane.Config, limit int64) {
	defaults := dataplane.Config{}.WithDefaults()
	if c.Redis.ScriptWorkers == defaults.Redis.ScriptWorkers {
		allowed := max(1, int(limit/limitPerWorker))
		c.Redis.ScriptWorkers = min(c.Redis.ScriptWorkers, allowed)
	}
}

// shrinkBudgets lowers the adjustable budgets step by step from their defaults, and stops as soon as the node fits
// the limit. If it never does, the budgets are left at their floors.
func shrinkBudgets(c *dataplane.Config, adjustable []budget, learnerFactor, limit int64, nodes int) (fits bool) {
	defaults := dataplane.Config{}.WithDefaults()
	for percent := int64(100); percent >= 0; percent -= budgetStepPercent {
		for _, b := range adjustable {
			*b.field(c) = max(b.smallest, *b.field(&defaults)*percent/100)
		}
		c.LearnerMemory = max(minLearnerMemory, learnerFactor*c.MemtableSize)
		if memoryNeeded(c, limit, nodes) <= usable(limit) {
			return true
		}
	}
	return false
}

func runsScripts(c *dataplane.Config) bool { return c.RedisAddr != "" && !c.Redis.DisableScripts }

// lacksScriptMemory reports whether a limit leaves no room for a script worker. A user who sets the number of workers
// explicitly accepts that risk. Call it before FitBudgets, which changes the number.
func lacksScriptMemory(c *dataplane.Config, limit int64) bool {
	defaults := dataplane.Config{}.WithDefaults()
	isTooLow := limit != noLimit && limit < limitPerWorker
	return runsScripts(c) && isTooLow && c.Redis.ScriptWorkers == defaults.Redis.ScriptWorkers
}

// memoryNeeded returns the bytes that a node requires with its current budgets in a cluster of the given size. Under a
// low limit the base is smaller, because its parts shrink along with the budgets.
func memoryNeeded(c *dataplane.Config, limit int64, nodes int) int64 {
	base := int64(baseMemory)
	if limit != noLimit {
		base = min(base, max(0, limit-smallestLimit)/baseShare)
	}
	peers := int64(max(0, nodes-nodesInBase)) * peerMemory

	// Without a limit, no memory is set aside for connections, unless the user has chosen their number.
	conns := cmp.Or(c.Limits.ConnMemory, int64(c.Limits.MaxConnections)*httpguard.ConnHeap)

	clients := conns + c.Limits.RequestMemory + c.Limits.ResponseMemory + tokenMemory(c)
	inboxes := 2 * int64(c.Executors) * c.InboxBytes // InboxBytes limits operations and messages separately
	replicas := c.WatchHistory + c.LearnerMemory + inboxes
	return base + peers + workerMemory(c, limit) + clients + replicas
}

// tokenMemory returns how many bytes the cache of signed tokens adds to the base. Every node that authorizes requests
// reserves them, because an issuer can be added while it runs.
func tokenMemory(c *dataplane.Config) int64 {
	if c.Certificates == nil && !c.Authorization.Enabled {
		return 0
	}
	return c.Limits.TokenMemory() - tokenMemoryInBase
}

// workerMemory returns how many bytes of a limit belong to the processes that run scripts.
func workerMemory(c *dataplane.Config, limit int64) int64 {
	if !runsScripts(c) || limit < limitPerWorker {
		return 0
	}
	return int64(c.Redis.ScriptWorkers) * int64(c.Redis.ScriptMemory)
}

// softLimit returns the soft limit of a node's Go runtime, in bytes. The runtime sees neither the script workers nor
// the socket buffers, although the cgroup counts them, so garbage must not take their room.
func softLimit(c *dataplane.Config, limit int64, nodes int) int64 {
	needed := memoryNeeded(c, limit, nodes)
	if limit == noLimit {
		return needed
	}
	total := min(needed, limit/10*softLimitTenths)
	return total - workerMemory(c, limit) - c.Limits.ConnLimits().SocketMemory()
}
