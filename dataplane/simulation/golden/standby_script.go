package golden

import (
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// standbyScript promotes a standby at the second attempt. It then closes that cluster for a switch, and reopens it.
func standbyScript() []state.Command {
	script := startScript(false)
	create := script[0].(state.CreateCluster)
	create.Application = state.DataNodeApplication
	script[0] = create

	step := func(action partition.StandbyAction, promotion uint64) state.Command {
		return state.ChangeStandby{Mask: 32, Step: partition.StandbyStep{
			Action:    action,
			ClusterID: create.ClusterID,
			Switch:    partition.Switch{Standby: "standby", Promotion: promotion},
			Source:    partition.StandbySource{ClusterID: "source", URL: "/backups"},
			RestoreID: "a",
		}}
	}
	restore := partition.Restore{Backup: "base", ID: "a", Phase: partition.RestoreChecking}
	ready := partition.StandbyProgress{Point: partition.BackupPoint{Chain: "c", Time: 1, Position: 2}, ReadyFor: 2}

	return append(script,
		state.SetRestore{Step: partition.RestoreStep{Restore: restore}, Mask: 16},
		step(partition.StandbyFollow, 0),
		state.RecordStandby{Report: partition.StandbyReport{Node: "n1", Failure: "no mount"}},
		step(partition.StandbySwitch, 1),
		step(partition.StandbyForce, 1), // the standby has no point
		step(partition.StandbyCancel, 1),
		step(partition.StandbyPromote, 2),
		state.RecordStandby{Report: partition.StandbyReport{Node: "n2", Revision: 1, RestoreID: "b", Progress: ready}},
		step(partition.StandbyFinish, 2),
		step(partition.StandbyClose, 1),
		step(partition.StandbyReopen, 1),
		step(partition.StandbyClose, 1), // the switch was cancelled
	)
}
