package coordinator_test

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// growingGroup is a group in which coordinators keep the InitialCluster of the initial members, and may run on other hosts.
type growingGroup struct {
	*coordinatortest.Group
	t       *testing.T
	initial map[string]string
	hosts   map[string]string // the host of a coordinator, if it is not its ID
}

func startGrowingGroup(t *testing.T, initialMembers int) *growingGroup {
	g := &growingGroup{Group: coordinatortest.New(t, initialMembers), t: t, hosts: map[string]string{}}
	g.Settings.ReplicationFactor = 1
	g.initial = g.Config("c1").InitialCluster
	g.Configure = func(c *coordinator.Config) {
		c.InitialCluster = maps.Clone(g.initial)
		if host := g.hosts[c.ID]; host != "" {
			c.PeerAddr = coordinatortest.PeerAddr(host)
			c.Network = g.Host(host)
		}
	}
	g.Start()
	waitSameCluster(t, g.Group)
	return g
}

// change sends a command to the leader, and checks its status and a part of its error.
func (g *growingGroup) change(action, id, host string, status int, detail string) {
	g.t.Helper()
	if o := sendCommand(g.t, g.Leader(), "", "/v1/coordinators/"+id+"/"+action+"?timeout=20s", bodyOf(action, host)); o.status != status ||
		!strings.Contains(o.Detail, detail) {
		g.t.Fatalf("%s %s: got %+v, want %d with %q", action, id, o, status, detail)
	}
}

func (g *growingGroup) startNew(id string) {
	g.IDs = append(g.IDs, id)
	g.Start(id)
}

func (g *growingGroup) add(ids ...string) {
	g.t.Helper()
	for _, id := range ids {
		g.startNew(id)
		g.change("add", id, id, http.StatusOK, "")
	}
}

// remove removes coordinators that run, and waits until they stop.
func (g *growingGroup) remove(ids ...string) {
	g.t.Helper()
	for _, id := range ids {
		g.change("remove", id, "", http.StatusOK, "")
		coordinatortest.Eventually(g.t, id+" to stop", func() bool { return errors.Is(g.Coordinator(id).Err(), coordinator.ErrRemoved) })
		g.Stop(id)
		g.IDs = others(g.Group, id)
	}
}

// mustCommit checks that the group can change the map.
func (g *growingGroup) mustCommit() {
	g.t.Helper()
	coordinatortest.Eventually(g.t, "a change of the map", func() bool {
		return sendCommand(g.t, g.Leader(), "", "/v1/rebalance", `{"paused":true}`).status == http.StatusOK
	})
}

// join starts a node whose only configured coordinator is c1.
func (g *growingGroup) join(file string) *cluster.Client {
	g.t.Helper()
	config := g.ClusterConfig("n1")
	config.Coordinators = []string{coordinatortest.PeerAddr("c1")}
	config.CoordinatorsFile = file
	ctx, cancel := context.WithTimeout(g.t.Context(), coordinatortest.Timeout)
	defer cancel()
	node, err := cluster.Join(ctx, config)
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { _ = node.Close(context.Background()) })
	return node
}

// waitFollows waits until a node is connected to the coordinators at these hosts, and counts no others.
func (g *growingGroup) waitFollows(node *cluster.Client, hosts ...string) {
	g.t.Helper()
	coordinatortest.Eventually(g.t, "the node to follow "+strings.Join(hosts, ", "), func() bool {
		listed := slices.DeleteFunc(node.Status().Coordinators, func(c cluster.CoordinatorStatus) bool { return c.Unlisted })
		return len(listed) == len(hosts) && !slices.ContainsFunc(listed, func(c cluster.CoordinatorStatus) bool {
			return !c.Connected || !slices.Contains(hosts, strings.TrimSuffix(c.PeerAddr, ":7081"))
		})
	})
}

