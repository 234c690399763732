package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// runningRaft is this member's running Raft, with its stores and connections.
type runningRaft struct {
	raft      *raft.Raft
	transport *raftTransport
	log       *raftLogger
	layer     *streamLayer
	files     io.Closer
	stores    *failStop
	leaderCh  <-chan bool

	pending atomic.Int64 // the goroutines that wait for a result of Raft
}

// startRaft starts Raft. If it has never run in the data directory, startRaft first creates its state
// from the group in member.json.
func (mb *Member) startRaft() (*runningRaft, error) {
	m := mb.dir.record()
	log := newRaftLogger(mb.log)
	conf := mb.dir.raftConfig(log)
	if !m.RaftStarted {
		if err := mb.dir.createRaftFiles(conf); err != nil {
			return nil, fmt.Errorf("create Raft's files: %w", err)
		}
	}

	files, err := openRaftFiles(mb.config.DataDir, &mb.dir.progress, log, mb.scope.Fail)
	if err != nil {
		return nil, err
	}
	stores := mb.config.WrapStores(Stores{
		Log:       admittingLog{LogStore: files.log, dir: mb.dir},
		Stable:    files.log,
		Snapshots: admittingSnapshots{SnapshotStore: files.snapshots, dir: mb.dir},
	})
	disk := &failStop{
		LogStore:    stores.Log,
		StableStore: stores.Stable,
		writes:      newWriteTimer(),
		onFailure:   mb.scope.Fail,
		applied:     mb.appliedIndex,
		stopped:     mb.scope.Context().Done(),
	}

	layer := newStreamLayer(mb.config.AdvertisePeerAddr, m.groupToken(), m.Store, mb.dialRaft, mb.log)
	transport := newRaftTransport(layer, mb.Members, log)
	r, err := newRaft(func() (*raft.Raft, error) {
		return raft.NewRaft(conf, mb.fsm, disk, disk, stores.Snapshots, transport)
	})
	if first := disk.firstError(); first != nil {
		err = first // a failure of the disk is the root cause of whatever Raft reports
	}
	if err != nil {
		err = fmt.Errorf("start Raft: %w", err)
	}
	if r == nil {
		return nil, errors.Join(err, transport.Close(), files.Close())
	}

	// Raft may have started despite a failure of the disk, and must then be stopped again.
	g := &runningRaft{
		raft:      r,
		transport: transport,
		log:       log,
		layer:     layer,
		files:     files,
		stores:    disk,
		leaderCh:  r.LeaderCh(),
	}
	if err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

func newRaftTransport(layer *streamLayer, members memberAddresses, log *raftLogger) *raftTransport {
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: members,
		Logger:                log,
		Stream:                layer,
		MaxPool:               3,
		Timeout:               time.Second,
		// This turns Raft's pipeline off. After a rejected request, the pipeline stops reading responses, and may
		// then block forever in its next request. Raft's Shutdown would wait for it.
		MaxRPCsInFlight: 1,
	})
	return &raftTransport{NetworkTransport: network, lastIndexes: map[string]uint64{}}
}

// newRaft calls start on a goroutine of its own, because failStop terminates the goroutine that reads a damaged
// entry. If Raft panics, newRaft returns the panic as an error.
func newRaft(start func() (*raft.Raft, error)) (r *raft.Raft, err error) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err = guardFile(func() error {
			r, err = start()
			return err
		})
	}()
	<-ended
	return r, err
}

// appliedIndex returns the index of the last entry that Raft has applied, or the highest possible index while
// Raft is still starting.
func (mb *Member) appliedIndex() uint64 {
	if g := mb.running.Load(); g != nil {
		return g.raft.AppliedIndex()
	}
	return math.MaxUint64
}

