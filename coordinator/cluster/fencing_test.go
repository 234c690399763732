package cluster_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// rejectionLog records the calls of OnFenced and OnRejected.
type rejectionLog struct {
	mu     sync.Mutex
	events []string
	last   *cluster.RejectedError
}

func (r *rejectionLog) watch(c *cluster.Config) {
	c.OnFenced = func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.events = append(r.events, "fenced")
		if !errors.Is(err, cluster.ErrFenced) {
			r.events = append(r.events, err.Error())
		}
	}
	c.OnRejected = func(err *cluster.RejectedError) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.events = append(r.events, "rejected")
		r.last = err
	}
}

func (r *rejectionLog) result() (string, *cluster.RejectedError) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.events, " "), r.last
}

// countOwned counts the partitions whose primary or secondary the process considers itself.
func countOwned(c *cluster.Client, partitions []*cluster.Partition) (primary, replica int) {
	for _, p := range partitions {
		if c.IsPrimary(p) {
			primary++
		}
		if c.IsReplica(p) {
			replica++
		}
	}
	return primary, replica
}

// Two processes run with the same node ID. The coordinators accept one at a time. The other
// must not consider the node's partitions its own.
func TestSecondProcessWithSameIDFencesFirst(t *testing.T) {
	t.Parallel()
	for name, second := range map[string]func(*cluster.Config){
		"without a store": func(c *cluster.Config) {
			c.Protocol.Store = 0
			c.Protocol.Incarnation = partition.Incarnation{}
		},
		"with another store": func(c *cluster.Config) { c.Protocol.Store = 999 },
		"with a copy of the store": func(c *cluster.Config) {
			c.Protocol.AcceptedIncarnation = c.Protocol.Incarnation
			c.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: 77}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := coordinatortest.New(t, 3)
				g.Start()

				var rejections rejectionLog
				one := config(g, 1)
				rejections.watch(&one)
				nodes := []*cluster.Client{join(t, one), join(t, config(g, 2)), join(t, config(g, 3))}
				waitPlaced(t, nodes...)
				first := nodes[0]
				partitions := first.GetPartitionsForNode("n1")
				if p, r := countOwned(first, partitions); p+r == 0 {
					t.Fatal("the first process has no partitions")
				}

				two := config(g, 1) // the same addresses
				second(&two)
				rejectedWhileHeard(t, two)
				two.Network = g.Host("n1b")
				cutOff(t, g, nodes[1], "n1")
				accepted := join(t, two)
				g.Heal()

				coordinatortest.Eventually(t, "the rejection of the first process", func() bool { _, last := rejections.result(); return last != nil })
				events, last := rejections.result()
				if want := "fenced rejected"; events != want {
					t.Errorf("got calls %q, want %q", events, want)
				}
				if last.Temporary {
					t.Errorf("got the temporary rejection %q, want a final one", last.Reason)
				}
				if last.Removed {
					t.Errorf("got Removed in the rejection %q, want the node to stay in the cluster", last.Reason)
				}
				if last.Reason == "" {
					t.Error("the rejection has no reason")
				}

				for name, err := range map[string]error{
					"GetPartition":     errorOf(first.GetPartition("key")),
					"GetPartitionByID": errorOf(first.GetPartitionByID(0)),
					"Err":              first.Err(),
					"Fenced":           first.Fenced(),
				} {
					var rejected *cluster.RejectedError
					if !errors.Is(err, cluster.ErrFenced) || !errors.As(err, &rejected) {
						t.Errorf("%s: got %v, want ErrFenced and a RejectedError", name, err)
					}
				}

				if p, r := countOwned(first, partitions); p+r > 0 || len(first.GetPartitionsForNode("n1")) > 0 {
					t.Errorf("the fenced process is primary of %d and secondary of %d partitions, want 0", p, r)
				}
				if _, err := accepted.GetPartition("key"); err != nil || accepted.Err() != nil {
					t.Errorf("accepted process: got %v and Err() = %v, want nil", err, accepted.Err())
				}

				// The fenced process must not register again.
				m := accepted.Map()
				if n, _ := m.Node("n1"); accepted.Protocol().CheckReceiver(cluster.Receiver(n)) != nil {
					t.Errorf("the map has %+v, want the accepted process", n)
				}
			})
		})
	}
}