// One coordinator grows to five, and shrinks to another one. All processes keep their first flags.
func TestGroupGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 1)
		file := filepath.Join(t.TempDir(), "coordinators.json")
		node := g.join(file)
		g.change("remove", "c1", "", http.StatusConflict, "last coordinator")
		g.add("c2", "c3", "c4", "c5")
		g.waitFollows(node, g.IDs...)
		g.Stop("c1", "c2")
		g.mustCommit()
		g.change("remove", "c3", "", http.StatusConflict, "want a majority")
		g.Stop(g.IDs...)
		g.Start()
		g.remove("c1", "c2", "c3")
		g.remove(g.Leader().ID())
		g.waitFollows(node, g.IDs...)
		synctest.Wait() // the file is written

		_ = node.Close(t.Context())
		g.Stop(g.IDs...)
		g.Start()
		restarted := g.join(file)
		g.waitFollows(restarted, g.IDs...)

		// With other flags, or in another cluster, the process may be a copy.
		for _, other := range []cluster.Config{
			{Coordinators: []string{"copy:7081"}},
			{Coordinators: []string{coordinatortest.PeerAddr("c1")}, Protocol: &cluster.ProtocolConfig{ClusterID: "fork"}},
		} {
			config := g.ClusterConfig("n2")
			config.Coordinators = other.Coordinators
			config.Protocol = cmp.Or(other.Protocol, config.Protocol)
			config.CoordinatorsFile = file
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			if _, err := cluster.Join(ctx, config); err == nil || strings.Contains(err.Error(), coordinatortest.PeerAddr(g.IDs[0])) {
				t.Errorf("%+v: got error %v, want one without the stored address", other.Coordinators, err)
			}
			cancel()
		}
	})
}

// A sole coordinator would lose its majority with a second one that votes, but cannot work.
func TestFaultyCoordinatorGetsNoVote(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spoil func(g *growingGroup)
		want  string
	}{
		"another application": {func(g *growingGroup) { g.Application = "other" }, "not caught up"},
		"a failing disk":      {func(g *growingGroup) { g.Disk("c2").Fail() }, "not caught up"},
		"a firewall":          {func(g *growingGroup) { g.Network.CutBoth("n1", "c2") }, "0 of 1 live nodes"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				g := startGrowingGroup(t, 1)
				coordinatortest.WaitPlaced(t, g.join(""))

				test.spoil(g)
				g.startNew("c2")
				g.change("add", "c2", "c2", http.StatusConflict, test.want)
				if got := stateOf(t, g.Leader(), "c2"); got != "joining" {
					t.Errorf("c2 is %q, want joining", got)
				}

				g.Stop("c2")
				g.mustCommit()
				g.change("remove", "c2", "", http.StatusOK, "")
			})
		})
	}
}

// A coordinator was down while all others were replaced. It follows a leader that it has never known.
func TestCoordinatorReturnsToExchangedGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 3)
		g.Stop("c3")
		g.add("c4", "c5")
		g.remove("c1", "c2")
		g.Start("c3")
		coordinatortest.Eventually(t, "c3 to know c5", func() bool { return stateOf(t, g.Coordinator("c3"), "c5") != "" })
		g.Stop("c4")
		g.mustCommit()
		g.add("c6") // its flags name only c3 of the members
	})
}

// The initial member of a group that has grown loses its directory. Its flags would bootstrap another group.
func TestEmptiedInitialMemberBootstrapsNoSecondGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 1)
		g.add("c2", "c3")
		g.Stop("c1")
		g.RemoveDataDir("c1")
		configure := g.Configure
		g.Configure = func(c *coordinator.Config) {
			configure(c)
			c.Timings.BootstrapDelay = 0 // the default
		}
		g.Start("c1")
		waitEmptied(t, g.Group, "c1")
	})
}

// growFromCopy lets a sole initial member with a node grow to three, and stops all coordinators. That member then has
// its directory from when it was alone, and would lead itself.
func growFromCopy(t *testing.T, file string) (*growingGroup, *cluster.Client) {
	g := startGrowingGroup(t, 1)
	old := t.TempDir()
	node := g.join(file)
	coordinatortest.WaitPlaced(t, node)
	g.Stop("c1")
	if err := os.CopyFS(old, os.DirFS(g.DataDir("c1"))); err != nil {
		t.Fatal(err)
	}
	g.Start("c1")
	g.add("c2", "c3")
	g.waitFollows(node, g.IDs...)
	g.Stop(g.IDs...)
	g.RemoveDataDir("c1")
	if err := os.CopyFS(g.DataDir("c1"), os.DirFS(old)); err != nil {
		t.Fatal(err)
	}
	return g, node
}

