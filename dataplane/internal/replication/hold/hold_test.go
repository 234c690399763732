package hold

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

func mapWithPrimaries(primaries ...partition.NodeID) *partition.Map {
	m := &partition.Map{}
	for i, node := range primaries {
		m.Partitions = append(m.Partitions, partition.Configuration{ID: partition.ID(i), Primary: node})
	}
	return m
}

func TestAttemptResumesAllAfterLastReply(t *testing.T) { // B2
	t.Parallel()
	held := func(hash uint64) Reply { return Reply{Result: replica.Held, Point: replica.Point{Hash: hash}} }
	for _, test := range []struct {
		hold, resume []Reply // the replies of n2
		err          error
		want         string
	}{
		{[]Reply{held(11)}, []Reply{held(0)}, nil, "<nil>"},
		{[]Reply{{}}, []Reply{{Result: replica.HoldOver}}, nil, "partition-1 on node n2: the replica is not a serving primary"},
		{[]Reply{held(11)}, []Reply{{Result: replica.HoldNoLease}}, nil, "partition-1 on node n2: the primary has no lease"},
		{[]Reply{held(11)}, nil, nil, "partition-1 on node n2: got 0 replies for 1 partitions"},
		{nil, []Reply{held(0)}, errors.New("timeout"), "partition-1 on node n2: timeout"},
	} {
		a, holds := Begin(7, mapWithPrimaries("n1", "n2", "n1"))
		if len(holds) != 2 || !slices.Equal(holds[0].Partitions, []partition.ID{0, 2}) {
			t.Fatalf("got %+v, want one request for each node", holds)
		}

		early := a.Reply(holds[1], test.hold, test.err)
		resumes := a.Reply(holds[0], []Reply{held(10), held(12)}, nil)
		if len(early) != 0 {
			t.Fatalf("got requests %+v before the last reply, want none", early)
		}
		if len(resumes) != 2 {
			t.Fatalf("got requests %+v after the last reply, want 2", resumes)
		}
		if got := resumes[1]; !got.IsResume || got.ID != 7 {
			t.Fatalf("got the second request %+v, want a resume with ID 7", got)
		}

		a.Reply(resumes[0], []Reply{held(0), held(0)}, nil)
		if a.IsDone() {
			t.Error("the attempt is done before the last confirmation")
		}

		a.Reply(resumes[1], test.resume, nil)
		points, err := a.Result()
		if !a.IsDone() {
			t.Errorf("the attempt is not done after the last confirmation, want it to end with error %s", test.want)
		}
		if fmt.Sprint(err) != test.want {
			t.Errorf("got error %v, want %s", err, test.want)
		}
		if want := []replica.Point{{Hash: 10}, {Hash: 11}, {Hash: 12}}; err == nil && !slices.Equal(points, want) {
			t.Errorf("got points %+v, want %+v", points, want)
		}
	}
}

func TestPartitionWithoutPrimaryHoldsNoOther(t *testing.T) {
	t.Parallel()
	a, holds := Begin(7, mapWithPrimaries("n1", ""))
	if _, err := a.Result(); err == nil {
		t.Error("got no error for a partition without a primary")
	}
	if len(holds) > 0 {
		t.Errorf("got requests %+v, want none", holds)
	}
	if !a.IsDone() {
		t.Error("the attempt is not done, want it to end at once")
	}
}

func TestPausesBetweenAttempts(t *testing.T) {
	t.Parallel()
	for failed, want := range map[int]time.Duration{1: time.Second, 2: 2 * time.Second, 3: 4 * time.Second, 9: 4 * time.Second} {
		if got := RetryAfter(failed); got != want {
			t.Errorf("after %d attempts: got %v, want %v", failed, got, want)
		}
	}
}
