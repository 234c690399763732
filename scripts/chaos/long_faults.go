package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// longFaults take too long to be drawn, so they have no weight. Each checks a promise that the history does not
// show, and has a defect that breaks this promise.
var longFaults = []choice{
	{
		kind: kind{name: "stale requests", inject: (*nemesis).sendStaleRequests},
		defect: overlay.Edit{
			File: "transport/httpguard/pause.go", Old: "maxPause = 10 * time.Second", New: "maxPause = time.Hour",
		},
	},
	{
		kind: kind{name: "returning directory", inject: (*nemesis).returnDirectories},
		defect: overlay.Edit{
			File: "coordinator/internal/raftgroup/raft_stream.go", Old: " || binary.LittleEndian.Uint64(wanted[8:]) != uint64(s.store)",
		},
	},
	{
		kind:      kind{name: "copied cluster", inject: (*nemesis).copyCluster},
		configure: func(o *cluster.Options) { o.Nodes = 3 },
		defect: overlay.Edit{
			File: "dataplane/peer/handshake.go", Old: "&& h.Addr != n.PeerAddr {", New: "&& false {",
		},
	},
	{
		kind:  kind{name: "silent name server", inject: (*nemesis).silenceNameServer},
		needs: hostNames,
		defect: overlay.Edit{
			File: "transport/resolver/resolver.go", Old: "return system.dial(ctx, network, address)", New: "return new(net.Dialer).DialContext(ctx, network, address)",
		},
	},
	{
		kind:      kind{name: "repair without room", inject: (*nemesis).repairWithoutRoom},
		needs:     failingDisks,
		configure: configureSmallDisks,
		defect: overlay.Edit{
			File: "coordinator/rebalance/room.go", Old: "return !isLimited || left >= r.copySize", New: "return !isLimited || left >= r.copySize || true",
		},
	},
}

// errViolation means that the cluster broke the promise of a long fault. Other errors do not count as a
// noticed defect.
var errViolation = errors.New("broken promise")

func violation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errViolation, fmt.Sprintf(format, args...))
}

// await calls check until it returns nil, for a minute at most. A violation ends the wait at once.
func await(ctx context.Context, c *cluster.Cluster, what string, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return c.Wait(ctx, what, func(ctx context.Context) error {
		err := check(ctx)
		if errors.Is(err, errViolation) {
			cancel()
		}
		return err
	})
}

// mustPut writes a key at a node until a write is applied. The writes are recorded, so the check of the history
// notices if the key has a wrong value at the end.
func (n *nemesis) mustPut(ctx context.Context, m *cluster.Member, key string, size int) error {
	return await(ctx, n.cluster, key+" is written", func(context.Context) error {
		o, err := n.workload.Put(nemesisWriter, m, key, size)
		if err == nil && o.Outcome != history.Applied {
			err = errors.New(o.Detail)
		}
		return err
	})
}

// awaitLeader returns the coordinator that leads.
func (n *nemesis) awaitLeader(ctx context.Context) (leader *cluster.Member, err error) {
	err = await(ctx, n.cluster, "a coordinator leads", func(ctx context.Context) error {
		if leader = n.cluster.Leader(ctx, nil); leader == nil {
			return errors.New("there is no leader")
		}
		return nil
	})
	return leader, err
}
