package state

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/internal/pb"
	"github.com/holdfast-io/holdfast/partition"
)

// entryVersion is the version of the log entries that this program writes and applies.
// It rises when an older program would apply a command differently.
const entryVersion = 2

// ErrUnknown says that a log entry or a snapshot has a version, or a log entry a
// command, that this program does not know. The coordinator must stop: if it skipped
// the entry, its state would differ from that of the others.
var ErrUnknown = errors.New("unknown version or command")

// Encode returns the Raft log entry of a command. Its error wraps ErrInvalid if no
// coordinator could decode the entry: in the log it would stop all of them.
func Encode(c Command) ([]byte, error) {
	if c == nil {
		return nil, fmt.Errorf("encode command: %w: it is nil", ErrInvalid)
	}
	entry := encode(c)
	if _, err := Decode(entry); err != nil {
		return nil, fmt.Errorf("encode %T: %w: it could not be decoded: %w", c, ErrInvalid, err)
	}
	return entry, nil
}

func encode(c Command) []byte {
	return pb.Marshal(&pb.LogEntry{Version: entryVersion, Command: c.message()})
}

// Decode returns the command of a Raft log entry. It keeps no part of the entry.
func Decode(entry []byte) (Command, error) {
	var m pb.LogEntry
	if err := pb.Unmarshal(entry, &m); err != nil {
		return nil, fmt.Errorf("decode log entry of %d bytes: %w", len(entry), err)
	}
	if m.GetVersion() != entryVersion {
		return nil, fmt.Errorf("decode log entry: %w: it has version %d, this program knows %d; start the version of holdfast that wrote it", ErrUnknown, m.GetVersion(), entryVersion)
	}
	var d pb.Decoder
	c := decodeCommand(&d, m.GetCommand())
	if err := d.Err(); err != nil {
		return nil, fmt.Errorf("decode log entry with %T: %w", c, err)
	}
	return c, nil
}

func decodeCommand(d *pb.Decoder, m *pb.Command) Command {
	switch k := m.GetKind().(type) {
	case *pb.Command_CreateCluster:
		return decodeCreateCluster(d, k.CreateCluster)
	case *pb.Command_RegisterNode:
		return decodeRegisterNode(d, k.RegisterNode)
	case *pb.Command_SetMetadata:
		return decodeSetMetadata(d, k.SetMetadata)
	case *pb.Command_PlacePartitions:
		return PlacePartitions{Configurations: pb.Values(k.PlacePartitions.GetConfigurations(), d.Configuration)}
	case *pb.Command_ChangePartitions:
		return ChangePartitions{Changes: pb.Values(k.ChangePartitions.GetChanges(), d.Change)}
	case *pb.Command_FailNode:
		return decodeFailNode(d, k.FailNode)
	case *pb.Command_RecoverPartition:
		return decodeRecoverPartition(d, k.RecoverPartition)
	case *pb.Command_UnsafeRecoverPartition:
		return decodeUnsafeRecoverPartition(d, k.UnsafeRecoverPartition)
	case *pb.Command_ConfirmReplicas:
		return ConfirmReplicas{Nodes: d.Replicas(k.ConfirmReplicas.GetNodes())}
	case *pb.Command_SetMembership:
		return decodeSetMembership(d, k.SetMembership)
	case *pb.Command_RemoveNode:
		return decodeRemoveNode(d, k.RemoveNode)
	case *pb.Command_BeginMoves:
		return BeginMoves{Version: k.BeginMoves.GetVersion(), Moves: pb.Values(k.BeginMoves.GetMoves(), d.Move)}
	case *pb.Command_EndMoves:
		return EndMoves{Moves: pb.Values(k.EndMoves.GetMoves(), decodeMoveEnd)}
	case *pb.Command_SetRebalance:
		return decodeSetRebalance(d, k.SetRebalance)
	case *pb.Command_SetWeight:
		return SetWeight{Node: d.NodeID(k.SetWeight.GetNode()), Weight: k.SetWeight.GetWeight()}
	case *pb.Command_NewLineage:
		return NewLineage{Mask: k.NewLineage.GetMask()}
	case *pb.Command_AcceptIncarnation:
		return decodeAcceptIncarnation(d, k.AcceptIncarnation)
	case *pb.Command_AdminCommand:
		return decodeAdminCommand(d, k.AdminCommand)
	case *pb.Command_ReportForeignMap:
		return ReportForeignMap{Stamp: d.Stamp(k.ReportForeignMap.GetStamp())}
	case *pb.Command_RecoverMap:
		return RecoverMap{
			ReportsRevision: k.RecoverMap.GetReportsRevision(), LostNodes: d.NodeIDs(k.RecoverMap.GetLostNodes()), Access: d.AccessTable(k.RecoverMap.GetAccess()),
		}
	case *pb.Command_ReportRestore:
		return ReportRestore{LastEntry: decodeLogPosition(k.ReportRestore.GetLastEntry())}
	case *pb.Command_ChangeOwners:
		return decodeChangeOwners(d, k.ChangeOwners)
	case *pb.Command_EndOwners:
		return decodeEndOwners(d, k.EndOwners)
	case *pb.Command_ExpireNode:
		return decodeExpireNode(d, k.ExpireNode)
	case *pb.Command_PlaceEmpty:
		return PlaceEmpty{Configurations: pb.Values(k.PlaceEmpty.GetConfigurations(), d.Configuration)}
	case *pb.Command_ChangeAccess:
		return decodeChangeAccess(d, k.ChangeAccess)
	case *pb.Command_AdoptAccess:
		return decodeAdoptAccess(d, k.AdoptAccess)
	}
	d.Fail("%w: the command is absent, or of a later version of holdfast", ErrUnknown)
	return nil
}

