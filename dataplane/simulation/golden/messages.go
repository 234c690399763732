package golden

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// samples returns messages between nodes, the numbers of constants in messages, and the commit records of a
// backup. The first word of a name selects the decoder in recode. Because the samples are stored in archives, never
// change one: add another instead.
func samples() map[string][]byte {
	ids := []partition.ID{1, 300}
	tag := entry.ETag{Lineage: 2, Sequence: 3}
	key := []byte("key")
	digest := (&watch.Target{Text: "key", IsKey: true}).Digest()
	put := &entry.Entry{
		Position: entry.Position{Sequence: 4, Epoch: 5},
		Kind:     entry.Put,
		Key:      key,
		Value:    []byte("value"),
	}
	value := &transaction.Value{Lineage: 2, Sequence: 4, Format: "text/plain", ExpiresIn: 5, Data: []byte("value")}
	effect := transaction.Effect{
		OperationResult: transaction.OperationResult{Existed: true, Sum: -2, Value: value},
		Index:           3,
		Writes:          true,
		Size:            5,
	}
	vote := &transaction.Vote{
		FailedCheck: 1,
		Current:     effect,
		Then:        []transaction.Effect{effect},
		Else:        []transaction.Effect{{Rejection: transaction.Overflow, IsOmitted: true}},
	}

	all := map[string][]byte{
		"list of values": wire.AppendListRequest(nil, &listing.Query{
			Prefix:    []byte("a/"),
			Delimiter: []byte("/"),
			After:     []byte("a/b"),
			Values:    true,
			Stale:     true,
			Limit:     4,
			MaxBytes:  5,
		}, ids),
		"list with offsets": wire.AppendListRequest(nil, &listing.Query{
			Prefix:   key,
			Stale:    true,
			Offsets:  true,
			Limit:    4,
			MaxBytes: 5,
		}, ids),
		"list that counts": wire.AppendListRequest(nil, &listing.Query{Count: true, Limit: 1, MaxBytes: 1}, ids),
		"list by database": wire.AppendListRequest(nil, &listing.Query{
			Count:      true,
			ByDatabase: true,
			Limit:      1,
			MaxBytes:   1,
		}, ids),
		"page with databases": wire.AppendPage(nil, &listing.Page{Databases: &database.Sizes{1, 300, 15: 2}}, ids),
		"list of expiring": wire.AppendListRequest(nil, &listing.Query{
			Count:      true,
			ByDatabase: true,
			Expiring:   true,
			Limit:      1,
			MaxBytes:   1,
		}, ids),
		"page with expiring": wire.AppendPage(nil, &listing.Page{
			Databases: &database.Sizes{1, 300},
			Expiring:  &database.Sizes{1: 200},
		}, ids),
		"list of a snapshot": wire.AppendListRequest(nil, &listing.Query{
			Before:       key,
			Reverse:      true,
			OmitsExpired: true,
			Age:          2,
			IsProbe:      true,
			Limit:        1,
			MaxBytes:     1,
			At: &listing.Cut{
				Offsets:   []listing.PartitionOffset{{Partition: 3, Lineage: 4, Sequence: 5, ExpiredUpTo: 6}},
				Exact:     &keyrange.Range{Start: []byte("a"), End: []byte("b")},
				Committed: []entry.TransactionID{{Origin: 1, Incarnation: 2, IncarnationID: 3, Counter: 4}},
			},
		}, ids),
		"page with changes": wire.AppendPage(nil, &listing.Page{
			Offsets: []listing.PartitionOffset{{Partition: 3, Lineage: 4, Sequence: 5, ExpiredUpTo: 6}},
			Changes: listing.Changes{Written: []byte("a"), Locked: []byte("b")},
			Overdue: [][]byte{key},
		}, ids),
		"page with a count": wire.AppendPage(nil, &listing.Page{Count: 300}, ids),
		"page": wire.AppendPage(nil, &listing.Page{
			More:    true,
			Offsets: []listing.PartitionOffset{{Partition: 4, Lineage: 5, Sequence: 6}},
			Items: []listing.Item{
				{Name: []byte("a/"), IsPrefix: true},
				{
					Name:      key,
					ETag:      tag,
					Size:      5,
					HasTTL:    true,
					ExpiresIn: 7,
					Format:    "text/plain",
					Value:     []byte("value"),
				},
				{Name: []byte("large"), ETag: tag, Size: 1 << 20, IsOmitted: true},
			},
		}, ids),
		"poll": wire.AppendPoll(nil, &watch.Poll{
			Wait:       4,
			Partitions: []watch.Followed{{Partition: 5}, {Partition: 6, IsKnown: true, At: watch.Offset(tag)}},
		}),
		"poll that follows": wire.AppendPoll(nil, &watch.Poll{
			Kind:  watch.Follow,
			After: watch.ListPosition{Generation: 2, Count: 3},
			Added: []watch.Digest{digest},
		}),
		"poll that replays": wire.AppendPoll(nil, &watch.Poll{Kind: watch.Replay, Target: digest}),
		"poll that skips":   wire.AppendPoll(nil, &watch.Poll{Kind: watch.Skip, Target: digest}),
		"poll that hurries": wire.AppendPoll(nil, &watch.Poll{Kind: watch.Hurry}),
		"poll for locks":    wire.AppendPoll(nil, &watch.Poll{Kind: watch.Locks}),
		"changes with gaps": wire.AppendPollResult(nil, &watch.PollResult{
			Batches: []watch.Batch{{Skipped: 2, Cost: 3}},
		}),
		"changes": wire.AppendPollResult(nil, &watch.PollResult{Others: ids, Batches: []watch.Batch{
			{Partition: 2, Lineage: 3, Last: 4, IsServing: true, Entries: []*entry.Entry{put}},
			{Partition: 5, IsMissing: true},
		}}),
		"transaction": (&transaction.Transaction{ReturnCurrent: true, Checks: []transaction.Check{
			{Key: key, Condition: transaction.Absent}, {Key: key, Condition: transaction.Exists},
			{Key: key, Condition: transaction.HasETag, ETag: tag},
			{Key: key, Condition: transaction.HasValue, Value: []byte("old")},
		}, Then: []transaction.Op{
			{
				Action:    transaction.Put,
				Key:       key,
				KeepTTL:   true,
				HasFormat: true,
				Format:    "text/plain",
				Value:     []byte("value"),
			},
			{Action: transaction.Delete, Key: key},
			{Action: transaction.Touch, Key: key, TTL: 4},
			{Action: transaction.Increment, Key: key, Delta: -5},
		}, Else: []transaction.Op{{Action: transaction.Get, Key: key}}}).Encode(),
		"result": (&transaction.Result{
			FailedCheck: 1,
			Current:     value,
			Operations:  []transaction.OperationResult{{Existed: true, Sum: -2, Value: value}},
		}).Encode(),
		"result with a rejection": (&transaction.Result{
			FailedCheck: transaction.NoFailedCheck,
			Rejection:   transaction.Overflow,
			Rejected:    3,
		}).Encode(),

		"transaction with bounds": (&transaction.Transaction{Checks: []transaction.Check{
			{Key: key, Condition: transaction.AtLeast, Bound: -1}, {Key: key, Condition: transaction.AtMost, Bound: 300},
		}}).Encode(),

		"vote": vote.Encode(),
		"part": (&transaction.Part{
			Step: entry.Step{
				ID:           entry.TransactionID{Origin: 1, Incarnation: 2, IncarnationID: 3, Counter: 4},
				Home:         5,
				HomeEpoch:    6,
				Timeout:      7,
				Branch:       entry.Else,
				Participants: ids,
			},
			Transaction: transaction.Transaction{Then: []transaction.Op{{Action: transaction.Get, Key: key}}},
			ThenIndexes: []int{8}, MaxValueSize: 9, MayWait: true, Votes: vote,
		}).Encode(),

		"numbers of branches": numbers(entry.Abort, entry.Then, entry.Else),
		"numbers of messages": numbers(replica.Probe, replica.ProbeReply, replica.Fetch, replica.FetchReply,
			replica.Append, replica.Ack, replica.Reject,
			replica.WrongEpoch, replica.ReleasePromise, replica.BeaconMessage, replica.BeaconReplyMessage,
			replica.HashCheck, replica.HashReply, replica.MarkCorrupt),
		"numbers of actions": numbers(replica.Get, replica.Put, replica.Delete, replica.Touch,
			replica.Transact, replica.Remember,
			replica.Inspect, replica.Prepare, replica.Decide, replica.Resolve, replica.Finish, replica.Forget),
		"numbers of outcomes": numbers(replica.Done, replica.Found, replica.NotFound, replica.PreconditionFailed,
			replica.NotPrimary, replica.TimedOut, replica.Unknown,
			replica.Forgotten, replica.StorageFailed, replica.LeaseExpired, replica.Overloaded, replica.DiskFull,
			replica.InProgress, replica.KeyReused, replica.Decided,
			replica.Voted, replica.Aborted, replica.Duplicate),
		"numbers of holds": numbers(replica.HoldNotServing, replica.HoldBusy, replica.HoldOver,
			replica.HoldNoLease, replica.Held),
		"numbers of later holds": numbers(replica.HoldDraining),
		"numbers of rejections": numbers(transaction.NotAnInteger, transaction.Overflow,
			transaction.TooLarge, transaction.WrongType),
		"numbers of turns": {
			turnStep(replica.Put, false), turnStep(replica.TakeTurn, false),
			turnStep(replica.Put, true), turnStep(replica.CancelTurn, false),
		},
		"numbers of later turns": {turnStep(replica.TryTurn, false)},
		"numbers of pressures": numbers(replica.MemoryPressure, replica.DiskPressure,
			replica.LargeValuePressure, replica.LowDiskSpace),
		"numbers of requests": {wire.CaptureRequest, wire.ScriptRequest},
		"numbers of admin actions": numbers(protocol.ActionDrain, protocol.ActionUndrain, protocol.ActionRemove,
			protocol.ActionWeight, protocol.ActionRebalance, protocol.ActionAddCoordinator,
			protocol.ActionRemoveCoordinator, protocol.ActionAcceptStart, protocol.ActionCancelMoves,
			protocol.ActionNewLineage, protocol.ActionFinishUpgrade, protocol.ActionHoldUpgrade,
			protocol.ActionSettings, protocol.ActionRestore, protocol.ActionMoveCoordinator, protocol.ActionStandby),

		"manifest with a commit record": commitRecords(&backup.Manifest{Decisions: entry.Decisions{
			5: {{ID: entry.TransactionID{Origin: 1, Incarnation: 2, IncarnationID: 3, Counter: 4}, Branch: entry.Else}},
		}}),
	}
	maps.Copy(all, replicationSamples())
	return all
}

