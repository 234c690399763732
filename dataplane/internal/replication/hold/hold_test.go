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
		if len(early) != 0 || len(resumes) != 2 || !resumes[1].IsResume || resumes[1].ID != 7 {
			t.Fatalf("got %+v and then %+v, want both resumes after the last reply", early, resumes)
		}

		a.Reply(resumes[0], []Reply{held(0), held(0)}, nil)
		if a.IsDone() {
			t.Error("the attempt is done before the last confirmation")
		}

		a.Reply(resumes[1], test.resume, nil)
		points, err := a.Result()
		if !a.IsDone() || fmt.Sprint(err) != test.want || (err == nil && !slices.Equal(points, []replica.Point{{Hash: 10}, {Hash: 11}, {Hash: 12}})) {
			t.Errorf("got %+v and %v, want error %s", points, err, test.want)
		}
	}
}

func TestPartitionWithoutPrimaryHoldsNoOther(t *testing.T) {
	t.Parallel()
	a, holds := Begin(7, mapWithPrimaries("n1", ""))
	if _, err := a.Result(); len(holds) > 0 || !a.IsDone() || err == nil {
		t.Errorf("got %+v and %v, want only an error", holds, err)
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
