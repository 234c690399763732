// Package ownerlog records when servers owned partitions, and checks that no two of them did so at the
// same time. scripts/chaos builds the scheduler example with an added call of Record.
//
// This package is not a supported API: it may change in any release.
package ownerlog

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/bootclock"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// Variable is the environment variable with the directory for the records.
const Variable = "HOLDFAST_OWNERLOG"

// recordInterval is the time between two checks of an ownership.
const recordInterval = 2 * time.Millisecond

// Record records an ownership that Own has just returned, until it ends. The file is named after the
// partition and the token. It has two readings of the monotonic clock: one from after the return of Own, and
// the last one after which the context's Err was nil, or 0.
func Record(owned *cluster.Ownership) {
	began := bootclock.Now()
	path := filepath.Join(os.Getenv(Variable), fmt.Sprintf("%d-%d", owned.Partition(), owned.Token()))
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		panic(err) // if the file exists, two owners have the same token
	}
	write := func(valid time.Duration) {
		if _, err := f.WriteAt(fmt.Appendf(nil, "%20d %20d\n", began, valid), 0); err != nil {
			panic(err)
		}
	}
	write(0)
	go func() { // the goroutine exits when the ownership ends
		defer f.Close()
		ticks := time.NewTicker(recordInterval)
		defer ticks.Stop()
		for {
			now := bootclock.Now()
			if owned.Context().Err() != nil {
				return
			}
			write(now)
			<-ticks.C
		}
	}()
}
