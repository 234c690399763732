package wire

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

func drawListRequest(t *rapid.T) (*listing.Query, []partition.ID) {
	q := &listing.Query{Prefix: drawBytes(t, 9), Delimiter: drawBytes(t, 3), Limit: 1 + drawSize(t), MaxBytes: 1 + drawSize(t),
		Values: rapid.Bool().Draw(t, "values"), Stale: rapid.Bool().Draw(t, "stale"),
		IsKey: rapid.Bool().Draw(t, "is key"), Offsets: rapid.Bool().Draw(t, "positions"), Count: rapid.Bool().Draw(t, "count")}
	q.ByDatabase = rapid.Bool().Draw(t, "by database")
	q.Expiring = q.ByDatabase && rapid.Bool().Draw(t, "expiring")
	if rapid.Bool().Draw(t, "after") {
		q.After = append([]byte{}, drawBytes(t, 9)...)
	}
	if rapid.Bool().Draw(t, "extended") {
		q.Before = drawOptionalBytes(t)
		q.Reverse = rapid.Bool().Draw(t, "reverse")
		q.OmitsExpired = rapid.Bool().Draw(t, "omits expired")
		q.NamesOnly = rapid.Bool().Draw(t, "names only")
		q.IsProbe = rapid.Bool().Draw(t, "is probe")
		q.Age = drawDuration(t)
		q.At = drawCut(t)
	}
	return q, drawList(t, 5, drawPartition)
}

func drawOptionalBytes(t *rapid.T) []byte {
	if rapid.Bool().Draw(t, "is absent") {
		return nil
	}
	return append([]byte{}, drawBytes(t, 9)...)
}

func drawOffset(t *rapid.T) listing.PartitionOffset {
	at := drawETag(t)
	expired := rapid.SampledFrom([]entry.LoggedTime{0, 0, 70_000}).Draw(t, "expired up to")
	return listing.PartitionOffset{Partition: drawPartition(t), Lineage: at.Lineage, Sequence: at.Sequence, ExpiredUpTo: expired}
}

func drawCut(t *rapid.T) *listing.Cut {
	if rapid.Bool().Draw(t, "without cut") {
		return nil
	}

	cut := &listing.Cut{Offsets: drawList(t, 3, drawOffset)}
	if rapid.Bool().Draw(t, "is exact") {
		cut.Exact = &keyrange.Range{Start: append([]byte{}, drawBytes(t, 9)...), End: drawOptionalBytes(t)}
		cut.Committed = []entry.TransactionID{{Origin: 1, Counter: rapid.Uint64().Draw(t, "transaction")}}
	}
	return cut
}

func drawItem(t *rapid.T) listing.Item {
	i := listing.Item{Name: rapid.SliceOfN(rapid.Byte(), 1, 20).Draw(t, "name"), IsPrefix: rapid.Bool().Draw(t, "is prefix")}
	if i.IsPrefix {
		return i
	}
	i.ETag = drawETag(t)
	i.Format = drawFormat(t)
	i.Size = drawSize(t)
	i.IsOmitted = rapid.Bool().Draw(t, "omitted")
	if rapid.Bool().Draw(t, "ttl") {
		i.HasTTL = true
		i.ExpiresIn = drawDuration(t)
	}
	if rapid.Bool().Draw(t, "value") {
		i.Value = append([]byte{}, drawBytes(t, 30)...)
	}
	return i
}

func TestListRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sent, partitions := drawListRequest(t)
		b := AppendListRequest(nil, sent, partitions)
		got, gotPartitions, err := DecodeListRequest(b)
		clear(b) // the query must not share its memory
		if err != nil {
			t.Fatalf("DecodeListRequest: %v", err)
		}
		if !reflect.DeepEqual(got, sent) {
			t.Fatalf("query:\ngot  %+v\nwant %+v", got, sent)
		}
		if !reflect.DeepEqual(gotPartitions, partitions) {
			t.Fatalf("got partitions %v, want %v", gotPartitions, partitions)
		}

		page := listing.Page{Items: drawList(t, 4, drawItem), More: rapid.Bool().Draw(t, "more")}
		others := drawList(t, 5, drawPartition)
		page.Count = rapid.Uint64().Draw(t, "keys")
		if sent.ByDatabase {
			page.Databases = &database.Sizes{0: 1, database.Count - 1: rapid.Int64().Draw(t, "keys of a database")}
		}
		if sent.Expiring {
			page.Expiring = &database.Sizes{1: rapid.Int64().Draw(t, "keys with a TTL")}
		}
		page.Offsets = drawList(t, 3, drawOffset)
		if sent.At != nil {
			page.Changes = listing.Changes{Written: drawOptionalBytes(t), Locked: drawOptionalBytes(t)}
			page.Overdue = drawList(t, 2, func(t *rapid.T) []byte { return drawItem(t).Name })
		}

		gotPage, gotOthers, err := DecodePage(AppendPage(nil, &page, others))
		if err != nil {
			t.Fatalf("DecodePage: %v", err)
		}
		if !reflect.DeepEqual(gotPage, page) {
			t.Fatalf("page:\ngot  %+v\nwant %+v", gotPage, page)
		}
		if !reflect.DeepEqual(gotOthers, others) {
			t.Fatalf("got the other partitions %v, want %v", gotOthers, others)
		}
	})
}

func TestPollRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		poll := &watch.Poll{Wait: drawDuration(t), Partitions: drawList(t, 4, func(t *rapid.T) watch.Followed {
			if rapid.Bool().Draw(t, "known") {
				return watch.Followed{Partition: drawPartition(t), IsKnown: true, At: watch.Offset(drawETag(t))}
			}
			return watch.Followed{Partition: drawPartition(t)}
		})}
		poll.Kind = watch.PollKind(rapid.IntRange(0, int(watch.Locks)).Draw(t, "kind"))
		drawDigest := func(t *rapid.T) watch.Digest { return rapid.Make[watch.Digest]().Draw(t, "digest") }
		switch poll.Kind {
		case watch.Follow:
			poll.After = watch.ListPosition{Generation: rapid.Uint64().Draw(t, "generation"), Count: 300}
			poll.Added = drawList(t, 3, drawDigest)
		case watch.Replay, watch.Skip:
			poll.Target = drawDigest(t)
		default:
		}

		if got, err := DecodePoll(AppendPoll(nil, poll)); err != nil || !reflect.DeepEqual(got, poll) {
			t.Fatalf("got  %+v, %v\nwant %+v", got, err, poll)
		}

		result := &watch.PollResult{Others: drawList(t, 3, drawPartition), Batches: drawList(t, 3, func(t *rapid.T) watch.Batch {
			at := drawETag(t)
			skipped := rapid.IntRange(0, 2).Draw(t, "skipped")
			return watch.Batch{
				Skipped: uint64(skipped), Cost: 8 * skipped,
				Partition: drawPartition(t), Lineage: at.Lineage, Last: at.Sequence, Entries: drawList(t, 3, drawEntry),
				IsMissing: rapid.Bool().Draw(t, "missing"), IsServing: rapid.Bool().Draw(t, "serving"),
			}
		})}

		b := AppendPollResult(nil, result)
		got, err := DecodePollResult(b)
		clear(b) // the result must not share its memory
		if err != nil || !reflect.DeepEqual(got, result) {
			t.Fatalf("got  %+v, %v\nwant %+v", got, err, result)
		}
	})
}

func FuzzPoll(f *testing.F) {
	f.Add(AppendPoll(nil, &watch.Poll{Wait: time.Second, Partitions: []watch.Followed{{Partition: 1}, {Partition: 2, IsKnown: true}}}))
	f.Add(AppendPollResult(nil, &watch.PollResult{Others: []partition.ID{3}, Batches: []watch.Batch{{Last: 302, Entries: sample(replica.Append).Entries}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := DecodePoll(b); err == nil && !bytes.Equal(AppendPoll(nil, p), b) {
			t.Errorf("encoding %+v again does not give %x", p, b)
		}
		if r, err := DecodePollResult(b); err == nil && !bytes.Equal(AppendPollResult(nil, r), b) {
			t.Errorf("encoding %+v again does not give %x", r, b)
		}
	})
}

func FuzzListRequest(f *testing.F) {
	f.Add(AppendListRequest(nil, &listing.Query{
		Prefix:    []byte("a/"),
		After:     []byte("a/b"),
		Delimiter: []byte("/"),
		Limit:     10,
		MaxBytes:  1000,
		Values:    true,
	}, []partition.ID{1, 300}))
	f.Add(AppendListRequest(nil, &listing.Query{Limit: 1, MaxBytes: 1, Reverse: true, At: &listing.Cut{
		Offsets:   []listing.PartitionOffset{{Partition: 1, Lineage: 2, Sequence: 3, ExpiredUpTo: 4}},
		Exact:     &keyrange.Range{End: []byte("b")},
		Committed: []entry.TransactionID{{Counter: 5}},
	}}, []partition.ID{1}))
	f.Fuzz(func(t *testing.T, b []byte) {
		q, partitions, err := DecodeListRequest(b)
		if err == nil && !bytes.Equal(AppendListRequest(nil, q, partitions), b) {
			t.Errorf("encoding %+v again does not give %x", q, b)
		}
	})
}

func FuzzPage(f *testing.F) {
	f.Add(AppendPage(nil, &listing.Page{More: true, Items: []listing.Item{
		{Name: []byte("a/"), IsPrefix: true},
		{
			Name:      []byte("b"),
			ETag:      entry.ETag{Lineage: 1, Sequence: 2},
			Size:      3,
			Format:    "text/plain",
			Value:     []byte("abc"),
			HasTTL:    true,
			ExpiresIn: 5,
		},
	}}, []partition.ID{7}))
	f.Add(AppendPage(nil, &listing.Page{Changes: listing.Changes{Locked: []byte("a")}, Overdue: [][]byte{{'b'}}}, nil))

	f.Fuzz(func(t *testing.T, b []byte) {
		p, others, err := DecodePage(b)
		if err == nil && !bytes.Equal(AppendPage(nil, &p, others), b) {
			t.Errorf("encoding %+v again does not give %x", p, b)
		}
	})
}