func (g *growingGroup) waitStops(id, reason string) {
	g.t.Helper()
	coordinatortest.Eventually(g.t, id+" to stop", func() bool { return g.Coordinator(id).Err() != nil })
	if err := g.Coordinator(id).Err(); !strings.Contains(err.Error(), reason) {
		g.t.Errorf("%s: got error %v, want one with %q", id, err, reason)
	}
	g.Stop(id)
}

// The old directory does not know the other members, but must not tell them that they were removed.
func TestOldDirectoryOfInitialMemberStopsNoMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, node := growFromCopy(t, "")
		_ = node.Close(t.Context())
		g.Start("c1")
		g.Leader()
		g.Start("c2")
		g.waitStops("c1", "second group")
		g.Start("c3")
		g.mustCommit()
	})
}

// Only a node can tell that the directory is old. The node has restarted, so it has no map to compare.
func TestNodeRejectsOldDirectoryOfInitialMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "coordinators.json")
		g, node := growFromCopy(t, file)
		synctest.Wait() // the file is written
		_ = node.Close(t.Context())
		g.Start("c1")

		config := g.ClusterConfig("n1")
		config.Coordinators = []string{coordinatortest.PeerAddr("c1")}
		config.CoordinatorsFile = file
		config.Protocol.ClusterID = node.Map().ClusterID
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		if _, err := cluster.Join(ctx, config); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got error %v, want a node that waits", err)
		}

		g.waitStops("c1", "second group")
		g.Start("c2", "c3")
		g.join(file)
	})
}

// A coordinator was removed while it was down. The only member that it still knows does not lead.
func TestRemovedCoordinatorStopsWithoutLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 3)
		g.Stop("c3")
		g.change("remove", "c3", "", http.StatusOK, "")
		<-time.After(time.Second) // c2 applies the removal
		g.Stop("c1")
		g.Start("c3")
		g.waitStops("c3", coordinator.ErrRemoved.Error())
	})
}

// No other coordinator can tell the nodes the new address of a sole one.
func TestSoleCoordinatorMoves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 1)
		node := g.join("")
		g.change("move", "c1", "new", http.StatusConflict, "add one with a new ID")
		g.Stop("c1")
		g.hosts["c1"] = "new"
		g.Start("c1")
		g.change("move", "c1", "new", http.StatusConflict, "with that address in --coordinators")

		_ = node.Close(t.Context())
		config := g.ClusterConfig("n1")
		config.Coordinators = []string{coordinatortest.PeerAddr("new")}
		node, err := cluster.Join(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close(context.Background())
		g.change("move", "c1", "new", http.StatusOK, "")
		g.add("c2")
		g.remove("c1")
		g.waitFollows(node, "c2")
	})
}

// A joining coordinator is ready, and fails while the leader waits for something else. With a vote, it would
// cost a sole coordinator its majority.
func TestCoordinatorThatFailsDuringSurveyGetsNoVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 1)
		coordinatortest.WaitPlaced(t, g.join(""))
		g.Network.CutBoth("n1", "c2")
		g.startNew("c2")
		defer time.AfterFunc(3*time.Second, func() {
			g.Network.CutBoth("c1", "c2")
			g.Network.CutBoth("c1", "n1") // now as many nodes reach c2 as c1
		}).Stop()
		g.change("add", "c2", "c2", http.StatusConflict, "not caught up")
		g.mustCommit()
	})
}

