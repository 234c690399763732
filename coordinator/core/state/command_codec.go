package state

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/partition"
)

// Every coordinator must decode a log entry to the same command or stop, because skipping the entry would make its
// map diverge. The number of a kind therefore never changes, and is never reused for another command.
//
// An entry that cannot be decoded would stop all coordinators, and stop them again at each restart. To prevent that,
// EncodeAt decodes each entry before the leader appends it.

// ErrUnknown means that a log entry or a snapshot uses a cluster version or a command that this binary does not know.
// The coordinator must stop.
var ErrUnknown = errors.New("unknown cluster version or command")

// commands maps the kind numbers in the log to the types of the commands.
var commands = pack.Kinds[Command]{
	1:  CreateCluster{},
	2:  RegisterNode{},
	3:  SetMetadata{},
	4:  PlacePartitions{},
	5:  ChangePartitions{},
	6:  FailNode{},
	7:  RecoverPartition{},
	8:  UnsafeRecoverPartition{},
	9:  ConfirmReplicas{},
	10: SetMembership{},
	11: RemoveNode{},
	12: BeginMoves{},
	13: EndMoves{},
	14: SetRebalance{},
	15: NewLineage{},
	16: SetWeight{},
	17: AcceptIncarnation{},
	18: AdminCommand{},
	19: ReportForeignMap{},
	20: RecoverMap{},
	21: ReportRestore{},
	22: ChangeOwners{},
	23: EndOwners{},
	24: ExpireNode{},
	25: PlaceEmpty{},
	26: ChangeRBACPolicy{},
	27: AdoptRBACPolicy{},
	28: RecordEvents{},
	29: RecordCoordinators{},
	30: SetClusterVersion{},
	31: HoldClusterVersion{},
	32: ChangeSettings{},
	33: AdjustMinInSync{},
	34: SetRestore{},
	35: LoseReplicas{},
	36: RecordBackup{},
	37: AcceptLogs{},
	38: RecordDeletions{},
	39: ChangeStandby{},
	40: RecordStandby{},
}

func (CreateCluster) isCommand()          {}
func (RegisterNode) isCommand()           {}
func (SetMetadata) isCommand()            {}
func (PlacePartitions) isCommand()        {}
func (ChangePartitions) isCommand()       {}
func (FailNode) isCommand()               {}
func (LoseReplicas) isCommand()           {}
func (RecoverPartition) isCommand()       {}
func (UnsafeRecoverPartition) isCommand() {}
func (AcceptLogs) isCommand()             {}
func (ConfirmReplicas) isCommand()        {}
func (SetMembership) isCommand()          {}
func (RemoveNode) isCommand()             {}
func (BeginMoves) isCommand()             {}
func (EndMoves) isCommand()               {}
func (SetRebalance) isCommand()           {}
func (NewLineage) isCommand()             {}
func (SetRestore) isCommand()             {}
func (ChangeStandby) isCommand()          {}
func (RecordStandby) isCommand()          {}
func (RecordBackup) isCommand()           {}
func (RecordDeletions) isCommand()        {}
func (SetWeight) isCommand()              {}
func (AcceptIncarnation) isCommand()      {}
func (AdminCommand) isCommand()           {}
func (ReportForeignMap) isCommand()       {}
func (RecoverMap) isCommand()             {}
func (ReportRestore) isCommand()          {}
func (ChangeOwners) isCommand()           {}
func (EndOwners) isCommand()              {}
func (ExpireNode) isCommand()             {}
func (PlaceEmpty) isCommand()             {}
func (ChangeRBACPolicy) isCommand()       {}
func (AdoptRBACPolicy) isCommand()        {}
func (RecordEvents) isCommand()           {}
func (ChangeSettings) isCommand()         {}
func (AdjustMinInSync) isCommand()        {}

// Encode is EncodeAt for the first cluster version.
func Encode(c Command) ([]byte, error) { return EncodeAt(partition.FirstClusterVersion, c) }