func (c CreateCluster) message() *pb.Command {
	cluster := partition.Cluster{ClusterID: c.ClusterID, Application: c.Application, Settings: c.Settings}
	return &pb.Command{Kind: &pb.Command_CreateCluster{CreateCluster: &pb.CreateCluster{
		Cluster: pb.FromCluster(&cluster), Recreated: c.Recreated,
	}}}
}

func decodeCreateCluster(d *pb.Decoder, m *pb.CreateCluster) CreateCluster {
	cluster := d.Cluster(m.GetCluster())
	return CreateCluster{ClusterID: cluster.ClusterID, Application: cluster.Application, Settings: cluster.Settings, Recreated: m.GetRecreated()}
}

func (c RegisterNode) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_RegisterNode{RegisterNode: &pb.RegisterNode{
		Node: pb.FromNode(&c.Node), Replicas: pb.Messages(c.Replicas, pb.FromStoredReplica), Stateless: c.Stateless,
		MapStamp: pb.FromStamp(c.MapStamp), LiveNodes: pb.FromNodeIDs(c.LiveNodes), Settings: pb.FromSettings(c.Settings),
		AcceptedIncarnation: pb.FromIncarnation(&c.AcceptedIncarnation), LaterIncarnations: pb.Messages(c.LaterIncarnations, pb.FromIncarnation),
		AcceptedMapVersion: c.AcceptedMapVersion, SilentIncarnation: pb.FromIncarnation(&c.SilentIncarnation), StartsEmpty: c.StartsEmpty,
	}}}
}

func decodeRegisterNode(d *pb.Decoder, m *pb.RegisterNode) RegisterNode {
	return RegisterNode{
		Node: d.Node(m.GetNode()), Replicas: pb.Values(m.GetReplicas(), d.StoredReplica), Stateless: m.GetStateless(),
		MapStamp: d.Stamp(m.GetMapStamp()), LiveNodes: d.NodeIDs(m.GetLiveNodes()), Settings: d.Settings(m.GetSettings()),
		AcceptedIncarnation: d.Incarnation(m.GetAcceptedIncarnation()), LaterIncarnations: pb.Values(m.GetLaterIncarnations(), d.Incarnation),
		AcceptedMapVersion: m.GetAcceptedMapVersion(), SilentIncarnation: d.Incarnation(m.GetSilentIncarnation()), StartsEmpty: m.GetStartsEmpty(),
	}
}

func (c SetMetadata) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_SetMetadata{SetMetadata: &pb.SetMetadata{
		Node: string(c.Node), Store: uint64(c.Store), Incarnation: pb.FromIncarnation(&c.Incarnation), Metadata: c.Metadata, Revision: c.Revision,
	}}}
}

func decodeSetMetadata(d *pb.Decoder, m *pb.SetMetadata) SetMetadata {
	return SetMetadata{
		Node: d.NodeID(m.GetNode()), Store: partition.StoreID(m.GetStore()), Incarnation: d.Incarnation(m.GetIncarnation()),
		Metadata: m.GetMetadata(), Revision: m.GetRevision(),
	}
}