// commitRecords returns a JSON object that contains only the commit records of a manifest.
func commitRecords(m *backup.Manifest) []byte {
	// The errors need no handling, because the result would then differ from the archived sample and fail the check.
	var fields map[string]json.RawMessage
	encoded, _ := json.Marshal(m)
	_ = json.Unmarshal(encoded, &fields)
	return fmt.Appendf(nil, `{"commit_records":%s}`, fields["commit_records"])
}

// numbers returns one byte for each constant, so that the sample changes if the constants are renumbered.
func numbers[T ~uint8](constants ...T) (b []byte) {
	for _, c := range constants {
		b = append(b, byte(c))
	}
	return b
}

// checkSamples checks that this build encodes the samples as a release did, and decodes them.
func checkSamples(released map[string][]byte) error {
	own := samples()
	for name, b := range released {
		if !bytes.Equal(own[name], b) {
			return fmt.Errorf("%s: the sample is encoded as %x, want %x", name, own[name], b)
		}
		if err := checkMessage(name, b); err != nil {
			return err
		}
	}
	return nil
}

// checkMessage checks that a message keeps its bytes when this build decodes it and encodes it again.
func checkMessage(kind string, b []byte) error {
	if again, err := recode(kind, b); err != nil || !bytes.Equal(again, b) {
		return errors.Join(fmt.Errorf("%s: %x is decoded, and encoded again, as %x", kind, b, again), err)
	}
	return nil
}

