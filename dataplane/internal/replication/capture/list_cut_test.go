package capture

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// drainingNode takes some time for each range hold, and reports the time at which the hold began as its sequence.
type drainingNode struct {
	fakeNode
	began time.Time
	holds []hold.Request
}

const drainTime = 10 * time.Millisecond

func (*drainingNode) LongestRoundTrip() time.Duration { return 0 }
func (*drainingNode) ObserveListHold(time.Duration)   {}

func (n *drainingNode) Hold(q *hold.Request) []hold.Reply {
	reply := hold.Reply{Result: replica.Held}
	if !q.IsResume {
		reply.Point.Position.Sequence = uint64(time.Since(n.began))
		n.holds = append(n.holds, *q)
		<-time.After(drainTime)
	}
	return []hold.Reply{reply}
}

func TestListsShareHoldsThatRest(t *testing.T) { // S6
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const listers, duration = 100, time.Second
		n := &drainingNode{began: time.Now()}
		s := NewServer(n)

		var running sync.WaitGroup
		for i := range listers {
			running.Go(func() {
				keys := keyrange.Set{keyrange.OfKey(fmt.Append(nil, i))}
				for asked := time.Duration(0); asked < duration; asked = time.Since(n.began) {
					cut, err := s.ListCut(t.Context(), keys, []partition.ID{0})
					if err != nil {
						t.Error(err)
						return
					}
					if held := time.Duration(cut.Offsets[0].Sequence); held < asked {
						t.Errorf("a list from %v got the hold from %v", asked, held)
					}
					if took := time.Since(n.began) - asked; took > (restFactor+2)*drainTime {
						t.Errorf("a list waited %v, which is more than one rest", took)
					}
				}
			})
		}
		running.Wait()
		s.Close()

		if got, want := len(n.holds), int(duration/((restFactor+1)*drainTime))+2; got > want {
			t.Errorf("got %d holds, want at most %d", got, want)
		}
		if got := len(n.holds[1].Scope.Keys); got != listers {
			t.Errorf("the second hold has %d ranges, want one for each of %d lists", got, listers)
		}
	})
}
