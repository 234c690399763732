package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/internal/streams"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
)

// previewMapRecovery returns what "holdfast recover map" would do if the given nodes were declared lost.
//
// Coordinators freeze their map when it may be older than the nodes' maps, as after the loss of their data directories.
// The nodes then report the configurations that they have adopted, and the recovery builds a map from those reports.
func (c *Commands) previewMapRecovery(lost []partition.NodeID) adminjson.MapRecovery {
	m := c.FSM.Map()
	frozen := c.FSM.FrozenMap()
	out := adminjson.MapRecovery{
		Frozen:   frozen.IsFrozen(),
		Version:  m.Version,
		Settings: m.Settings,

		// Empty lists must not appear as null in JSON.
		Reported:         []partition.NodeID{},
		Missing:          []partition.NodeID{},
		UnapprovedNodes:  []partition.NodeID{},
		Waiting:          []partition.NodeID{},
		Lost:             append([]partition.NodeID{}, lost...),
		FrozenPartitions: []partition.ID{},
		Partitions:       []adminjson.MapRecoveryPartition{},
	}
	if !out.Frozen {
		return out
	}

	out.Reported, out.Waiting = c.reportingNodes(m, &frozen)
	out.RBACPolicyFrom = c.chooseRBACPolicy(out.Reported, lost).From

	plan, err := c.FSM.PlanRecovery(lost)
	if err != nil {
		out.Problem = err.Error()
		return out
	}
	out.ReportsRevision = plan.ReportsRevision
	out.Missing = plan.MissingNodes
	out.Settings = plan.Settings
	out.UnapprovedNodes = append(out.UnapprovedNodes, plan.UnapprovedNodes...)
	out.Partitions, out.FrozenPartitions = affectedPartitions(&plan)
	return out
}

// reportingNodes returns the nodes whose reports count for the recovery, and those among them that are waiting to
// register, because the map does not name their incarnation. Neither list is nil.
func (c *Commands) reportingNodes(m *partition.Map, frozen *state.FrozenMap) (reported, waiting []partition.NodeID) {
	reported = []partition.NodeID{}
	waiting = []partition.NodeID{}
	policy := c.FSM.RBACPolicy()
	for i := range frozen.Reports {
		node := &frozen.Reports[i].Node
		if policy != nil && policy.IsRevoked(access.NodeSubject(string(node.ID)), "" /* serial */) {
			continue // the report of a revoked node does not count
		}
		reported = append(reported, node.ID)

		known, ok := m.Node(node.ID)
		isRegistered := ok && known.Store == node.Store && known.Incarnation() == node.Incarnation()
		if !isRegistered {
			waiting = append(waiting, node.ID)
		}
	}
	return reported, waiting
}

// affectedPartitions returns the partitions that a plan affects, and those among them that are frozen, because their
// replicas have adopted another configuration than the one in the coordinators' map. Neither list is nil.
func affectedPartitions(plan *state.RecoveryPlan) (affected []adminjson.MapRecoveryPartition, frozen []partition.ID) {
	affected = []adminjson.MapRecoveryPartition{}
	frozen = []partition.ID{}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		isFrozen := !p.Source.Equal(&p.Before)
		if isFrozen {
			frozen = append(frozen, p.After.ID)
		}
		changesReplicas := !slices.Equal(p.Before.Replicas, p.After.Replicas)
		if isFrozen || changesReplicas || p.MayLose != "" {
			affected = append(affected, adminjson.MapRecoveryPartition{
				ID:       p.After.ID,
				Epoch:    p.Before.Epoch,
				Adopted:  p.Source.Epoch,
				Primary:  p.After.Primary,
				Replicas: partition.NodeIDs(p.After.Replicas),
				Learners: partition.NodeIDs(p.After.Learners),
				Eligible: partition.NodeIDs(p.After.Eligible),
				MayLose:  p.MayLose,
			})
		}
	}
	return affected, frozen
}

// recoverMap applies or previews "holdfast recover map" on the leader.
func (c *Commands) recoverMap(ctx context.Context, req protocol.RecoverMapRequest) protocol.Reply {
	op := operation{
		name:        "recover map",
		id:          req.Operation,
		fingerprint: fingerprintOf(protocol.RecoverMapRequest{LostNodes: req.LostNodes}),
	}
	recorded, found, lookUpErr := c.lookUpOperation(&op)

	// The preview depends on the RBAC policies that the nodes offer to the leader. It is computed even for a retried
	// command, because that reply is built from the preview too.
	c.Nodes.WaitForOffers(ctx)
	preview := c.previewMapRecovery(req.LostNodes)
	response := func(recorded state.OperationRecord) any { return completedMapRecovery(preview, recorded) }
	if lookUpErr != nil {
		return raftgroup.ErrorReply(op.name, lookUpErr)
	}
	if found {
		return recordedReply(&op, recorded, response)
	}

	preview.Operation = op.id
	command, planErr := c.planMapRecovery(&req, &preview)
	if !req.Confirmed {
		// A preview lists missing and unapproved nodes instead of failing because of them.
		awaitsNodes := errors.Is(planErr, state.ErrReportsMissing) || errors.Is(planErr, state.ErrOnlyReplica)
		if planErr != nil && !awaitsNodes {
			return failureReply(&op, protocol.Invalid, planErr)
		}
		return okReply(preview.Version, preview)
	}

	recorded, err := c.applyOrReject(ctx, &op, state.AdminCommand{Command: command}, planErr)
	if err != nil {
		return raftgroup.ErrorReply(op.name, err)
	}

	if recorded.Rejected == "" {
		c.log.Warn("map recovered by the operator",
			"version", recorded.Version, "partitions", len(preview.Partitions),
			"lost", preview.Lost, "operation", op.id)
	}
	return recordedReply(&op, recorded, response)
}

