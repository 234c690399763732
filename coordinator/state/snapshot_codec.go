package state

import (
	"github.com/holdfast-io/holdfast/coordinator/internal/pb"
	"github.com/holdfast-io/holdfast/partition"
)

func (m *Machine) message() *pb.Machine {
	b := &m.bookkeeping
	return &pb.Machine{
		Map: pb.FromMap(m.Map()), History: b.history.hash,
		RecentStamps: pb.Messages(b.history.recentStamps, func(s *partition.Stamp) *pb.Stamp { return pb.FromStamp(*s) }),
		EpochHashes:  pb.Messages(b.epochHashes, epochHashesMessage),
		Unconfirmed:  pb.FromReplicas(b.unconfirmed), Adopted: b.adopted,
		Frozen: frozenMapMessage(&b.frozen), RecoveredVersion: b.recoveredVersion, LastRestore: logPositionMessage(b.lastRestore), Recreated: b.recreated,
		Overrides: pb.Messages(b.overrides, overrideMessage),
		RetiredStores: pb.Messages(b.retiredStores, func(r *retiredStore) *pb.RetiredStore {
			return &pb.RetiredStore{Node: string(r.node), Store: uint64(r.store), Incarnation: pb.FromIncarnation(&r.incarnation)}
		}),
		RemovedStores:     pb.FromReplicas(b.removedStores),
		Unsettled:         pb.Messages(b.unsettled, unsettledMessage),
		PlanInputsVersion: b.planInputsVersion, LineageMasks: b.lineageMasks,
		Operations: pb.Messages(b.operations, operationMessage),
		Owners:     ownersMessage(b.owners), LastOwnerToken: b.lastOwnerToken,
		Access: pb.FromAccessTable(b.access), SealKey: sealKeyMessage(b.sealKey),
	}
}

func decodeBookkeeping(d *pb.Decoder, m *pb.Machine) bookkeeping {
	return bookkeeping{
		history:     mapHistory{hash: m.GetHistory(), recentStamps: pb.Values(m.GetRecentStamps(), d.Stamp)},
		epochHashes: pb.Values(m.GetEpochHashes(), func(e *pb.EpochHashes) []epochHash { return decodeEpochHashes(d, e) }),
		unconfirmed: d.Replicas(m.GetUnconfirmed()), adopted: m.GetAdopted(),
		frozen: decodeFrozenMap(d, m.GetFrozen()), recoveredVersion: m.GetRecoveredVersion(), lastRestore: decodeLogPosition(m.GetLastRestore()), recreated: m.GetRecreated(),
		overrides: pb.Values(m.GetOverrides(), func(o *pb.Override) Override { return decodeOverride(d, o) }),
		retiredStores: pb.Values(m.GetRetiredStores(), func(r *pb.RetiredStore) retiredStore {
			return retiredStore{node: d.NodeID(r.GetNode()), store: partition.StoreID(r.GetStore()), incarnation: d.Incarnation(r.GetIncarnation())}
		}),
		removedStores:     d.Replicas(m.GetRemovedStores()),
		unsettled:         pb.Values(m.GetUnsettled(), func(u *pb.UnsettledIncarnation) UnsettledIncarnation { return decodeUnsettled(d, u) }),
		planInputsVersion: m.GetPlanInputsVersion(), lineageMasks: m.GetLineageMasks(),
		operations: pb.Values(m.GetOperations(), func(o *pb.Operation) Operation { return decodeOperation(d, o) }),
		owners:     decodeOwners(d, m.GetOwners(), len(m.GetMap().GetPartitions())), lastOwnerToken: m.GetLastOwnerToken(),
		access: d.AccessTable(m.GetAccess()), sealKey: decodeSealKey(d, m.GetSealKey()),
	}
}

func epochHashesMessage(hashes *[]epochHash) *pb.EpochHashes {
	m := &pb.EpochHashes{Epochs: make([]uint64, len(*hashes)), Hashes: make([]uint64, len(*hashes))}
	for i, h := range *hashes {
		m.Epochs[i], m.Hashes[i] = uint64(h.epoch), h.hash
	}
	return m
}

func decodeEpochHashes(d *pb.Decoder, m *pb.EpochHashes) []epochHash {
	hashes := m.GetHashes()
	if len(m.GetEpochs()) != len(hashes) {
		d.Fail("%d hashes for %d epochs", len(hashes), len(m.GetEpochs()))
		return nil
	}
	if len(hashes) == 0 {
		return nil
	}
	out := make([]epochHash, len(hashes))
	for i, epoch := range m.GetEpochs() {
		out[i] = epochHash{epoch: partition.Epoch(epoch), hash: hashes[i]}
	}
	return out
}

