package raftgroup

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestRaftLogger(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	l := newRaftLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo})))
	l.Debug("debug message")
	l.With("term", 3).Named("net").Warn("lost a peer", "servers", hclog.Fmt("%d of %d", 1, 3))
	l.stopping.Store(true)
	l.Error("error while stopping")
	got := out.String()
	for _, part := range []string{`level=WARN`, `msg="lost a peer"`, "component=raft", "term=3", `"1 of 3"`} {
		if !strings.Contains(got, part) {
			t.Errorf("got log %q, want %s in it", got, part)
		}
	}
	for _, part := range []string{"debug message", "error while stopping"} {
		if strings.Contains(got, part) {
			t.Errorf("got log %q, want no %q", got, part)
		}
	}
}

// A member with a slow disk responds late to the requests that wait for several of its writes.
func TestTransportWaitsForSlowMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const diskWait = 2 * time.Second
		log := slog.New(slog.DiscardHandler)
		members := func() Group { return Group{{ID: "c2", Addr: "a2", Store: 2}} }
		layer := newStreamLayer("a2", 0, 2, nil, log)
		dial := func(context.Context, string) (net.Conn, error) {
			client, server := net.Pipe()
			go layer.handleConn(server)
			return client, nil
		}
		caller := newRaftTransport(newStreamLayer("a1", 0, 1, dial, log), members, newRaftLogger(log))
		defer caller.Close()
		member := newRaftTransport(layer, members, newRaftLogger(log))
		defer member.Close()

		respondLate := func(response any) {
			rpc := <-member.Consumer()
			if rpc.Reader != nil {
				_, _ = io.Copy(io.Discard, rpc.Reader)
			}
			<-time.After(diskWait)
			rpc.Respond(response, nil)
		}
		id := serverID("c2", 2)

		go respondLate(&raft.RequestVoteResponse{})
		must(t, caller.RequestVote(id, "a2", &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{}))

		go respondLate(&raft.InstallSnapshotResponse{})
		snapshot := &raft.InstallSnapshotRequest{Size: 1}
		must(t, caller.InstallSnapshot(id, "a2", snapshot, &raft.InstallSnapshotResponse{}, strings.NewReader("x")))

		began := time.Now()
		go respondLate(&raft.RequestPreVoteResponse{})
		must(t, caller.RequestPreVote(id, "a2", &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{}))
		if held := time.Since(began) - diskWait; held != maxPreVoteDelay {
			t.Errorf("a late pre-vote was held back for %v, want %v", held, maxPreVoteDelay)
		}
	})
}
