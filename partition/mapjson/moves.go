package mapjson

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Plan is the response to /v1/plan: the next moves, in their order.
type Plan struct {
	Version uint64           `json:"version"`
	Moves   []partition.Move `json:"moves"`
	// InProgress is the number of moves in progress. The plan counts them as completed.
	InProgress int  `json:"in_progress"`
	Paused     bool `json:"paused"`
	// Obstacles explain why the placement remains unbalanced after the moves.
	Obstacles []string `json:"obstacles,omitempty"`
	// Unplaced lists the partitions that need a new replica but fit on no node.
	Unplaced []partition.Unplaced `json:"unplaced,omitempty"`
}

// Progress is the progress of a learner, as its node last reported it. The byte counts track
// the initial copy of the partition's content, and the sequences track the log replication
// that follows.
type Progress struct {
	CopiedBytes       int64  `json:"copied_bytes"`
	TotalBytes        int64  `json:"total_bytes"` // an estimate, which is 0 unless the content is being copied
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
	// StuckReason explains why the move is not making progress. It is empty otherwise.
	StuckReason string `json:"stuck_reason,omitempty"`
}

// Moves is the response to /v1/moves.
type Moves struct {
	Version   uint64                      `json:"version"`
	Rebalance partition.RebalanceSettings `json:"rebalance"`
	Moves     []Move                      `json:"moves"`
	// IsThrottled means that planned moves wait for the throttle. Only the leader knows that.
	IsThrottled bool `json:"throttled,omitempty"`
	// NoSpace lists the live nodes that lack the disk space for a replica of average size.
	NoSpace []partition.NodeID `json:"no_space,omitempty"`
	// Unplaced lists the partitions that need a new replica but fit on no node. Only the leader knows them.
	Unplaced []partition.Unplaced `json:"unplaced,omitempty"`
	// NotReplaced lists failed nodes that are left for an operator to replace, because too many are down at once.
	NotReplaced []partition.NodeID `json:"not_replaced,omitempty"`
	// Forecast is nil while the coordinator suspects no node.
	Forecast *Forecast `json:"forecast,omitempty"`
}

// Forecast predicts what the rebalancer will do if the suspected nodes stay down.
type Forecast struct {
	Nodes []NodeForecast `json:"nodes"`
	// WriteRepairs counts the partitions that reject writes because of nodes that are not replaced.
	WriteRepairs partition.WriteRepairs `json:"write_repairs"`
}

// NodeForecast is the forecast for one node.
type NodeForecast struct {
	Node    partition.NodeID  `json:"node"`
	Outcome partition.Outcome `json:"outcome"`
	In      Seconds           `json:"in"` // the time until the outcome: what is left of --replace-after
}

// The steps of a move.
const (
	StepCopy     = "copy"      // the incoming replica is not in sync yet
	StepHandOver = "hand over" // the primary hands over to its successor
	StepEnd      = "end"       // the outgoing replica is removed
)

// PlanOf returns the JSON representation of a plan.
func PlanOf(m *partition.Map, e partition.Explanation) Plan {
	moves := e.Moves
	if moves == nil {
		moves = []partition.Move{} // an empty list must be encoded as [], not as null
	}

	return Plan{
		Version:    m.Version,
		Moves:      moves,
		InProgress: len(m.Moves),
		Paused:     m.Rebalance.Paused,
		Obstacles:  e.Obstacles,
		Unplaced:   e.Unplaced,
	}
}

// MovesOf returns the JSON representation of the moves in progress. It calls progress for each
// incoming replica that is not in sync yet.
func MovesOf(m *partition.Map, progress func(partition.ID, partition.NodeID) Progress) Moves {
	out := Moves{Version: m.Version, Rebalance: m.Rebalance, Moves: make([]Move, len(m.Moves))}
	for i := range m.Moves {
		move := Move{Move: m.Moves[i], Step: StepEnd}
		if c, placed := m.Partition(move.Partition); placed {
			switch {
			case move.To != "" && !c.InSync(move.To):
				move.Step = StepCopy
				move.Progress = progress(move.Partition, move.To)
			case partition.Successor(&m.Moves[i], c) != "":
				move.Step = StepHandOver
			}
		}
		out.Moves[i] = move
	}
	return out
}