func TestCoordinatorsMove(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 3)
		node := g.join("")
		g.change("move", "c1", "nowhere", http.StatusConflict, "start it there")
		g.change("move", "c1", "c2", http.StatusConflict, "has c2 at that address")
		for _, id := range g.IDs {
			g.Stop(id)
			g.hosts[id] = "new-" + id
			g.Start(id)
			g.change("move", id, g.hosts[id], http.StatusOK, "")
		}
		g.waitFollows(node, "new-c1", "new-c2", "new-c3")
		g.Stop(g.IDs...)
		g.Start()
		g.mustCommit()

		follower := others(g.Group, g.Leader().ID())[0]
		clone := g.Config(follower)
		clone.DataDir = t.TempDir()
		clone.PeerAddr = coordinatortest.PeerAddr("clone")
		clone.Network = g.Host("clone")
		synctest.Wait()
		if err := os.CopyFS(clone.DataDir, os.DirFS(g.DataDir(follower))); err != nil {
			t.Fatal(err)
		}
		c, err := coordinator.Start(t.Context(), clone)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(context.Background())
		g.change("move", follower, "clone", http.StatusConflict, "stop one of them")
	})
}

// aliasHost is a host that may know a second name of a coordinator.
type aliasHost struct {
	*memnet.Host
	resolve func(addr string) string
}

func (h aliasHost) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return h.Host.Dial(ctx, h.resolve(addr))
}

// A coordinator gets a second name while its first one still responds. One other coordinator cannot resolve it.
func TestMoveWaitsUntilAllCoordinatorsReachTheAddress(t *testing.T) {
	t.Parallel()
	for _, movesLeader := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			g := &growingGroup{Group: coordinatortest.New(t, 3), t: t}
			var aliases sync.Map // aliases has the address behind the second name, by the ID of the caller
			g.Configure = func(c *coordinator.Config) {
				c.Network = transport.New(aliasHost{g.Network.Host(c.ID), func(addr string) string {
					if target, isKnown := aliases.Load(c.ID); isKnown && addr == coordinatortest.PeerAddr("alias") {
						return target.(string)
					}
					return addr
				}})
			}

			g.Start()
			waitSameCluster(t, g.Group)
			leader := g.Leader().ID()
			followers := others(g.Group, leader)
			moved := map[bool]string{true: leader, false: followers[0]}[movesLeader]

			aliases.Store(leader, coordinatortest.PeerAddr(moved))
			aliases.Store(followers[0], coordinatortest.PeerAddr(moved))
			g.change("move", moved, "alias", http.StatusConflict, followers[1]+" do not reach each other")

			aliases.Store(followers[1], coordinatortest.PeerAddr(moved))
			g.change("move", moved, "alias", http.StatusOK, "")
		})
	}
}

// All coordinators get other addresses while none runs, as after a restore. Changed flags name them.
func TestChangedFlagsMoveWholeGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 1)
		g.add("c2", "c3")
		<-time.After(time.Second) // member.json follows the group at each tick
		g.Stop(g.IDs...)

		for _, id := range g.IDs {
			g.hosts[id] = "new-" + id
			g.initial[id] = coordinatortest.PeerAddr("new-" + id)
			if id != "c1" {
				continue
			}
			if _, err := g.TryStart(id); err == nil || !strings.Contains(err.Error(), "lacks c2, c3") {
				t.Fatalf("got error %v, want one that names the members without an address", err)
			}
		}

		g.Start()
		g.mustCommit()

		g.startNew("c4")
		g.change("add", "c4", "c4", http.StatusConflict, "coordinators move c1 new-c1:7081")

		for id, host := range g.hosts {
			g.change("move", id, host, http.StatusOK, "")
		}
		g.change("add", "c4", "c4", http.StatusOK, "")
	})
}

func TestEvenGroupIsNotBootstrapped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 2)
		g.Start("c1")
		if _, err := g.TryStart("c2"); err == nil || !strings.Contains(err.Error(), "odd number") {
			t.Errorf("got error %v, want one about the number of members", err)
		}
	})
}

func TestMembersAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGrowingGroup(t, 7)
		g.add("c8")
		g.change("add", "c9", "c9", http.StatusConflict, "already has the maximum")
	})
}