// recode decodes a message, and encodes it at the same cluster version. An older process must get the same bytes
// from this build.
func recode(kind string, b []byte) ([]byte, error) {
	switch family, _, _ := strings.Cut(kind, " "); family {
	case "message":
		m, _, err := wire.DecodeMessage(b)
		return wire.AppendMessage(nil, &m), err
	case "operation":
		const now = 0 // any time will do, because the deadline is converted back into a timeout
		op, err := wire.DecodeOperation(b, now)
		return wire.AppendOperation(nil, &op, op.Deadline.Sub(now)), err
	case "response":
		a, err := wire.DecodeResponse(b)
		return wire.AppendResponse(nil, &a), err
	case "list":
		q, partitions, err := wire.DecodeListRequest(b)
		return wire.AppendListRequest(nil, q, partitions), err
	case "page":
		p, others, err := wire.DecodePage(b)
		return wire.AppendPage(nil, &p, others), err
	case "poll":
		p, err := wire.DecodePoll(b)
		return wire.AppendPoll(nil, p), err
	case "changes":
		r, err := wire.DecodePollResult(b)
		return wire.AppendPollResult(nil, r), err
	case "transaction":
		t, err := transaction.Decode(b)
		return t.Encode(), err
	case "result":
		r, err := transaction.DecodeResult(b)
		return r.Encode(), err
	case "vote":
		v, err := transaction.DecodeVote(b)
		return v.Encode(), err
	case "part":
		p, err := transaction.DecodePart(b)
		return p.Encode(), err
	case "manifest":
		var m backup.Manifest
		err := json.Unmarshal(b, &m)
		return commitRecords(&m), err
	case "numbers":
		return b, nil
	case "handshake":
		h, err := protocol.DecodeHandshake(b)
		return h.Encode(), err
	}

	// All other kinds belong to the coordinators' protocol, whose messages begin with their cluster version.
	m, err := protocol.Decode(b)
	if err != nil {
		return nil, err
	}
	return protocol.EncodeAt(partition.ClusterVersion(b[0]), m), nil
}

// turnStep returns the byte that encodes what an operation does with its turn.
func turnStep(action replica.Action, endsTurn bool) byte {
	const offset = 25 // the length of the earlier fields, if all of them are zero
	return wire.AppendOperation(nil, &replica.Operation{Action: action, Turn: replica.Turn{Ends: endsTurn}}, 0)[offset]
}