// completedMapRecovery turns the preview of a recovery into its result.
func completedMapRecovery(preview adminjson.MapRecovery, recorded state.OperationRecord) adminjson.MapRecovery {
	done := preview
	done.Done = true
	done.Frozen = false
	done.Version = recorded.Version
	done.Operation = recorded.ID
	return done
}

// planMapRecovery returns the state machine's command for a recovery.
func (c *Commands) planMapRecovery(
	req *protocol.RecoverMapRequest, preview *adminjson.MapRecovery,
) (state.Command, error) {
	unknownNodes := c.unknownNodes(req.LostNodes)
	isPreviewOutdated := req.ReportsRevision != 0 && req.ReportsRevision != preview.ReportsRevision
	switch {
	case !preview.Frozen:
		return nil, state.ErrMapNotFrozen
	case preview.Problem != "":
		return nil, errors.New(preview.Problem)
	case len(unknownNodes) > 0:
		return nil, fmt.Errorf("%w: --lost names %s", state.ErrUnknownNode, joinIDs(unknownNodes))
	case isPreviewOutdated:
		return nil, fmt.Errorf("%w: another node has reported; "+
			"look at the new preview with --dry-run, then retry the command", state.ErrStale)
	case len(preview.Missing) > 0:
		return nil, fmt.Errorf("%w: %s; start them, or name each with --lost if its disk is lost "+
			"or its certificate is revoked", state.ErrReportsMissing, joinIDs(preview.Missing))
	case len(preview.UnapprovedNodes) > 0:
		return nil, fmt.Errorf("%w: %s; if its earlier process is permanently stopped, "+
			"and this is its data directory and not a copy, run holdfast recover node; "+
			"otherwise start the node at its known address, or name it with --lost",
			state.ErrOnlyReplica, joinIDs(preview.UnapprovedNodes))
	}

	choice := c.chooseRBACPolicy(preview.Reported, preview.Lost)
	if err := checkRBACPolicyChoice(&choice); err != nil {
		return nil, err
	}
	return state.RecoverMap{
		ReportsRevision: preview.ReportsRevision,
		LostNodes:       req.LostNodes,
		RBACPolicy:      choice.Policy,
	}, nil
}

// chooseRBACPolicy compares the policies of the nodes that have reported and are not lost. A missing policy matters
// only for data nodes with authorization on, because no other server stores one.
func (c *Commands) chooseRBACPolicy(reported, lost []partition.NodeID) streams.RBACPolicyChoice {
	isLost := func(id partition.NodeID) bool { return slices.Contains(lost, id) }
	remaining := slices.DeleteFunc(slices.Clone(reported), isLost)
	choice := c.Nodes.ChooseRBACPolicy(remaining)
	if !c.IsAuthorizing || c.FSM.Map().Application != state.DataNodeApplication {
		choice.Unknown = nil
	}
	return choice
}

// checkRBACPolicyChoice returns an error if the recovery could undo a revocation. A newer policy on a minority of the
// nodes is either the last copy of a change or a forgery, and only the operator knows which.
func checkRBACPolicyChoice(choice *streams.RBACPolicyChoice) error {
	switch {
	case len(choice.Unknown) > 0:
		return fmt.Errorf("the leader has not received the users and tokens of %s; start these nodes and retry, "+
			"or name each with --lost if its disk is lost or its key is stolen", joinIDs(choice.Unknown))
	case len(choice.Newer) == 0:
		return nil
	case choice.Policy == nil: // the coordinators would keep their own policy
		return fmt.Errorf("the coordinators have older users and tokens than %s; "+
			"name a node with --lost if its key is stolen; otherwise retry, and if the error stays, "+
			"start new coordinators with empty directories and --cluster-id", joinIDs(choice.Newer))
	}

	isTrusted := func(id partition.NodeID) bool {
		return !choice.Policy.IsRevoked(access.NodeSubject(string(id)), "" /* serial */)
	}
	if revoked := slices.DeleteFunc(slices.Clone(choice.Newer), isTrusted); len(revoked) > 0 {
		return fmt.Errorf("the newer users and tokens of %s may be forged, "+
			"because their certificates are revoked according to %s; "+
			"stop each revoked node, and name it with --lost", joinIDs(revoked), joinIDs(choice.From))
	}
	return fmt.Errorf("the newest users and tokens are only on %s, and more nodes have older ones: %s; "+
		"stop those of the latter that were replaced or drained earlier, and name them with --lost; "+
		"name a node with --lost if its key is stolen; otherwise compare the nodes' rbac-policy.json, "+
		"because the newest may be forged; only if an admin has made every change in it, "+
		"copy it into the data directories of the other nodes, and restart them",
		joinIDs(choice.Newer), joinIDs(choice.From))
}

// unknownNodes returns those of the lost nodes that appear neither in the map nor in any report.
func (c *Commands) unknownNodes(lost []partition.NodeID) []partition.NodeID {
	all := c.previewMapRecovery(nil /* lost */)
	if all.Problem != "" {
		return nil // the backup is older than the first placement, and names no nodes with replicas
	}
	return slices.DeleteFunc(slices.Clone(lost), func(id partition.NodeID) bool {
		_, known := c.FSM.Map().Node(id)
		return known || slices.Contains(all.Reported, id) || slices.Contains(all.Missing, id)
	})
}
