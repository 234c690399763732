package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// A command for several keys either runs atomically, as one transaction with a limited number of keys, or is split into
// an independent operation for each key.

// newJob returns the job of a command for keys, outside a transaction.
func (c *conn) newJob(cmd *command, p plan, slot int) (job, error) {
	j := job{plan: p, slot: slot}
	if err := c.admitOrSplit(cmd, &j); err != nil {
		return job{}, err
	}
	return j, nil
}

// admitOrSplit decides whether a job is atomic or split, and reserves the memory for its keys.
func (c *conn) admitOrSplit(cmd *command, j *job) error {
	switch {
	case cmd.name == "mset":
		return c.admitOrSplitMSet(j)
	case cmd.flags&splittable == 0:
		return c.admitAtomic(j.keys, j.slot)
	case j.slot == severalSlots && !c.hasAtomicMultiKey():
		return c.split(j)
	}

	// With too many keys, split rather than fail, because a cache's clear() sends one DEL with all its keys.
	err := c.admitKeys(j.keys)
	if isUnsupported(err) {
		return c.split(j)
	}
	return err
}

func (c *conn) split(j *job) error {
	j.isSplit = true
	return c.reserveSplit(j.keys)
}

// hasAtomicMultiKey reports whether commands such as MGET and DEL are atomic even if their keys are in several slots.
func (c *conn) hasAtomicMultiKey() bool {
	return c.port == StandalonePort && c.server.limits.AtomicMultiKey
}

// admitOrSplitMSet returns an error unless an MSET fits into one transaction, which may span several slots on either
// port. Until the cluster version is 3, the limits are lower, so an MSET beyond them is split as in release 0.2.0.
func (c *conn) admitOrSplitMSet(j *job) error {
	count := len(j.write.Then)
	isTooLarge := count > 1 && j.write.IsTooLarge()
	if count <= transaction.MaxKeysBeforeVersion3 && !isTooLarge {
		return c.admitKeys(j.keys)
	}

	limit, err := c.maxKeys()
	if err != nil {
		return err
	}

	isBeforeVersion3 := limit < transaction.MaxKeys
	oldReleaseSplits := !c.hasAtomicMultiKey() && (j.slot == severalSlots || count > limit)
	switch {
	case isBeforeVersion3 && oldReleaseSplits:
		return c.split(j)
	case isTooLarge:
		return errTooLarge
	}
	return c.admitKeys(j.keys)
}

// admitAtomic is like admitKeys, for a command whose keys must share a slot on the cluster port.
func (c *conn) admitAtomic(keys [][]byte, slot int) error {
	if err := c.checkSlot(slot); err != nil {
		return err
	}
	return c.admitKeys(keys)
}

func (c *conn) checkSlot(slot int) error {
	if slot == severalSlots && c.port == ClusterPort {
		return errCrossSlot
	}
	return nil
}

// admitKeys returns an error unless the keys fit into one transaction. It adds their memory to that of the command.
func (c *conn) admitKeys(keys [][]byte) error {
	count := len(keys)
	if count > transaction.MaxKeysBeforeVersion3 { // fewer keys always fit, so their duplicates do not matter
		count = countDistinct(keys, transaction.MaxKeys+1)
	}
	if err := c.checkKeyCount(count); err != nil {
		return err
	}
	extraKeys := count - 1 // the job's place in the pipeline covers one key
	return c.reserveKeys(keys, extraKeys*request.ItemBytes)
}

// reserveSplit reserves memory for a command that runs an operation for each key.
func (c *conn) reserveSplit(keys [][]byte) error {
	extraOperations := min(len(keys), maxOperations) - 1 // the job's place in the pipeline covers one operation
	return c.reserveKeys(keys, extraOperations*placeBytes)
}

// reserveKeys reserves the given bytes for a command's operations, plus room for copies of its keys. A single key is
// already covered by the job's place in the pipeline.
func (c *conn) reserveKeys(keys [][]byte, bytes int) error {
	if len(keys) <= 1 {
		return nil
	}
	for _, key := range keys {
		bytes += len(key)
	}
	return c.memory.addToCommand(bytes)
}

// countDistinct returns the number of different keys, up to a limit.
func countDistinct(keys [][]byte, limit int) int {
	seen := make(map[string]bool, min(len(keys), limit))
	for i := 0; i < len(keys) && len(seen) < limit; i++ {
		seen[string(keys[i])] = true
	}
	return len(seen)
}

// checkKeyCount returns an error if count distinct keys are too many for a transaction.
func (c *conn) checkKeyCount(count int) error {
	if count <= transaction.MaxKeysBeforeVersion3 {
		return nil
	}

	limit, err := c.maxKeys()
	if err != nil {
		return err
	}
	if count > limit {
		return tooManyKeys(limit)
	}
	return nil
}

// maxKeys returns how many keys the cluster version allows in a transaction. A node without a map waits for one,
// because a wrong guess could split an MSET that should be atomic.
func (c *conn) maxKeys() (int, error) {
	call := c.server.requests.NewCall(c.ctx, c.client.addr, max(0, c.timeLeft()))
	m, err := call.Map()
	if err != nil {
		return 0, err
	}
	return transaction.MaxKeysAt(m.ClusterVersion), nil
}

func tooManyKeys(limit int) error {
	return overLimit("an atomic command or a transaction is limited to " + request.DescribeMaxKeys(limit) +
		"; nothing was applied")
}
