package golden

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
)

// replicationSamples returns messages whose fields have different values. The simulator's messages are not enough: one
// function encodes and decodes each of them, so they keep their bytes even if two fields have swapped places.
func replicationSamples() map[string][]byte {
	configuration := &partition.Configuration{
		ID:          1,
		Epoch:       2,
		Lineage:     3,
		Primary:     "n1",
		MinInSync:   4,
		Replicas:    []partition.Replica{{Node: "n1", Store: 5}},
		Learners:    []partition.Replica{{Node: "n2", Store: 6}},
		Eligible:    []partition.Replica{{Node: "n3", Store: 7}},
		Unavailable: []partition.Replica{{Node: "n4", Store: 8}},
	}
	message := func(m replica.Message) []byte {
		m.ClusterVersion = partition.FirstClusterVersion
		return wire.AppendMessage(nil, &m)
	}

	const timeout = 16
	return map[string][]byte{
		"message with entries": message(replica.Message{
			Kind:          replica.Append,
			Partition:     9,
			Epoch:         10,
			Configuration: configuration,
			First:         11,
			Committed:     12,
			Mismatch:      true,
			Logged:        13,
			Previous:      entry.Position{Sequence: 14, Epoch: 15},
			Last:          entry.Position{Sequence: 16, Epoch: 17},
			Entries: rareEntries(&entry.Entry{
				ClusterVersion: partition.FirstClusterVersion,
				Position:       entry.Position{Sequence: 20, Epoch: 18},
				LoggedAt:       19,
			}),
		}),
		"message with a hash": message(replica.Message{Kind: replica.HashReply, Hash: 1}),
		"message with a beacon": message(replica.Message{Kind: replica.BeaconMessage, Beacon: &replica.Beacon{
			ID:        1,
			Lease:     2,
			LastReply: 3,
			SentAt:    4,
			Claims: []replica.Claim{{
				Partition:     5,
				Epoch:         6,
				Configuration: configuration,
				Grant:         7,
				LoggedOrigin:  8,
			}},
		}}),
		"message with a beacon's reply": message(replica.Message{
			Kind: replica.BeaconReplyMessage,
			Reply: &replica.BeaconReply{
				ID:           3,
				Backpressure: 2,
				Starting:     true,
				Rejected:     []replica.RejectedClaim{{Partition: 4, Configuration: configuration}},
			},
		}),
		"message with a slowdown": wire.AppendMessage(nil, &replica.Message{
			Kind:           replica.BeaconReplyMessage,
			ClusterVersion: partition.ClusterVersion3,
			Reply: &replica.BeaconReply{
				ID:           3,
				Backpressure: replica.DiskPressure.WithSlowdown(replica.MaxSlowdown - 1),
			},
		}),
		"operation": wire.AppendOperation(nil, &replica.Operation{
			Action:     replica.Put,
			Partition:  3,
			Epoch:      4,
			LowestOpen: 5,
			Attempt:    6,
			Write: replica.Write{
				TTL:       7,
				Condition: replica.Condition{IfMatch: []entry.ETag{{Lineage: 14, Sequence: 15}}, IfNoneMatchAny: true},
				Format:    "text/plain",
				Value:     []byte("value"),
			},
			MaxValueSize: 8,
			Request:      entry.RequestID{Origin: 9, Incarnation: 10, IncarnationID: 11, Counter: 12},
			Turn:         replica.Turn{ID: 13, Ends: true},
			Idempotency:  sampleIdempotency(),
			Key:          []byte("key"),
		}, timeout),
		"response": wire.AppendResponse(nil, &replica.Response{
			Outcome:       replica.Found,
			Partition:     3,
			Epoch:         4,
			Lineage:       5,
			Configuration: configuration,
			Replicas:      6,
			OmittedSize:   7,
			ExpiresIn:     8,
			Result:        entry.Result{Sequence: 9, Existed: true, Details: "details"},
			Format:        "text/plain",
			Value:         []byte("value"),
		}),
		"response for a locked key": wire.AppendResponse(nil, &replica.Response{
			Outcome:  replica.TimedOut,
			IsLocked: true,
		}),
	}
}

func sampleIdempotency() *entry.Idempotency {
	return &entry.Idempotency{ID: entry.IdempotencyID{1}, Fingerprint: entry.Fingerprint{2}}
}

// rareEntries continues a log with the kinds of entries that a schedule may lack, leaving a lock and a commit record
// behind. The entries are part of an archived sample, so they must never change.
func rareEntries(last *entry.Entry) []*entry.Entry {
	step := func(counter uint64, branch entry.Branch) entry.Step {
		id := entry.TransactionID{Origin: 5, Incarnation: 6, IncarnationID: 7, Counter: counter}
		return entry.Step{ID: id, Home: 8, HomeEpoch: 9, Timeout: 10, Branch: branch, Participants: []partition.ID{11}}
	}
	key := []byte("locked")
	lock := entry.Lock{
		Keys: [][]byte{key},
		Then: []entry.Entry{{
			Kind:    entry.Put,
			Key:     key,
			Value:   []byte("value"),
			Format:  "text/plain",
			Expires: 1 << 50,
		}},
		Else: []entry.Entry{{Kind: entry.Delete, Key: key, Existed: true}},
	}
	homeWrites := []entry.Entry{{Kind: entry.Put, Key: []byte("home"), Value: []byte("value")}}

	entries := []*entry.Entry{
		{
			Kind:        entry.Remember,
			Idempotency: sampleIdempotency(),
			Existed:     true,
			Value:       []byte("details"),
			Expires:     1 << 50,
		},
		entry.NewTransaction("details", homeWrites),
		entry.NewPrepare(step(1, entry.Abort), lock),
		entry.NewFinish(step(1, entry.Then), lock.Then),
		entry.NewDecide(step(2, entry.Then), "details", homeWrites),
		entry.NewForget(step(2, entry.Abort)),
		entry.NewPrepare(step(3, entry.Abort), lock),
		entry.NewDecide(step(4, entry.Else), "details", homeWrites),
	}
	if last.ClusterVersion >= partition.ClusterVersion6 {
		lock := entry.Lock{Keys: [][]byte{[]byte("finished")}, Then: []entry.Entry{{Kind: entry.Put, Key: []byte("finished")}}}
		prepare := entry.NewPrepare(step(5, entry.Abort), lock)
		prepare.Sequence = last.Sequence + uint64(len(entries)) + 1
		entries = append(entries, prepare, entry.NewFinishOf(prepare, entry.Then))
	}

	at := last.Position
	for _, e := range entries {
		at.Sequence++
		e.ClusterVersion = last.ClusterVersion
		e.Place(at, last.LoggedAt)
	}
	return entries
}
