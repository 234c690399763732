package golden

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// dataNodeScript is like startScript, for a cluster of data nodes.
func dataNodeScript() []state.Command {
	script := startScript(false)
	create := script[0].(state.CreateCluster)
	create.Application = state.DataNodeApplication
	script[0] = create
	return script
}

func standbyStep(action partition.StandbyAction, promotion uint64) state.ChangeStandby {
	return state.ChangeStandby{Mask: 32, Step: partition.StandbyStep{
		Action:    action,
		ClusterID: "golden",
		Switch:    partition.Switch{Standby: "standby", Promotion: promotion},
		Source:    partition.StandbySource{ClusterID: "source", URL: "/backups"},
		RestoreID: "a",
	}}
}

func restoreStep(phase partition.RestorePhase) state.Command {
	restore := partition.Restore{Backup: "base", ID: "a", Phase: phase}
	return state.SetRestore{Step: partition.RestoreStep{Restore: restore}, Mask: 16}
}

// followingScript creates a standby that has applied a point, and appends more commands.
func followingScript(more ...state.Command) []state.Command {
	progress := partition.StandbyProgress{Point: partition.BackupPoint{Chain: "c", Time: 1, Position: 2}}
	script := append(dataNodeScript(),
		restoreStep(partition.RestoreChecking),
		standbyStep(partition.StandbyFollow, 0),
		state.RecordStandby{Report: partition.StandbyReport{Node: "n1", Progress: progress}},
	)
	return append(script, more...)
}

// forcedStandbyScript moves a standby to another URL, and opens it without waiting for later points.
func forcedStandbyScript() []state.Command {
	move := standbyStep(partition.StandbyFollow, 0)
	move.Step.Source.URL = "/moved"
	return followingScript(move, standbyStep(partition.StandbyPromote, 1), standbyStep(partition.StandbyForce, 1))
}

// abortedStandbyScript ends a standby without a promotion.
func abortedStandbyScript() []state.Command {
	return followingScript(restoreStep(partition.RestoreAborted))
}

// recoveredStandbyScript makes a standby forget its point, because an unsafe recovery may have lost keys.
func recoveredStandbyScript() []state.Command {
	const epoch = 2 + partition.FenceEpochGap // the restore has begun with a new lineage and a fence
	return followingScript(state.UnsafeRecoverPartition{Partition: 0, Node: "n2", Lineage: secondLineage, Epoch: epoch})
}

// standbyScript promotes a standby at the second attempt. It then closes that cluster for a switch, and reopens it.
func standbyScript() []state.Command {
	ready := partition.StandbyProgress{Point: partition.BackupPoint{Chain: "c", Time: 1, Position: 2}, ReadyFor: 2}

	return append(dataNodeScript(),
		restoreStep(partition.RestoreChecking),
		standbyStep(partition.StandbyFollow, 0),
		state.RecordStandby{Report: partition.StandbyReport{Node: "n1", Failure: "no mount"}},
		standbyStep(partition.StandbySwitch, 1),
		standbyStep(partition.StandbyForce, 1), // the standby has no point
		standbyStep(partition.StandbyCancel, 1),
		standbyStep(partition.StandbyPromote, 2),
		state.RecordStandby{Report: partition.StandbyReport{Node: "n2", Revision: 1, RestoreID: "b", Progress: ready}},
		standbyStep(partition.StandbyFinish, 2),
		standbyStep(partition.StandbyClose, 1),
		standbyStep(partition.StandbyReopen, 1),
		standbyStep(partition.StandbyClose, 1), // the switch was cancelled
	)
}
