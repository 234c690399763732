package main

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// maxSyncTime is the slowest sync at which one drive can stand in for the disks of all servers. Their syncs queue up
// behind each other. At 20 ms they share 50 syncs a second, and the moves to two new nodes alone take eight minutes.
const maxSyncTime = 3 * time.Millisecond

const skipSyncs = "-ldflags=-X=github.com/holdfast-io/holdfast/coordinator/datadir.unsafeSkipSyncs=true"

// chooseBinary returns the normal binary, unless the drive of dir is too slow for the demo. In that case it builds
// one in dir that skips syncs. A killed process still loses nothing, because its writes remain in the page cache.
func chooseBinary(ctx context.Context, dir string) (string, error) {
	syncTime := bench.SyncTime(dir)
	if syncTime <= maxSyncTime {
		return cluster.Binary()
	}

	fmt.Printf("A sync takes %v on this drive, which is too slow to share among 15 servers.\n", syncTime.Round(time.Millisecond))
	fmt.Println("The demo therefore uses a temporary build that skips syncs, which matter only if the power fails.")
	return build(ctx, dir, "cmd/holdfast", skipSyncs)
}