func (c PlacePartitions) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_PlacePartitions{PlacePartitions: &pb.PlacePartitions{
		Configurations: pb.Messages(c.Configurations, pb.FromConfiguration),
	}}}
}

func (c ChangePartitions) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_ChangePartitions{ChangePartitions: &pb.ChangePartitions{
		Changes: pb.Messages(c.Changes, pb.FromChange),
	}}}
}

func (c FailNode) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_FailNode{FailNode: &pb.FailNode{
		Node: string(c.Node), IncarnationNumber: c.IncarnationNumber, Changes: pb.Messages(c.Changes, pb.FromChange),
	}}}
}

func decodeFailNode(d *pb.Decoder, m *pb.FailNode) FailNode {
	return FailNode{Node: d.NodeID(m.GetNode()), IncarnationNumber: m.GetIncarnationNumber(), Changes: pb.Values(m.GetChanges(), d.Change)}
}

func (c RecoverPartition) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_RecoverPartition{RecoverPartition: &pb.RecoverPartition{
		Partition: uint32(c.Partition), Node: string(c.Node), Epoch: uint64(c.Epoch),
	}}}
}

func decodeRecoverPartition(d *pb.Decoder, m *pb.RecoverPartition) RecoverPartition {
	return RecoverPartition{Partition: partition.ID(m.GetPartition()), Node: d.NodeID(m.GetNode()), Epoch: partition.Epoch(m.GetEpoch())}
}

func (c UnsafeRecoverPartition) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_UnsafeRecoverPartition{UnsafeRecoverPartition: &pb.UnsafeRecoverPartition{
		Partition: uint32(c.Partition), Node: string(c.Node), Lineage: c.Lineage, Epoch: uint64(c.Epoch),
	}}}
}

func decodeUnsafeRecoverPartition(d *pb.Decoder, m *pb.UnsafeRecoverPartition) UnsafeRecoverPartition {
	return UnsafeRecoverPartition{
		Partition: partition.ID(m.GetPartition()), Node: d.NodeID(m.GetNode()), Lineage: m.GetLineage(), Epoch: partition.Epoch(m.GetEpoch()),
	}
}

func (c ConfirmReplicas) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_ConfirmReplicas{ConfirmReplicas: &pb.ConfirmReplicas{Nodes: pb.FromReplicas(c.Nodes)}}}
}

func (c SetMembership) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_SetMembership{SetMembership: &pb.SetMembership{
		Node: string(c.Node), Store: uint64(c.Store), IncarnationNumber: c.IncarnationNumber,
		PreviousMembership: pb.Membership(c.PreviousMembership), Membership: pb.Membership(c.Membership),
	}}}
}

func decodeSetMembership(d *pb.Decoder, m *pb.SetMembership) SetMembership {
	return SetMembership{
		Node: d.NodeID(m.GetNode()), Store: partition.StoreID(m.GetStore()), IncarnationNumber: m.GetIncarnationNumber(),
		PreviousMembership: d.Membership(m.GetPreviousMembership()), Membership: d.Membership(m.GetMembership()),
	}
}

func (c SetWeight) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_SetWeight{SetWeight: &pb.SetWeight{Node: string(c.Node), Weight: c.Weight}}}
}

func (c RemoveNode) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_RemoveNode{RemoveNode: &pb.RemoveNode{
		Node: string(c.Node), Store: uint64(c.Store), IncarnationNumber: c.IncarnationNumber, Membership: pb.Membership(c.Membership),
		DiskLost: c.DiskLost, LiveNodes: pb.FromNodeIDs(c.LiveNodes),
	}}}
}

func decodeRemoveNode(d *pb.Decoder, m *pb.RemoveNode) RemoveNode {
	return RemoveNode{
		Node: d.NodeID(m.GetNode()), Store: partition.StoreID(m.GetStore()), IncarnationNumber: m.GetIncarnationNumber(), Membership: d.Membership(m.GetMembership()),
		DiskLost: m.GetDiskLost(), LiveNodes: d.NodeIDs(m.GetLiveNodes()),
	}
}

func (c BeginMoves) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_BeginMoves{BeginMoves: &pb.BeginMoves{
		Version: c.Version, Moves: pb.Messages(c.Moves, pb.FromMove),
	}}}
}