func (d *directory) raftConfig(log *raftLogger) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = serverID(d.config.ID, d.record().Store)
	conf.HeartbeatTimeout = d.config.LeaderTimeout
	conf.ElectionTimeout = d.config.LeaderTimeout
	conf.LeaderLeaseTimeout = d.config.LeaderTimeout
	conf.CommitTimeout = idleAppendInterval
	conf.TrailingLogs = d.config.SnapshotEntries / 2
	conf.SnapshotThreshold = d.config.SnapshotEntries
	conf.SnapshotInterval = d.config.SnapshotInterval
	conf.PreVoteDisabled = false
	conf.NoLegacyTelemetry = true
	conf.Logger = log
	return conf
}

// replyTimeout is how long close waits for the results of in-flight commands.
const replyTimeout = 100 * time.Millisecond

// close stops Raft, and waits until it has stopped. It blocks for as long as the disk hangs.
func (g *runningRaft) close() error {
	g.log.stopping.Store(true)
	g.awaitReplies()
	ended := g.raft.Shutdown()
	_ = g.layer.Close() // this ends Raft's requests, which may be waiting for another member

	err := ended.Error()
	if err != nil {
		err = fmt.Errorf("stop Raft: %w", err)
	}
	g.transport.stopHeartbeats()
	return errors.Join(err, g.files.Close())
}

// awaitReplies waits for the results of in-flight requests, because once Raft stops it never answers a request that
// is queued, or committed but not applied. Time spent waiting for the disk does not count towards replyTimeout,
// since Raft can neither reply nor stop then.
func (g *runningRaft) awaitReplies() {
	ticks := time.NewTicker(time.Millisecond)
	defer ticks.Stop()

	since := time.Now()
	for g.pending.Load() > 0 && time.Since(since) < replyTimeout {
		waiting, _ := g.stores.writes.writeState(time.Now())
		if waiting > 0 {
			since = time.Now()
		}
		if waiting > replyTimeout {
			g.layer.pause() // without heartbeats, the others elect another leader
		}
		<-ticks.C
	}
}

// memberAddresses returns the members, with the addresses at which this coordinator calls them.
type memberAddresses func() Group

// ServerAddr implements raft.ServerAddressProvider.
func (members memberAddresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	name, store := splitStore(id)
	if m, found := members().Find(name); found {
		return raft.ServerAddress(serverID(m.DialAddr(), store)), nil // streamLayer.Dial asks for that directory
	}
	return "", fmt.Errorf("coordinator %s is not a member of the group", id)
}

// raftLogger forwards Raft's log messages from hclog to slog. Raft's errors become warnings, because most of them
// only mean that another member is down. Errors that stop this coordinator are logged separately.
type raftLogger struct {
	hclog.InterceptLogger
	out      *slog.Logger
	stopping atomic.Bool // while Raft is stopping, its messages are logged at debug level
}

func newRaftLogger(to *slog.Logger) *raftLogger {
	l := &raftLogger{out: to.With("component", "raft")}
	l.InterceptLogger = hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	l.RegisterSink(l)
	return l
}

// Accept implements hclog.SinkAdapter.
func (l *raftLogger) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slogLevel(level)
	if l.stopping.Load() {
		to = slog.LevelDebug
	}

	ctx := context.Background()
	if !l.out.Enabled(ctx, to) {
		return
	}

	for i := 1; i < len(args); i += 2 {
		if f, ok := args[i].(hclog.Format); ok && len(f) > 0 {
			args[i] = formatLazy(f)
		}
	}
	l.out.Log(ctx, to, msg, args...) //nolint:sloglint // the message is Raft's
}

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Trace, hclog.Debug:
		return slog.LevelDebug
	case hclog.Warn, hclog.Error:
		return slog.LevelWarn
	default:
		return slog.LevelInfo
	}
}

// formatLazy formats hclog.Fmt values.
func formatLazy(f hclog.Format) string {
	pattern, ok := f[0].(string)
	if !ok {
		return fmt.Sprint(f...)
	}
	return fmt.Sprintf(pattern, f[1:]...)
}
