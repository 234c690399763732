package redis

// A job is a command, or a whole transaction, that has been parsed, authorized and admitted. It does not change once it
// is in a pipeline: a schedule says when it runs, and an attempt holds the state of each run.
type job struct {
	plan
	slot      int
	isWatched bool            // the job is an EXEC after WATCH
	isCheap   bool            // the job is an EXEC of one command that needs no limits
	isSplit   bool            // each key is read or written separately
	blind     *execPlan       // set if the job is an EXEC that needs no copies
	writeOnly map[string]bool // the job must not read these keys: see writeOnlyKeys
	// complete, if set, finishes the reply on the connection's goroutine, after all commands before it.
	complete func(*attempt)
}

// isModifying reports whether the job reads its keys into local copies, and may write them back.
func (j *job) isModifying() bool { return j.write == nil && !j.isRead() }

// isCostly reports whether the job may need much time or memory once it has its values.
func (j *job) isCostly() bool { return j.withLimits != nil && !j.isCheap }
