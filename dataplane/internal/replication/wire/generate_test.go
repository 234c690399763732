package wire

import (
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// The generators return what decoders return: empty lists are nil.

func drawBytes(t *rapid.T, maxLength int) []byte {
	b := rapid.SliceOfN(rapid.Byte(), 0, maxLength).Draw(t, "bytes")
	if len(b) == 0 {
		return nil
	}
	return b
}

func drawList[T any](t *rapid.T, maxLength int, draw func(*rapid.T) T) []T {
	var list []T
	for range rapid.IntRange(0, maxLength).Draw(t, "length") {
		list = append(list, draw(t))
	}
	return list
}

func drawReplica(t *rapid.T) partition.Replica {
	return partition.Replica{
		Node:  partition.NodeID(rapid.StringN(0, 10, 20).Draw(t, "node")),
		Store: partition.StoreID(rapid.Uint64().Draw(t, "store")),
	}
}

func drawConfiguration(t *rapid.T) *partition.Configuration {
	return &partition.Configuration{
		ID: drawPartition(t), Epoch: drawEpoch(t), Lineage: rapid.Uint32().Draw(t, "lineage"),
		Primary:  partition.NodeID(rapid.String().Draw(t, "primary")),
		Replicas: drawList(t, 4, drawReplica), Learners: drawList(t, 4, drawReplica),
		Eligible: drawList(t, 4, drawReplica), Unavailable: drawList(t, 4, drawReplica), MinInSync: rapid.IntRange(0, 300).Draw(t, "min-in-sync"),
	}
}

func drawOptionalConfiguration(t *rapid.T) *partition.Configuration {
	if rapid.Bool().Draw(t, "configuration") {
		return drawConfiguration(t)
	}
	return nil
}

func drawPartition(t *rapid.T) partition.ID {
	return partition.ID(rapid.Uint32().Draw(t, "partition"))
}

func drawEpoch(t *rapid.T) partition.Epoch {
	return partition.Epoch(rapid.Uint64().Draw(t, "epoch"))
}

func drawPosition(t *rapid.T) entry.Position {
	return entry.Position{Sequence: rapid.Uint64().Draw(t, "sequence"), Epoch: drawEpoch(t)}
}

func drawRequest(t *rapid.T) (id entry.RequestID, lowestOpen uint64) {
	if rapid.Bool().Draw(t, "request") {
		id.Origin = partition.StoreID(rapid.Uint64().Draw(t, "origin"))
		id.Incarnation = rapid.Uint64().Draw(t, "incarnation")
		id.IncarnationID = partition.IncarnationID(rapid.Uint64().Draw(t, "incarnation ID"))
		id.Counter = rapid.Uint64().Draw(t, "counter")
		lowestOpen = rapid.Uint64().Draw(t, "lowest open")
	}
	return id, lowestOpen
}

func drawOptionalIdempotency(t *rapid.T) *entry.Idempotency {
	if rapid.Bool().Draw(t, "no idempotency") {
		return nil
	}
	return &entry.Idempotency{
		ID:          entry.IdempotencyID(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "ID")),
		Fingerprint: entry.Fingerprint(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "fingerprint")),
	}
}

func drawEntry(t *rapid.T) *entry.Entry {
	e := &entry.Entry{
		Position: drawPosition(t), Kind: rapid.SampledFrom([]entry.Kind{entry.Noop, entry.Put, entry.Delete}).Draw(t, "kind"),
		Existed: rapid.Bool().Draw(t, "existed"), Key: drawBytes(t, 20), Value: drawBytes(t, 300),
	}
	if rapid.IntRange(0, 3).Draw(t, "transaction") == 0 {
		e = drawTransactionEntry(t)
	}

	e.Request, e.LowestOpen = drawRequest(t)
	e.Place(e.Position, entry.LoggedTime(rapid.Uint64().Draw(t, "logged")))
	if e.Kind == entry.Put {
		e.Expires = entry.LoggedTime(rapid.Uint64().Draw(t, "expires"))
		e.Refreshed = rapid.Bool().Draw(t, "refreshed")
		e.Format = drawFormat(t)
	}
	if e.Kind != entry.Noop {
		e.Idempotency = drawOptionalIdempotency(t)
	}
	return e
}

func drawTransactionEntry(t *rapid.T) *entry.Entry {
	writes := make([]entry.Entry, rapid.IntRange(1, 4).Draw(t, "writes"))
	for i := range writes {
		writes[i] = entry.Entry{Kind: entry.Put, Key: append(drawBytes(t, 5), 'k'), Value: drawBytes(t, 50), Format: drawFormat(t)}
	}
	e := entry.NewTransaction(rapid.String().Draw(t, "details"), writes)
	e.Place(drawPosition(t), 0)
	return e
}

func drawFormat(t *rapid.T) entry.Format {
	return rapid.SampledFrom([]entry.Format{"", "text/plain", entry.NewFormat("", "gzip"), entry.NewFormat("text/html", "br")}).Draw(t, "format")
}

func drawDuration(t *rapid.T) time.Duration {
	return time.Duration(rapid.Int64Min(0).Draw(t, "duration"))
}

