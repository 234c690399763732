package raftgroup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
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
			rpc := <-member.NetworkTransport.Consumer()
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

func TestCorrectAppend(t *testing.T) {
	t.Parallel()
	snapshot := state.RaftPosition{Term: 3, Index: 10}
	for name, test := range map[string]struct {
		previous                 state.RaftPosition
		entries, wantEntries     int
		wantPrevious, wantCommit uint64
	}{
		"all committed entries":        {state.RaftPosition{Term: 3, Index: 18}, 5, 5, 18, 20},
		"some committed entries":       {state.RaftPosition{Term: 3, Index: 12}, 2, 2, 12, 14},
		"no entries":                   {state.RaftPosition{Term: 3, Index: 12}, 0, 0, 12, 12},
		"after the snapshot":           {snapshot, 2, 2, 0, 12},
		"another term than snapshot's": {state.RaftPosition{Term: 2, Index: 10}, 2, 2, 10, 12},
		"across the snapshot's end":    {state.RaftPosition{Term: 2, Index: 7}, 5, 2, 0, 12},
		"within the snapshot":          {state.RaftPosition{Term: 2, Index: 5}, 2, 0, 0, 7},
	} {
		request := &raft.AppendEntriesRequest{
			PrevLogEntry:      test.previous.Index,
			PrevLogTerm:       test.previous.Term,
			LeaderCommitIndex: 20,
		}
		for i := range test.entries {
			request.Entries = append(request.Entries, &raft.Log{Index: test.previous.Index + 1 + uint64(i)})
		}

		correctAppend(request, snapshot)
		if request.PrevLogEntry != test.wantPrevious {
			t.Errorf("%s: got previous entry %d, want %d", name, request.PrevLogEntry, test.wantPrevious)
		}
		if len(request.Entries) != test.wantEntries {
			t.Errorf("%s: got %d entries, want %d", name, len(request.Entries), test.wantEntries)
		}
		if request.LeaderCommitIndex != test.wantCommit {
			t.Errorf("%s: got commit index %d, want %d", name, request.LeaderCommitIndex, test.wantCommit)
		}
	}
}

// The commit index plays no role: an uncommitted entry after the snapshot may change the members too.
func TestRedundantSnapshots(t *testing.T) {
	t.Parallel()
	own := state.RaftPosition{Term: 3, Index: 10}
	log := raft.NewInmemStore()
	must(t, log.StoreLogs([]*raft.Log{{Term: 3, Index: 11}, {Term: 3, Index: 12}}))

	for name, test := range map[string]struct {
		last state.RaftPosition
		want bool
	}{
		"before the member's snapshot": {state.RaftPosition{Term: 2, Index: 4}, true},
		"the member's snapshot":        {own, true},
		"within the log":               {state.RaftPosition{Term: 3, Index: 11}, true},
		"at a stale entry":             {state.RaftPosition{Term: 4, Index: 12}, false},
		"beyond the log":               {state.RaftPosition{Term: 3, Index: 13}, false},
	} {
		request := &raft.InstallSnapshotRequest{LastLogTerm: test.last.Term, LastLogIndex: test.last.Index}
		if got := isRedundant(request, own, log); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

// A member crashes between the two writes of a vote. The real library must still compare the logs when the candidate
// of an earlier term asks for that vote (hashicorp/raft issue 661).
func TestTornVoteElectsNoStaleCandidate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, withStore(dir, func(s testStore) error {
		return errors.Join(
			s.appendEntries(2, 1, 3),
			s.log.SetUint64([]byte("LastVoteTerm"), 2),
			s.log.Set([]byte("LastVoteCand"), []byte("stale")),
			s.log.SetUint64([]byte("CurrentTerm"), 3),
			s.log.SetUint64([]byte("LastVoteTerm"), 3),
		)
	}))

	var response raft.RequestVoteResponse
	must(t, withStore(dir, func(s testStore) error {
		conf := raft.DefaultConfig()
		conf.LocalID = "voter"
		conf.Logger = hclog.NewNullLogger()
		addr, voter := raft.NewInmemTransportWithTimeout("voter", time.Minute)
		r, err := raft.NewRaft(conf, &raft.MockFSM{}, s.log, s.log, s.snapshots, voter)
		if err != nil {
			return err
		}
		defer func() { _ = r.Shutdown().Error() }()

		_, candidate := raft.NewInmemTransportWithTimeout("stale", time.Minute)
		candidate.Connect(addr, voter)
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte("stale")}
		request := &raft.RequestVoteRequest{RPCHeader: header, Term: 3, LastLogIndex: 2, LastLogTerm: 2}
		return candidate.RequestVote(conf.LocalID, addr, request, &response)
	}))

	if response.Granted {
		t.Error("a candidate with a shorter log got the vote")
	}
}

// The entries before a snapshot stay only if the snapshot continues them, also after a crash during its installation.
func TestSnapshotDropsStaleEntries(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		snapshot  state.RaftPosition
		wantFirst uint64 // 0 is an empty log
	}{
		"of this log":       {state.RaftPosition{Term: 2, Index: 4}, 1},
		"of another leader": {state.RaftPosition{Term: 3, Index: 4}, 5},
		"beyond the log":    {state.RaftPosition{Term: 3, Index: 9}, 0},
	} {
		checkFirstEntry := func(s testStore) error {
			first, err := s.log.FirstIndex()
			if first != test.wantFirst {
				t.Errorf("snapshot %s: got first entry %d, want %d", name, first, test.wantFirst)
			}
			return err
		}

		must(t, withStore(t.TempDir(), func(s testStore) error {
			must(t, s.appendEntries(2, 1, 6), s.snapshot(test.snapshot.Term, test.snapshot.Index))
			return checkFirstEntry(s)
		}))

		// In the opposite order, the two writes leave the same files as the crash.
		dir := t.TempDir()
		must(t, withStore(dir, func(s testStore) error {
			return errors.Join(s.snapshot(test.snapshot.Term, test.snapshot.Index), s.appendEntries(2, 1, 6))
		}))
		must(t, withStore(dir, checkFirstEntry))
	}
}

func TestVoteSurvivesRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, withStore(dir, func(s testStore) error {
		return errors.Join(s.log.SetUint64([]byte("LastVoteTerm"), 7), s.log.Set([]byte("LastVoteCand"), []byte("c2")))
	}))

	must(t, withStore(dir, func(s testStore) error {
		if term, _ := s.log.GetUint64([]byte("LastVoteTerm")); term != 7 {
			t.Errorf("got the term %d, want 7", term)
		}
		if candidate, _ := s.log.Get([]byte("LastVoteCand")); string(candidate) != "c2" {
			t.Errorf("got the candidate %q, want c2", candidate)
		}

		// A library that changed the order of its calls must not grant votes whose terms are not stored.
		if err := s.log.Set([]byte("LastVoteCand"), []byte("c3")); err == nil {
			t.Error("a candidate without a term was accepted")
		}
		return nil
	}))
}
