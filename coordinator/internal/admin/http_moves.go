package admin

import (
	"encoding/json"
	"net/http"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// planKey identifies a plan's input. Because the nodes' health can change while the map does not, a cached plan is
// valid for only one second.
type planKey struct {
	forMap weak.Pointer[partition.Map]
	second int64
}

// getPlan returns the planned moves, with reasons.
func (s *Server) getPlan(w http.ResponseWriter, _ *http.Request) {
	m := s.FSM.Map()
	key := planKey{forMap: weak.Make(m), second: int64(s.Scope.Now() / time.Second)}
	body := s.responses.plan.Get(key, func() []byte {
		plan := partition.Explain(m, s.Rebalancer.PlanState().Options)
		return httpguard.MarshalJSON(mapjson.PlanOf(m, plan))
	})
	writeJSON(w, json.RawMessage(body))
}

// getMoves returns the moves under way, with their progress.
func (s *Server) getMoves(w http.ResponseWriter, _ *http.Request) { writeJSON(w, s.moves(s.FSM.Map())) }

// moves describes the moves under way, and forecasts what will happen to the replicas of nodes that stay down.
func (s *Server) moves(m *partition.Map) mapjson.Moves {
	moves := mapjson.MovesOf(m, s.learnerProgress)
	planState := s.Rebalancer.PlanState()
	moves.IsThrottled = planState.IsThrottled
	moves.NoSpace = planState.NoSpace
	moves.Unplaced = planState.Unplaced

	if len(planState.Down) > 0 {
		moves.Forecast = &mapjson.Forecast{WriteRepairs: planState.WriteRepairs(m)}
	}
	for _, n := range planState.Down {
		forecast := mapjson.NodeForecast{Node: n.Node, Outcome: n.Outcome, In: mapjson.Seconds(n.In)}
		moves.Forecast.Nodes = append(moves.Forecast.Nodes, forecast)
		isDue := n.In == 0
		if n.Outcome == partition.OutcomeLargeLoss && isDue {
			moves.NotReplaced = append(moves.NotReplaced, n.Node)
		}
	}

	for i := range moves.Moves {
		moves.Moves[i].StuckReason = planState.StuckMoves[moves.Moves[i].Partition]
	}
	return moves
}

// learnerProgress returns the progress that a learner's node has reported.
func (s *Server) learnerProgress(id partition.ID, node partition.NodeID) mapjson.Progress {
	n, known := s.FSM.Map().Node(node)
	if !known {
		return mapjson.Progress{}
	}

	report := s.Detector.Report(n)
	var p mapjson.Progress
	for _, l := range report.Learners {
		if l.Partition == id {
			p = mapjson.Progress{
				DurableSequence:   l.DurableSequence,
				CommittedSequence: l.CommittedSequence,
				CopiedBytes:       l.CopiedBytes,
				TotalBytes:        l.TotalBytes,
			}
		}
	}
	if report.Load.DiskFull {
		p.WaitReason = "waits for free disk space on " + string(node)
	}
	return p
}