// rejectedWhileHeard checks that the second of two processes is rejected while the
// coordinators receive heartbeats of the first.
func rejectedWhileHeard(t *testing.T, second cluster.Config) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
	defer cancel()
	c, err := cluster.Join(ctx, second)
	var rejected *cluster.RejectedError
	if !errors.As(err, &rejected) || rejected.Temporary {
		t.Errorf("got %v, want a permanent rejection", err)
	}
	if err == nil {
		_ = c.Close(t.Context())
	}
}

// cutOff disconnects a node from all coordinators and waits until they suspect it.
func cutOff(t *testing.T, g *coordinatortest.Group, other *cluster.Client, node partition.NodeID) {
	t.Helper()
	g.CutOff(string(node), coordinatortest.Both)
	coordinatortest.Eventually(t, string(node)+" to be suspected", func() bool { return slices.Contains(other.Status().Suspected, node) })
}

func errorOf[A any](_ A, err error) error { return err }

// OnFenced must run before any lookup can return the map that names the other incarnation.
func TestFencedBeforeMapIsPublished(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 1)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 1}
		g.Start()

		var first *cluster.Client
		var ready sync.WaitGroup
		ready.Add(1)
		seen := make(chan uint64, 1)
		one := config(g, 1)
		one.OnFenced = func(error) {
			ready.Wait()
			n, _ := first.Self()
			seen <- n.IncarnationNumber
		}
		first = join(t, one)
		ready.Done()
		waitPlaced(t, first)

		two := config(g, 1)
		two.Protocol.AcceptedIncarnation = two.Protocol.Incarnation
		two.Protocol.Incarnation = partition.Incarnation{Number: 2, ID: 77}
		two.Network = g.Host("n1b")
		ctx, cancel := context.WithTimeout(t.Context(), coordinatortest.Timeout)
		defer cancel()

		follower, err := cluster.Follow(ctx, cluster.FollowConfig{Coordinators: g.PeerAddrs(), Network: g.Host("f")})
		if err != nil {
			t.Fatal(err)
		}
		defer follower.Close(context.Background())

		cutOff(t, g, follower, "n1")
		join(t, two)
		g.Heal()
		if got := <-seen; got != 1 {
			t.Errorf("OnFenced saw incarnation %d in the map, want 1", got)
		}
	})
}

// A temporary rejection does not end Join. It waits until the condition has ended.
func TestJoinWaitsForUsedAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, nodes := newCluster(t)
		first := nodes[0]
		two := config(g, 9)
		two.PeerAddr = "n1:7071"
		waits := make(chan *cluster.RejectedError, 1)
		two.OnRejected = func(err *cluster.RejectedError) {
			select {
			case waits <- err:
			default:
			}
		}

		joined := make(chan error, 1)
		go func() {
			c, err := cluster.Join(t.Context(), two)
			if err == nil {
				err = c.Close(t.Context())
			}
			joined <- err
		}()

		var err *cluster.RejectedError
		coordinatortest.Eventually(t, "the temporary rejection", func() bool {
			select {
			case err = <-waits:
				return true
			default:
				return false
			}
		})
		if !err.Temporary {
			t.Errorf("got the final rejection %q, want a temporary one", err)
		}
		if errors.Is(err, cluster.ErrFenced) {
			t.Errorf("got %v, want it not to match ErrFenced", err)
		}
		if !strings.Contains(err.Error(), "n1:7071") {
			t.Errorf("got %v, want the address n1:7071 in it", err)
		}

		select {
		case err := <-joined:
			t.Fatalf("Join returned %v, want it to wait", err)
		default:
		}

		if err := first.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := <-joined; err != nil {
			t.Error(err)
		}
	})
}

// A process that is permanently rejected must not act as the node, even if it was never
// accepted.
func TestRejectedProcessIsFenced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, _ := newCluster(t)
		var rejections rejectionLog
		c := config(g, 9)
		c.NodeID = "n2"
		c.Protocol.Store = 77
		rejections.watch(&c)
		_, err := cluster.Join(t.Context(), c)
		if !errors.Is(err, cluster.ErrFenced) {
			t.Errorf("got %v, want ErrFenced", err)
		}
		if events, last := rejections.result(); events != "fenced rejected" || last.Temporary {
			t.Errorf("got calls %q and %+v, want fenced before rejected", events, last)
		}
	})
}
