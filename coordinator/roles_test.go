package coordinator_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// The role in a connection's handshake decides which requests it may send.
func TestRequestsNeedTheirRole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupWithNodes(t, 4, slowElections)
		leader := g.Leader()

		own := newIncarnation(1, 5)
		node := protocol.Handshake{Role: protocol.RoleNode, Name: "n9", Store: 9, Incarnation: own}
		follower := protocol.Handshake{Role: protocol.RoleFollower, Name: "n9", Store: 9, Incarnation: own}
		coordinator := protocol.Handshake{Role: protocol.RoleCoordinator, Name: "c9", Store: 9}
		discover := func(id string) protocol.Message {
			return protocol.DiscoveryRequest{Self: protocol.CoordinatorIdentity{ID: id, Store: 9}}
		}
		drain := protocol.AdminRequest{Action: protocol.ActionDrain, Node: "n4", Operation: "drain-1"}
		recovery := protocol.RecoverPartitionRequest{AllowDataLoss: true, Confirmed: true}
		register := func(id partition.NodeID) protocol.Message {
			return protocol.Register{Node: partition.Node{
				ID:                id,
				Store:             9,
				IncarnationNumber: own.Number,
				IncarnationID:     own.ID,
				PeerAddr:          "n9:1",
				HTTPAddr:          "n9:2",
				Weight:            100,
			}}
		}
		describe := func(sender protocol.Handshake, id string) protocol.Message {
			sender.Name = id
			return protocol.SetMetadataRequest{Sender: sender.NodeIncarnation(), Revision: 1}
		}
		timed := func(m protocol.Message) protocol.Message {
			return protocol.TimedRequest{Timeout: coordinatortest.Timeout, Request: protocol.Encode(m)}
		}
		forwarded := func(m protocol.Message) protocol.Message {
			return protocol.ForwardedRequest{Timeout: coordinatortest.Timeout, Request: protocol.Encode(m)}
		}

		for name, test := range map[string]struct {
			sender  protocol.Handshake
			request protocol.Message
			allowed bool
		}{
			"discovery by a node":                        {node, discover("c9"), false},
			"discovery by a follower":                    {follower, discover("c9"), false},
			"discovery by a coordinator":                 {coordinator, discover("c9"), true},
			"discovery in another's name":                {coordinator, discover("c1"), false},
			"admin command by a node":                    {node, drain, false},
			"admin command by a node, with a timeout":    {node, timed(drain), false},
			"admin command by a follower":                {follower, drain, false},
			"forwarding by a node":                       {node, forwarded(drain), false},
			"forwarding by a follower":                   {follower, forwarded(drain), false},
			"forwarding by a coordinator of no group":    {coordinator, forwarded(drain), false},
			"recovery by a node":                         {node, timed(recovery), false},
			"recovery by a follower":                     {follower, recovery, false},
			"registration by a node":                     {node, timed(register("n9")), true},
			"registration by a follower":                 {follower, timed(register("n9")), false},
			"registration of another node":               {node, register("n8"), false},
			"registration of another node, with timeout": {node, timed(register("n8")), false},
			"metadata of the node":                       {node, timed(describe(node, "n9")), true},
			"metadata of another node":                   {node, timed(describe(node, "n4")), false},
			"metadata by a follower":                     {follower, timed(describe(node, "n9")), false},
			"proposal by a node":                         {node, timed(protocol.ProposeChanges{}), true},
			"proposal by a follower":                     {follower, timed(protocol.ProposeChanges{}), false},
		} {
			switch m := call(t, g, leader, test.sender, test.request).(type) {
			case protocol.Reply:
				if allowed := m.Code != protocol.Invalid && !strings.Contains(m.Text, "not a member"); allowed != test.allowed {
					t.Errorf("%s: got %+v, want it allowed: %v", name, m, test.allowed)
				}
			case protocol.DiscoveryResponse:
				if !test.allowed || len(m.InitialMembers) == 0 {
					t.Errorf("%s: got %+v, want it allowed: %v, with the initial members", name, m, test.allowed)
				}
			default:
				t.Errorf("%s: got %T, want a reply", name, m)
			}
		}
	})
}

// ownClusterVersions are the cluster versions in the handshake of a process that has seen no map.
var ownClusterVersions = partition.ClusterVersionRange{Highest: partition.TrialClusterVersion, Cluster: partition.FirstClusterVersion.Mark()}

// keepalives counts the keepalives that a connection gets.
type keepalives struct {
	transport.Handler
	n atomic.Int32
}

func (*keepalives) Up(transport.Conn)          {}
func (*keepalives) Down(transport.Conn, error) {}
func (k *keepalives) Message(_ transport.Conn, body []byte) {
	if m, err := protocol.Decode(body); err == nil {
		if _, is := m.(protocol.Keepalive); is {
			k.n.Add(1)
		}
	}
}

// A map that the coordinators do not know freezes theirs if a node has it. A process that only follows the map
// can change nothing.
func TestFollowerCannotFreezeMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupWithNodes(t, 4, slowElections)
		leader := g.Leader()
		isFrozen := func() bool {
			var m struct{ Frozen bool }
			request(t, leader, http.MethodGet, "/v1/recover-map", "", &m)
			return m.Frozen
		}

		for _, test := range []struct {
			role   protocol.Role
			freeze bool
		}{{protocol.RoleFollower, false}, {protocol.RoleNode, true}} {
			follow := func(stamp partition.Stamp) *keepalives {
				k := &keepalives{}
				link := g.Host("other").Dial(coordinatortest.PeerAddr(leader.ID()), transport.Options{
					Handshake: protocol.Handshake{
						Role:            test.role,
						Name:            "n9",
						Store:           9,
						Incarnation:     numbered(1),
						ClusterVersions: ownClusterVersions,
					}.Encode,
					Handler: k,
				})
				t.Cleanup(func() { _ = link.Close() })
				coordinatortest.Eventually(t, "a connection", link.Connected)
				if err := link.Send(protocol.Encode(protocol.Follow{Stamp: stamp})); err != nil {
					t.Fatal(err)
				}
				return k
			}

			follow(partition.Stamp{Version: 1 << 40, History: 5})
			later := follow(partition.Stamp{})
			coordinatortest.Eventually(t, "the leader to look at the followers' maps, or a frozen map", func() bool { return later.n.Load() > 3 || isFrozen() })
			if test.freeze {
				coordinatortest.Eventually(t, "a frozen map", isFrozen)
			} else if isFrozen() {
				t.Error("a follower has frozen the map")
			}
		}
	})
}

// A rejected caller must not learn the cluster's ID, because it could use that to get in.
func TestRejectionDoesNotNameCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupWithNodes(t, 4, slowElections)

		failed := make(chan error, 100)
		link := g.Host("other").Dial(coordinatortest.PeerAddr(g.Leader().ID()), transport.Options{
			Handshake:   protocol.Handshake{Role: protocol.RoleNode, Name: "n9", ClusterID: "guess", ClusterVersions: ownClusterVersions}.Encode,
			OnDialError: func(err error) { failed <- err },
		})
		defer link.Close()

		select {
		case err := <-failed:
			own := g.Leader().Map().ClusterID
			if own == "" {
				t.Fatal("the cluster has no ID")
			}
			if !strings.Contains(err.Error(), "another cluster") {
				t.Errorf("got error %v, want one about another cluster", err)
			}
			if strings.Contains(err.Error(), own) {
				t.Errorf("got error %v, want one without the cluster's ID %q", err, own)
			}
		case <-time.After(coordinatortest.Timeout):
			t.Error("the connection was not rejected")
		}
	})
}
