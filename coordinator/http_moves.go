package coordinator

import (
	"encoding/json"
	"net/http"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// cachedResponses are the responses that are expensive to compute for a large map.
type cachedResponses struct {
	partitions httpguard.ResponseCache[weak.Pointer[partition.Map]]
	plan       httpguard.ResponseCache[planKey]
}

// planKey identifies a plan's input. The nodes' health changes without the map, so a plan is valid
// for one second.
type planKey struct {
	forMap weak.Pointer[partition.Map]
	second int64
}

// getPlan returns the planned moves, with reasons.
func (c *Coordinator) getPlan(w http.ResponseWriter, _ *http.Request) {
	m := c.fsm.Map()
	key := planKey{weak.Make(m), int64(c.scope.Now() / time.Second)}
	writeJSON(w, json.RawMessage(c.responses.plan.Get(key, func() []byte {
		return mustMarshal(mapjson.PlanOf(m, partition.Plan(m, c.loops.Outlook().Options)))
	})))
}

// getMoves returns the moves under way, with their progress.
func (c *Coordinator) getMoves(w http.ResponseWriter, _ *http.Request) {
	moves := mapjson.MovesOf(c.fsm.Map(), c.learnerProgress)
	outlook := c.loops.Outlook()
	moves.NoRoom, moves.NotReplaced = outlook.NoRoom, outlook.NotReplaced
	for i := range moves.Moves {
		moves.Moves[i].StuckReason = outlook.StuckMoves[moves.Moves[i].Partition]
	}
	writeJSON(w, moves)
}

// learnerProgress returns the progress that a learner's node has reported.
func (c *Coordinator) learnerProgress(id partition.ID, node partition.NodeID) mapjson.Progress {
	n, known := c.fsm.Map().Node(node)
	if !known {
		return mapjson.Progress{}
	}
	report := c.detector.Report(n)
	var p mapjson.Progress
	for _, l := range report.Learners {
		if l.Partition == id {
			p = mapjson.Progress{DurableSequence: l.DurableSequence, CommittedSequence: l.CommittedSequence, CopiedBytes: l.CopiedBytes, TotalBytes: l.TotalBytes}
		}
	}
	if report.Load.DiskFull {
		p.WaitReason = "waits for free disk space on " + string(node)
	}
	return p
}