func frozenMapMessage(f *FrozenMap) *pb.FrozenMap {
	return &pb.FrozenMap{
		Since: f.Since, ReportsRevision: f.ReportsRevision, HighestVersion: f.HighestVersion,
		Reports: pb.Messages(f.Reports, func(r *RecoveryReport) *pb.RecoveryReport {
			return &pb.RecoveryReport{
				Node: pb.FromNode(&r.Node), Replicas: pb.Messages(r.Replicas, pb.FromStoredReplica), Settings: pb.FromSettings(r.Settings),
				Stateless: r.Stateless, AddressChanged: r.AddressChanged, Approved: r.Approved,
			}
		}),
	}
}

func decodeFrozenMap(d *pb.Decoder, m *pb.FrozenMap) FrozenMap {
	return FrozenMap{
		Since: m.GetSince(), ReportsRevision: m.GetReportsRevision(), HighestVersion: m.GetHighestVersion(),
		Reports: pb.Values(m.GetReports(), func(r *pb.RecoveryReport) RecoveryReport {
			return RecoveryReport{
				Node: d.Node(r.GetNode()), Replicas: pb.Values(r.GetReplicas(), d.StoredReplica), Settings: d.Settings(r.GetSettings()),
				Stateless: r.GetStateless(), AddressChanged: r.GetAddressChanged(), Approved: r.GetApproved(),
			}
		}),
	}
}

func overrideMessage(o *Override) *pb.Override {
	return &pb.Override{
		Index: o.Index, Unsafe: o.Unsafe, Partition: uint32(o.Partition), Replica: pb.FromReplica(o.Replica),
		Epoch: uint64(o.Epoch), Lineage: o.Lineage, Before: pb.FromConfiguration(&o.Before),
	}
}

func decodeOverride(d *pb.Decoder, m *pb.Override) Override {
	return Override{
		Index: m.GetIndex(), Unsafe: m.GetUnsafe(), Partition: partition.ID(m.GetPartition()), Replica: d.Replica(m.GetReplica()),
		Epoch: partition.Epoch(m.GetEpoch()), Lineage: m.GetLineage(), Before: d.Configuration(m.GetBefore()),
	}
}

func unsettledMessage(u *UnsettledIncarnation) *pb.UnsettledIncarnation {
	return &pb.UnsettledIncarnation{
		Node: string(u.Node), Store: uint64(u.Store), PeerAddr: u.PeerAddr,
		Incarnation: pb.FromIncarnation(&u.Incarnation), AcceptedIncarnation: pb.FromIncarnation(&u.AcceptedIncarnation), HighestIncarnation: u.HighestIncarnation,
		Conflicting: u.Conflicting, AddressChanged: u.AddressChanged, Approved: u.Approved,
	}
}

func decodeUnsettled(d *pb.Decoder, m *pb.UnsettledIncarnation) UnsettledIncarnation {
	return UnsettledIncarnation{
		Node: d.NodeID(m.GetNode()), Store: partition.StoreID(m.GetStore()), PeerAddr: m.GetPeerAddr(),
		Incarnation: d.Incarnation(m.GetIncarnation()), AcceptedIncarnation: d.Incarnation(m.GetAcceptedIncarnation()), HighestIncarnation: m.GetHighestIncarnation(),
		Conflicting: m.GetConflicting(), AddressChanged: m.GetAddressChanged(), Approved: m.GetApproved(),
	}
}

func operationMessage(o *Operation) *pb.Operation {
	return &pb.Operation{
		Id: o.ID, Fingerprint: o.Fingerprint, Unfinished: o.Unfinished, RemovedStore: uint64(o.RemovedStore), Refused: o.Refused,
		Version: o.Version, Node: string(o.Node), Membership: pb.Membership(o.Membership), Weight: o.Weight,
		Rebalance: pb.FromRebalance(o.Rebalance), Epoch: uint64(o.Epoch), Note: o.Note,
	}
}

func decodeOperation(d *pb.Decoder, m *pb.Operation) Operation {
	return Operation{
		ID: m.GetId(), Fingerprint: m.GetFingerprint(), Unfinished: m.GetUnfinished(), RemovedStore: partition.StoreID(m.GetRemovedStore()), Refused: m.GetRefused(),
		Version: m.GetVersion(), Node: d.NodeID(m.GetNode()), Membership: d.Membership(m.GetMembership()), Weight: m.GetWeight(),
		Rebalance: d.Rebalance(m.GetRebalance()), Epoch: partition.Epoch(m.GetEpoch()), Note: m.GetNote(),
	}
}