// EncodeAt returns the Raft log entry of a command, in the format of a cluster version. Its error wraps ErrInvalid if
// no coordinator could decode the entry.
func EncodeAt(clusterVersion partition.ClusterVersion, c Command) ([]byte, error) {
	if c == nil {
		return nil, fmt.Errorf("encode command: %w: it is nil", ErrInvalid)
	}

	if registration, ok := c.(RegisterNode); ok {
		clusterVersion = max(clusterVersion, registration.Settings.FormatVersion())
	}

	entry := encode(clusterVersion, c)
	if _, err := Decode(entry); err != nil {
		return nil, fmt.Errorf("encode %T: %w: it could not be decoded: %w", c, ErrInvalid, err)
	}
	return entry, nil
}

func encode(clusterVersion partition.ClusterVersion, c Command) []byte {
	if skipsReplaced(c) {
		clusterVersion = max(clusterVersion, partition.ClusterVersion5)
	}
	return appendCommand(pack.Begin(formatFor(policyIn(c), clusterVersion)), c)
}

// appendCommand appends a command, and then the command or the change that it contains.
func appendCommand(b []byte, c Command) []byte {
	b = commands.Append(b, c)
	switch c := c.(type) {
	case AdminCommand:
		return appendCommand(b, c.Command)
	case ChangeRBACPolicy:
		return pack.RBACPolicyChanges.Append(b, c.Change)
	}
	return b
}

// Decode returns the command of a Raft log entry. The command does not alias the entry's memory.
func Decode(entry []byte) (Command, error) {
	d := pack.NewDecoder(entry)
	c := readCommand(d)
	if admin, ok := c.(AdminCommand); ok {
		admin.Command = readCommand(d)
		c = admin
	}
	if err := finishDecoding(d); err != nil {
		return nil, fmt.Errorf("decode log entry of %d bytes: %w", len(entry), err)
	}

	if err := validateCommand(c); err != nil {
		return nil, fmt.Errorf("decode log entry with %T: %w", c, err)
	}
	return c, nil
}

// readCommand reads a command, including the change that follows a ChangeRBACPolicy.
func readCommand(d *pack.Decoder) Command {
	c := commands.Read(d)
	if change, ok := c.(ChangeRBACPolicy); ok {
		change.Change = pack.RBACPolicyChanges.Read(d)
		return change
	}
	return c
}

// finishDecoding returns the decoder's error, which wraps ErrUnknown if the data was written by a newer release.
func finishDecoding(d *pack.Decoder) error {
	err := d.Finish()
	if errors.As(err, new(*partition.ClusterVersionError)) || errors.Is(err, pack.ErrUnknownKind) {
		return fmt.Errorf("%w: %w", ErrUnknown, err)
	}
	return err
}

// validateCommand checks what the machine relies on. Package pack checks the values of the map and the
// RBAC policy.
func validateCommand(c Command) error {
	switch c := c.(type) {
	case nil:
		return fmt.Errorf("%w: the command is absent", ErrUnknown)
	case AdminCommand:
		if _, nested := c.Command.(AdminCommand); nested {
			return fmt.Errorf("%w: an admin command contains another", ErrInvalid)
		}
		if c.Command != nil {
			return validateCommand(c.Command)
		}
	case SetRebalance:
		return c.Change.ApplyTo(partition.DefaultRebalance).Validate()
	case RecordBackup:
		if r := c.Report; max(len(r.URL), len(r.Made.Name), len(r.Failure)) > partition.MaxBackupText {
			return fmt.Errorf("%w: a text about a backup has more than %d bytes", ErrInvalid, partition.MaxBackupText)
		}
	case RecordDeletions:
		return c.validate()
	case RecordStandby:
		return c.validate()
	case AdjustMinInSync:
		if len(c.Partitions) > MaxAdjustedPartitions {
			return fmt.Errorf("%w: %d partitions: want at most %d",
				ErrInvalid, len(c.Partitions), MaxAdjustedPartitions)
		}
	case ChangeRBACPolicy:
		if c.Change == nil {
			return fmt.Errorf("%w: no change of the RBAC policy", ErrInvalid)
		}
	case AdoptRBACPolicy:
		if c.Policy == nil {
			return fmt.Errorf("%w: no RBAC policy to adopt", ErrInvalid)
		}
	}
	return nil
}
