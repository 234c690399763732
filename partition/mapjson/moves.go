package mapjson

import "github.com/holdfast-io/holdfast/partition"

// Plan is the answer to /v1/plan: the next moves, in their order.
type Plan struct {
	Version uint64           `json:"version"`
	Moves   []partition.Move `json:"moves"`
	// Underway is the number of moves in progress. The plan counts them as completed.
	Underway int  `json:"underway"`
	Paused   bool `json:"paused"`
}

// Progress is the progress of a learner, as its node last reported it. First the learner
// copies the partition's content; the byte counts show how far it is. Then it replicates
// the log; the sequences show how far it is.
type Progress struct {
	CopiedBytes       int64  `json:"copied_bytes"`
	TotalBytes        int64  `json:"total_bytes"` // estimate; 0 unless the content is being copied
	DurableSequence   uint64 `json:"durable_sequence"`
	CommittedSequence uint64 `json:"committed_sequence"`
	WaitReason        string `json:"wait_reason,omitempty"` // why the copy waits, for operators
}

// Move is a move in progress.
type Move struct {
	partition.Move
	// Step is one of the Step constants.
	Step     string   `json:"step"`
	Progress Progress `json:"progress"`
	// StuckReason says why the move makes no progress; "" if it does.
	StuckReason string `json:"stuck_reason,omitempty"`
}

// Moves is the answer to /v1/moves.
type Moves struct {
	Version   uint64                      `json:"version"`
	Rebalance partition.RebalanceSettings `json:"rebalance"`
	Moves     []Move                      `json:"moves"`
	// NoRoom lists the live nodes on whose disks no further copy fits.
	NoRoom []partition.NodeID `json:"no_room,omitempty"`
	// NotReplaced lists the nodes that are away in such numbers that only an operator replaces them.
	NotReplaced []partition.NodeID `json:"not_replaced,omitempty"`
}

// The steps of a move.
const (
	StepCopy     = "copy"      // the incoming replica is not in sync yet
	StepHandOver = "hand over" // the primary hands over to its successor
	StepEnd      = "end"       // the outgoing replica is removed
)

// PlanOf returns the JSON form of a plan.
func PlanOf(m *partition.Map, moves []partition.Move) Plan {
	if moves == nil {
		moves = []partition.Move{}
	}
	return Plan{Version: m.Version, Moves: moves, Underway: len(m.Moves), Paused: m.Rebalance.Paused}
}

// MovesOf returns the JSON form of the moves in progress. progress returns how far a
// learner is.
func MovesOf(m *partition.Map, progress func(partition.ID, partition.NodeID) Progress) Moves {
	out := Moves{Version: m.Version, Rebalance: m.Rebalance, Moves: make([]Move, len(m.Moves))}
	for i := range m.Moves {
		v := Move{Move: m.Moves[i], Step: StepEnd}
		if c, placed := m.Partition(v.Partition); placed {
			switch {
			case v.To != "" && !c.InSync(v.To):
				v.Step, v.Progress = StepCopy, progress(v.Partition, v.To)
			case partition.Successor(&m.Moves[i], c) != "":
				v.Step = StepHandOver
			}
		}
		out.Moves[i] = v
	}
	return out
}