func drawMessage(t *rapid.T) replica.Message {
	m := replica.Message{
		Kind:      replica.MessageKind(rapid.IntRange(int(replica.Probe), replica.KindCount-1).Draw(t, "kind")),
		Partition: drawPartition(t), Epoch: drawEpoch(t), Configuration: drawOptionalConfiguration(t),
		First: rapid.Uint64().Draw(t, "first"), Committed: rapid.Uint64().Draw(t, "committed"),
		Mismatch: rapid.Bool().Draw(t, "mismatch"), Entries: drawList(t, 5, drawEntry), Logged: entry.LoggedTime(rapid.Uint64().Draw(t, "logged")),
	}
	if rapid.Bool().Draw(t, "positions") {
		m.Previous = drawPosition(t)
		m.Last = drawPosition(t)
	}

	switch m.Kind {
	case replica.HashReply:
		m.Hash = rapid.Uint64().Draw(t, "hash")
	case replica.BeaconMessage:
		m.Beacon = &replica.Beacon{
			SentAt: replica.Time(drawDuration(t)),
			ID:     rapid.Uint64().Draw(t, "ID"), Lease: drawDuration(t), LastReply: rapid.Uint64().Draw(t, "last reply"),
			Claims: drawList(t, 5, func(t *rapid.T) replica.Claim {
				return replica.Claim{
					Partition:     drawPartition(t),
					Epoch:         drawEpoch(t),
					Configuration: drawOptionalConfiguration(t),
					Grant:         drawDuration(t),
					LoggedOrigin:  replica.Time(drawDuration(t) - time.Second),
				}
			}),
		}
	case replica.BeaconReplyMessage:
		m.Reply = &replica.BeaconReply{
			ID:           rapid.Uint64().Draw(t, "ID"),
			Backpressure: replica.Backpressure(rapid.IntRange(0, int(replica.AllBackpressure)).Draw(t, "backpressure")),
			ShuttingDown: rapid.Bool().Draw(t, "shutting down"), Starting: rapid.Bool().Draw(t, "starting"),
			Rejected: drawList(t, 5, func(t *rapid.T) replica.RejectedClaim {
				return replica.RejectedClaim{Partition: drawPartition(t), Configuration: drawOptionalConfiguration(t)}
			}),
		}
	}
	return m
}

func drawETag(t *rapid.T) entry.ETag {
	return entry.ETag{Lineage: rapid.Uint32().Draw(t, "lineage"), Sequence: rapid.Uint64().Draw(t, "sequence")}
}

func drawOperation(t *rapid.T) replica.Operation {
	op := replica.Operation{
		Action:    rapid.SampledFrom([]replica.Action{replica.Get, replica.Put, replica.Delete, replica.Touch}).Draw(t, "action"),
		Partition: drawPartition(t), Epoch: drawEpoch(t), Key: drawBytes(t, 30),
		Write: replica.Write{
			Value: drawBytes(t, 300),
			Condition: replica.Condition{
				IfMatch: drawList(t, 3, drawETag), IfMatchAny: rapid.Bool().Draw(t, "if match any"),
				IfNoneMatch: drawList(t, 3, drawETag), IfNoneMatchAny: rapid.Bool().Draw(t, "if none match any"),
			},
		},
	}

	op.Request, op.LowestOpen = drawRequest(t)
	op.Idempotency = drawOptionalIdempotency(t)
	op.TTL = drawDuration(t)
	op.MaxValueSize = drawSize(t)
	op.Format = drawFormat(t)
	op.Attempt = drawSize(t)
	op.Turn = replica.Turn{ID: rapid.Uint64().Draw(t, "turn"), Ends: rapid.Bool().Draw(t, "ends turn")}

	if rapid.IntRange(0, 3).Draw(t, "transaction") == 0 {
		key := append(drawBytes(t, 5), 'k')
		encoded := (&transaction.Transaction{
			Checks: []transaction.Check{
				{Key: key, Condition: transaction.HasValue, Value: drawBytes(t, 20)},
				{Key: key, Condition: transaction.StayedAbsent, ETag: drawETag(t)},
			},
			Then: []transaction.Op{{Action: transaction.Put, Key: key, Value: drawBytes(t, 300)}},
		}).Encode()
		op.Action = rapid.SampledFrom([]replica.Action{replica.Transact, replica.TakeTurn, replica.TryTurn, replica.CancelTurn}).Draw(t, "action")
		op.Turn.Ends = op.Turn.Ends && op.Action == replica.Transact
		op.Key = nil
		if err := op.SetBody(encoded); err != nil {
			t.Fatal(err)
		}
	}

	op.WantsAbsence = op.Action == replica.Get && rapid.Bool().Draw(t, "wants absence")
	if op.Action == replica.Put && rapid.Bool().Draw(t, "keep ttl") {
		op.TTL = 0
		op.KeepTTL = true
	}
	return op
}

func drawResponse(t *rapid.T) replica.Response {
	a := replica.Response{
		Outcome:   replica.Outcome(rapid.IntRange(int(replica.Done), int(replica.LastOutcome)).Draw(t, "outcome")),
		Partition: drawPartition(t), Epoch: drawEpoch(t), Lineage: rapid.Uint32().Draw(t, "lineage"),
		Result: entry.Result{
			Sequence: rapid.Uint64().Draw(t, "sequence"), Existed: rapid.Bool().Draw(t, "existed"), Details: rapid.String().Draw(t, "details"),
		},
		Value: drawBytes(t, 300), Configuration: drawOptionalConfiguration(t),
		Replicas: drawSize(t), OmittedSize: drawSize(t), Format: drawFormat(t), ExpiresIn: drawDuration(t),
	}
	a.IsLocked = a.Outcome == replica.TimedOut && rapid.Bool().Draw(t, "locked")
	if a.Outcome == replica.NotFound && rapid.Bool().Draw(t, "has absence") {
		a.Absence = entry.Absence{
			IsKnown: true, Lineage: a.Lineage, From: rapid.Uint64().Draw(t, "from"), Until: rapid.Uint64().Draw(t, "until"),
		}
	}
	return a
}

func drawSize(t *rapid.T) int { return int(rapid.Uint32Max(1<<30).Draw(t, "size")) }
