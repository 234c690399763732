package cluster

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// After a change of the partition, the sender of a request may know the new primary before that
// one does. The new primary waits for its map instead of rejecting the request.
func TestRouteWaitsForSendersEpoch(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		primary partition.NodeID // at epoch 2
		arrives time.Duration    // of the map with epoch 2
		want    error
	}{
		"the map arrives":                        {"n1", 300 * time.Millisecond, nil},
		"the map arrives with another primary":   {"n2", 300 * time.Millisecond, ErrNotPrimary},
		"the map arrives too late":               {"n1", 2 * time.Second, ErrNotPrimary},
		"the map arrives before the request did": {"n1", 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newClient(t.Context(), Config{NodeID: "n1", Protocol: &ProtocolConfig{Store: 1, Incarnation: first}})
				mapAt := func(epoch partition.Epoch, primary partition.NodeID) *partition.Map {
					m := smallMap()
					m.Version = uint64(epoch)
					for i := range m.Partitions {
						m.Partitions[i].Epoch = epoch
						m.Partitions[i].Primary = primary
					}
					return m
				}
				c.current.Store(&view{m: mapAt(1, "n2")})

				arrived := make(chan struct{})
				go func() {
					defer close(arrived)
					<-time.After(test.arrives)
					c.current.Store(&view{m: mapAt(2, test.primary)})
					c.maps.Notify()
				}()
				if test.arrives == 0 {
					<-arrived
				}

				began := time.Now()
				route, err := c.Protocol().Route(t.Context(), "key", "n1/0000000000000001/1-0000000000000001/2")
				if !errors.Is(err, test.want) || err == nil != route.Local {
					t.Errorf("got %+v, %v, want %v", route, err, test.want)
				}
				if want := min(test.arrives, routeTimeout); time.Since(began) != want {
					t.Errorf("returned after %v, want %v", time.Since(began), want)
				}
				<-arrived
			})
		})
	}
}

// The error advises to give data up only if no server has it, and an operator must decide.
func TestNoPrimaryIsExplained(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*partition.Map){
		"Start one of [n3]": func(m *partition.Map) { m.Partitions[0].Eligible = m.Partitions[0].Learners },
		"starts empty":      func(m *partition.Map) { m.Settings.Ephemeral = true },
		"accept the loss":   func(*partition.Map) {},
	} {
		c := newPrimary(t)
		m := mapAtEpoch(6, nil)
		m.Partitions[0].Primary = ""
		m.Partitions[0].Replicas = nil
		change(m)
		c.current.Store(c.partitions.viewOf(m, c.current.Load()))

		_, errRoute := c.Protocol().Route(t.Context(), "key", "")
		errWrite := c.Protocol().Write(t.Context(), partitionZero(t, c), nil)
		for _, err := range []error{errRoute, errWrite} {
			if !errors.Is(err, ErrNotPrimary) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want ErrNotPrimary with %q", err, want)
			}
		}
	}
}