func (c EndMoves) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_EndMoves{EndMoves: &pb.EndMoves{
		Moves: pb.Messages(c.Moves, func(e *MoveEnd) *pb.MoveEnd {
			return &pb.MoveEnd{Partition: uint32(e.Partition), StartVersion: e.StartVersion, Cancel: e.Cancel, Reason: e.Reason}
		}),
	}}}
}

func decodeMoveEnd(m *pb.MoveEnd) MoveEnd {
	return MoveEnd{Partition: partition.ID(m.GetPartition()), StartVersion: m.GetStartVersion(), Cancel: m.GetCancel(), Reason: m.GetReason()}
}

func (c SetRebalance) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_SetRebalance{SetRebalance: &pb.SetRebalance{Change: pb.FromRebalanceChange(c.Change)}}}
}

func decodeSetRebalance(d *pb.Decoder, m *pb.SetRebalance) SetRebalance {
	change := d.RebalanceChange(m.GetChange())
	if err := change.ApplyTo(partition.DefaultRebalance).Validate(); err != nil {
		d.Fail("%w", err)
	}
	return SetRebalance{Change: change}
}

func (c NewLineage) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_NewLineage{NewLineage: &pb.NewLineage{Mask: c.Mask}}}
}

func (c AcceptIncarnation) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_AcceptIncarnation{AcceptIncarnation: &pb.AcceptIncarnation{
		Node: string(c.Node), Store: uint64(c.Store),
		Incarnation: pb.FromIncarnation(&c.Incarnation), AcceptedIncarnation: pb.FromIncarnation(&c.AcceptedIncarnation),
	}}}
}

func decodeAcceptIncarnation(d *pb.Decoder, m *pb.AcceptIncarnation) AcceptIncarnation {
	return AcceptIncarnation{
		Node: d.NodeID(m.GetNode()), Store: partition.StoreID(m.GetStore()),
		Incarnation: d.Incarnation(m.GetIncarnation()), AcceptedIncarnation: d.Incarnation(m.GetAcceptedIncarnation()),
	}
}

func (c AdminCommand) message() *pb.Command {
	m := &pb.AdminCommand{
		Id: c.ID, Fingerprint: c.Fingerprint, Refused: c.Refused, Unfinished: c.Unfinished, RemovedStore: uint64(c.RemovedStore),
		Node: string(c.Node), Partition: uint32(c.Partition), Note: c.Note,
	}
	if c.Command != nil {
		m.Command = c.Command.message()
	}
	return &pb.Command{Kind: &pb.Command_AdminCommand{AdminCommand: m}}
}

func decodeAdminCommand(d *pb.Decoder, m *pb.AdminCommand) AdminCommand {
	c := AdminCommand{
		ID: m.GetId(), Fingerprint: m.GetFingerprint(), Refused: m.GetRefused(), Unfinished: m.GetUnfinished(), RemovedStore: partition.StoreID(m.GetRemovedStore()),
		Node: d.NodeID(m.GetNode()), Partition: partition.ID(m.GetPartition()), Note: m.GetNote(),
	}
	if m.GetCommand().GetAdminCommand() != nil {
		d.Fail("%w: an admin command contains another", ErrInvalid)
		return c
	}
	if m.GetCommand() != nil {
		c.Command = decodeCommand(d, m.GetCommand())
	}
	return c
}

func (c ReportForeignMap) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_ReportForeignMap{ReportForeignMap: &pb.ReportForeignMap{Stamp: pb.FromStamp(c.Stamp)}}}
}

func (c RecoverMap) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_RecoverMap{RecoverMap: &pb.RecoverMap{
		ReportsRevision: c.ReportsRevision, LostNodes: pb.FromNodeIDs(c.LostNodes), Access: pb.FromAccessTable(c.Access),
	}}}
}

func (c ReportRestore) message() *pb.Command {
	return &pb.Command{Kind: &pb.Command_ReportRestore{ReportRestore: &pb.ReportRestore{LastEntry: logPositionMessage(c.LastEntry)}}}
}

func logPositionMessage(p LogPosition) *pb.LogPosition {
	return &pb.LogPosition{Term: p.Term, Index: p.Index}
}

func decodeLogPosition(m *pb.LogPosition) LogPosition {
	return LogPosition{Term: m.GetTerm(), Index: m.GetIndex()}
}
