// Package protocol defines the messages between coordinators, nodes and followers of the
// partition map. The coordinators and package mapclient use it to encode and decode them, while
// package transport provides the connections. DESIGN.md lists the messages.
//
// This package is not a supported API: it may change in any release.
package protocol

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrMalformed means that the bytes are not a message of this protocol, or that the sender may not
// send the message.
var ErrMalformed = errors.New("malformed message")

// Message is a value of one of this package's message types. The order of a message's fields defines
// its encoding, so new fields must be added at the end.
type Message interface{ isMessage() }

// messages maps the kind numbers on the wire to the types of the messages.
var messages = pack.Kinds[Message]{
	1:  Heartbeat{},
	2:  Follow{},
	3:  MapSnapshot{},
	4:  MapDelta{},
	5:  Chunk{},
	6:  Keepalive{},
	7:  Register{},
	8:  SetMetadataRequest{},
	9:  ProposeChanges{},
	10: CopyHints{},
	11: AdminRequest{},
	12: RecoverPartitionRequest{},
	13: RecoverMapRequest{},
	// Kind 14 is retired, and must not be reused.
	15: TimedRequest{},
	16: ForwardedRequest{},
	17: DiscoveryRequest{},
	18: DiscoveryResponse{},
	19: Reply{},
	20: RenewOwnership{},
	21: ConfirmTerm{},
	22: RBACPolicyVersion{},
	23: RBACPolicy{},
	24: ChangeRBACPolicyRequest{},
	25: CoordinatorReport{},
	26: RecordBackupRequest{},
	27: RecordDeletionsRequest{},
	28: RecordStandbyRequest{},
}

func (Heartbeat) isMessage()               {}
func (Follow) isMessage()                  {}
func (MapSnapshot) isMessage()             {}
func (MapDelta) isMessage()                {}
func (Chunk) isMessage()                   {}
func (Keepalive) isMessage()               {}
func (Register) isMessage()                {}
func (SetMetadataRequest) isMessage()      {}
func (RecordBackupRequest) isMessage()     {}
func (RecordDeletionsRequest) isMessage()  {}
func (RecordStandbyRequest) isMessage()    {}
func (ProposeChanges) isMessage()          {}
func (CopyHints) isMessage()               {}
func (AdminRequest) isMessage()            {}
func (RecoverPartitionRequest) isMessage() {}
func (RecoverMapRequest) isMessage()       {}
func (TimedRequest) isMessage()            {}
func (ForwardedRequest) isMessage()        {}
func (DiscoveryRequest) isMessage()        {}
func (DiscoveryResponse) isMessage()       {}
func (Reply) isMessage()                   {}
func (RenewOwnership) isMessage()          {}
func (ConfirmTerm) isMessage()             {}
func (RBACPolicyVersion) isMessage()       {}
func (RBACPolicy) isMessage()              {}
func (ChangeRBACPolicyRequest) isMessage() {}
func (CoordinatorReport) isMessage()       {}

// Encode is EncodeAt for a message that is the same at all cluster versions.
func Encode(m Message) []byte { return EncodeAt(partition.FirstClusterVersion, m) }

// EncodeAt returns the message in the format of a cluster version. Two equal messages have equal encodings.
func EncodeAt(clusterVersion partition.ClusterVersion, m Message) []byte {
	if needsVersion4(m) {
		clusterVersion = max(clusterVersion, partition.ClusterVersion4)
	}
	if needsVersion5(m) {
		clusterVersion = max(clusterVersion, partition.ClusterVersion5)
	}

	b := messages.Append(pack.Begin(clusterVersion), m)

	// The change is an interface value, so it follows the message with a kind of its own.
	if m, ok := m.(ChangeRBACPolicyRequest); ok {
		b = pack.RBACPolicyChanges.Append(b, m.Change)
	}
	return b
}

// needsVersion4 reports whether an earlier format would drop a part of an RBAC policy or change. Policies travel
// independently of the map, so their content selects the format.
func needsVersion4(m Message) bool {
	switch m := m.(type) {
	case RBACPolicy:
		return m.Policy.NeedsVersion4()
	case ChangeRBACPolicyRequest:
		return access.NeedsVersion4(m.Change)
	}
	return false
}

// needsVersion5 reports whether an earlier format would drop a part of a request. A coordinator that forwards the
// request may not know yet that the cluster version was raised.
func needsVersion5(m Message) bool {
	switch m := m.(type) {
	case AdminRequest:
		return m.Settings.BackupChange != nil
	case ChangeRBACPolicyRequest:
		return access.IsIfAbsent(m.Change)
	}
	return false
}

// Decode returns the message that b encodes. The message does not alias b. The error wraps
// ErrMalformed, and a *partition.ClusterVersionError if this binary is too old.
func Decode(b []byte) (Message, error) {
	d := pack.NewDecoder(b)
	m := messages.Read(d)
	if change, ok := m.(ChangeRBACPolicyRequest); ok {
		change.Change = pack.RBACPolicyChanges.Read(d)
		m = change
	}

	if err := d.Finish(); err != nil {
		return nil, fmt.Errorf("%w of %d bytes: %w", ErrMalformed, len(b), err)
	}
	if err := validate(m); err != nil {
		return nil, fmt.Errorf("%w: %T: %w", ErrMalformed, m, err)
	}
	return m, nil
}

// validate checks the values of this package. Package pack checks those of the map and the RBAC policy.
func validate(m Message) error {
	switch m := m.(type) {
	case nil:
		return errors.New("no kind of message")
	case Heartbeat:
		if sizes := len(m.Report.Load.LargestReplicas); sizes > liveness.MaxLargestReplicas {
			return fmt.Errorf("%d sizes of replicas: want at most %d", sizes, liveness.MaxLargestReplicas)
		}
		if len(m.Report.Notices) > liveness.MaxNotices {
			return fmt.Errorf("%d notices: want at most %d", len(m.Report.Notices), liveness.MaxNotices)
		}
	case MapSnapshot:
		if m.Map == nil {
			return errors.New("no map")
		}
	case Chunk:
		return m.validate()
	case Register:
		// The leader writes the list to the Raft log, where an empty element takes five times as much space.
		if len(m.Replicas) > partition.MaxPartitions {
			return fmt.Errorf("%d replicas: want at most %d", len(m.Replicas), partition.MaxPartitions)
		}
	case CopyHints:
		for _, h := range m.List {
			if err := checkEnum("kind of hint", h.Kind, CopyFinished); err != nil {
				return err
			}
		}
	case AdminRequest:
		return checkEnum("admin action", m.Action, AdminAction(len(adminActionNames)-1))
	case Reply:
		return checkEnum("reply code", m.Code, UnknownRole)
	case RBACPolicy:
		if m.Policy == nil {
			return errors.New("no RBAC policy")
		}
	case ChangeRBACPolicyRequest:
		if m.Change == nil {
			return errors.New("no change of the RBAC policy")
		}
		if m.TTL < 0 {
			return fmt.Errorf("a ttl of %v", m.TTL)
		}
	}
	return nil
}

// checkEnum rejects all values but those from 1 to last.
func checkEnum[T ~uint8](name string, value, last T) error {
	if value == 0 || value > last {
		return fmt.Errorf("unknown %s %d", name, value)
	}
	return nil
}
