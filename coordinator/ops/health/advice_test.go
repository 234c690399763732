package health

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

var destructiveCommand = regexp.MustCompile(`--lost|holdfast recover (partition|node n[1-5])`)

// Each situation of findingCases is diagnosed again by a server that does not know which nodes run.
func TestNoDestructiveAdviceFromUnknownState(t *testing.T) {
	t.Parallel()
	for doubt, forget := range map[string]func(*scene){
		"the leader is new": func(s *scene) {
			for i := range s.leader.Nodes {
				s.leader.Nodes[i].State = mapjson.NodeUnknown
				s.leader.Nodes[i].Reason = mapjson.StateReason{Code: mapjson.ReasonNoHeartbeat, Text: "no heartbeat yet"}
			}
		},
		"no coordinator responds": func(s *scene) {
			s.coordinators = map[string]response[CoordinatorReport]{"c1": {err: errors.New("connection refused")}}
			s.unreachable = append(s.unreachable, "n4")
		},
		"only this server misses a node": func(s *scene) {
			s.leader.Unsettled = nil
			s.leader.Nodes = mapjson.NodesOf(s.m, func(partition.NodeID) mapjson.NodeState { return mapjson.NodeLive }).Nodes
			s.unreachable = append(s.unreachable, s.m.Nodes[len(s.m.Nodes)-1].ID)
		},
	} {
		for name, c := range findingCases {
			s := healthyScene()
			c.change(s)
			if len(s.m.Nodes) == 0 {
				continue
			}

			forget(s)
			for _, f := range diagnose(&s.facts).Findings {
				if text := sentences(f.Detail, f.ToDo, f.Wait); destructiveCommand.MatchString(text) {
					t.Errorf("%s, and %s: %s has the advice %q", name, doubt, f.Code, text)
				}
			}
		}
	}
}

func TestNodeWithHeartbeatsIsNotGivenUp(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	s.kill(4)
	s.node(4).Reason = mapjson.StateReason{Text: "it has not applied the newest map for over 1s"}
	if f := diagnose(&s.facts).Findings[0]; f.Code != "node-down" || destructiveCommand.MatchString(f.ToDo) {
		t.Errorf("got %+v, want node-down without destructive advice", f)
	}
}

func TestUnknownNodesCauseNoEvent(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	s.node(2).State = mapjson.NodeUnknown
	if got := findingsToRecord(&s.facts); len(got) > 0 {
		t.Errorf("got %+v, want nothing to record", got)
	}
}

func TestNodesAreInNaturalOrder(t *testing.T) {
	t.Parallel()
	s := healthyScene()
	s.m.Nodes = slices.Insert(s.m.Nodes, 1, partition.Node{ID: "n10"}) // the map sorts by bytes
	s.unreachable = []partition.NodeID{"n10", "n2"}

	d := diagnose(&s.facts)
	var ids []partition.NodeID
	for i := range d.Nodes {
		ids = append(ids, d.Nodes[i].ID)
	}
	if got := fmt.Sprint(ids); got != "[n1 n2 n3 n4 n10]" {
		t.Errorf("got the nodes %s", got)
	}
	if title := d.Findings[0].Title; !strings.Contains(title, "n2 and n10") {
		t.Errorf("got %q, want n2 before n10", title)
	}

	if got := list([]string{"n10", "n9"}); got != "n9 and n10" {
		t.Errorf("got %q", got)
	}
}
