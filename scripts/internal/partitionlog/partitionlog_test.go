package partitionlog

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

// at returns an applied operation from one millisecond to another.
func at(from, to int, o history.Operation) history.Operation {
	o.Call = time.Duration(from) * time.Millisecond
	o.Return = time.Duration(to) * time.Millisecond
	if o.Outcome == "" {
		o.Outcome = history.Applied
	}
	return o
}

func etag(sequence int) string { return fmt.Sprintf(`"0badcafe-%d"`, sequence) }

func put(key string, sequence int) history.Operation {
	return history.Operation{Kind: history.Put, Key: key, Value: fmt.Sprint(key, sequence), ETag: etag(sequence)}
}

func get(key string, sequence int) history.Operation {
	if sequence == 0 {
		return history.Operation{Kind: history.Get, Key: key}
	}
	return history.Operation{Kind: history.Get, Key: key, Found: true, Read: fmt.Sprint(key, sequence), ETag: etag(sequence)}
}

// list returns a list of all keys. It found these, each as written at its sequence.
func list(found ...any) history.Operation {
	p := &history.Page{}
	for i := 0; i < len(found); i += 2 {
		key := found[i].(string)
		sequence := found[i+1].(int)
		p.Items = append(p.Items, history.Item{Key: key, ETag: etag(sequence), Value: fmt.Sprint(key, sequence), HasValue: true})
	}
	return history.Operation{Kind: history.List, Page: p}
}

func snapshot(found ...any) history.Operation {
	o := list(found...)
	o.Page.IsSnapshot = true
	return o
}

// transact returns a transaction that writes keys; one that begins with "-" is deleted.
func transact(sequence int, keys ...string) history.Operation {
	t := &history.Transaction{}
	for _, key := range keys {
		o := put(key, sequence)
		if key[0] == '-' {
			o = history.Operation{Kind: history.Delete, Key: key[1:], Found: true}
		}
		t.Then = append(t.Then, o)
	}
	return history.Operation{Kind: history.Transact, Transaction: t}
}

func TestCheckOrder(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		history []history.Operation
		want    string // a part of the violation; empty: there is none
	}{
		"writes in order":         {[]history.Operation{at(0, 1, put("a", 1)), at(2, 3, put("e", 2)), at(4, 5, list("a", 1, "e", 2))}, ""},
		"concurrent writes":       {[]history.Operation{at(0, 3, put("a", 2)), at(1, 2, put("e", 1))}, ""},
		"later write comes first": {[]history.Operation{at(0, 1, put("a", 2)), at(2, 3, put("e", 1))}, "had seen sequence 2"},
		"sequence used twice":     {[]history.Operation{at(0, 3, put("a", 1)), at(0, 3, put("e", 1))}, "belongs to two writes"},
		"two values at one sequence": {[]history.Operation{at(0, 3, put("a", 1)),
			at(4, 5, history.Operation{Kind: history.Get, Key: "a", Found: true, Read: "x", ETag: etag(1)})}, "has two contents"},
		"keys of a list are from two moments": {[]history.Operation{at(0, 9, put("a", 1)), at(0, 9, put("a", 2)), at(0, 9, put("e", 3)),
			at(0, 9, list("a", 1, "e", 3))}, "there is a change at 2"},
		"the same in two partitions": {[]history.Operation{at(0, 9, put("a", 1)), at(0, 9, put("a", 2)), at(0, 9, put("other", 3)),
			at(0, 9, list("a", 1, "other", 3))}, ""},
		"a snapshot of two partitions": {[]history.Operation{at(0, 1, put("a", 1)), at(2, 5, put("a", 2)), at(4, 5, put("other", 3)),
			at(0, 9, snapshot("a", 1, "other", 3))}, ""},
		"a snapshot has only the later write": {[]history.Operation{at(0, 1, put("a", 1)), at(2, 3, put("a", 2)), at(4, 5, put("other", 3)),
			at(0, 9, snapshot("a", 1, "other", 3))}, "no single point in time"},
		"a plain page has only the later write": {[]history.Operation{at(0, 1, put("a", 1)), at(2, 3, put("a", 2)), at(4, 5, put("other", 3)),
			at(0, 9, list("a", 1, "other", 3))}, ""},
		"a list lacks a key": {[]history.Operation{at(0, 9, put("a", 1)), at(0, 9, put("e", 2)), at(0, 9, list("e", 2))}, "has no a"},
		"a list lacks a key that may be deleted": {[]history.Operation{at(0, 9, put("a", 1)), at(0, 9, put("e", 2)), at(0, 9, list("e", 2)),
			at(0, 9, history.Operation{Kind: history.Delete, Key: "a", Found: true})}, ""},
		"a list shows a key as it was between two writes": {[]history.Operation{at(0, 1, put("a", 1)), at(0, 9, put("a", 2)), at(0, 9, put("a", 4)),
			at(0, 9, history.Operation{Kind: history.Delete, Key: "a", Found: true}), at(2, 3, get("a", 0))}, ""},
		"a transaction is seen in parts": {[]history.Operation{at(0, 1, transact(1, "a", "e")), at(2, 9, transact(2, "a", "e")),
			at(3, 4, list("a", 2, "e", 1))}, "it has e from sequence 1"},
		"a delete of a transaction is missing": {[]history.Operation{at(0, 1, transact(1, "a", "e")), at(2, 9, transact(2, "a", "-e")),
			at(3, 4, list("a", 2, "e", 1))}, "it has e from sequence 1"},
		"a delete of a transaction": {[]history.Operation{at(0, 1, transact(1, "a", "e")), at(2, 9, transact(2, "a", "-e")),
			at(3, 4, list("a", 2)), at(5, 6, get("e", 0))}, ""},
		"a deleted key is back": {[]history.Operation{at(0, 1, transact(1, "a", "e")), at(2, 9, transact(2, "a", "-e")),
			at(3, 4, get("e", 0)), at(5, 6, get("e", 1))}, "it has e from sequence 1"},
		"a read of another key is old": {[]history.Operation{at(0, 9, put("a", 1)), at(0, 9, put("a", 2)), at(0, 1, put("e", 3)),
			at(4, 5, get("a", 1))}, "had seen sequence 3"},
		"reads go back": {[]history.Operation{at(0, 9, put("a", 1)), at(0, 9, put("e", 2)),
			at(1, 2, list("a", 1, "e", 2)), at(3, 4, list("a", 1))}, "it has no e"},
		"discarded writes prove nothing": {[]history.Operation{at(0, 1, put("a", 2)), at(2, 3, put("e", 1)),
			at(4, 5, history.Operation{Kind: history.Get, Key: "a", Found: true, Read: "a2", ETag: `"00000001-2"`})}, ""},
	} {
		l := New(4, c.history, nil)
		l.CheckOrder(c.history, nil)
		compare(t, name, l.Violations, c.want)
	}
}

// A watch has shown that the log has no delete. Only a command that can share its commit with one may miss the key.
func TestDeleteInSharedCommit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		node    string
		call    int
		isRedis bool
		want    string
	}{
		"shared":       {"n1", 3, true, ""},
		"another node": {"n2", 3, true, "has no a"},
		"later":        {"n1", 6, true, "has no a"},
		"HTTP":         {"n1", 3, false, "has no a"},
	} {
		operations := []history.Operation{
			at(0, 1, put("a", 1)), at(8, 9, put("a", 3)),
			at(2, 5, history.Operation{Kind: history.Delete, Key: "a", Found: true, Node: "n1", IsRedis: true}),
			at(c.call, 7, history.Operation{Kind: history.Get, Key: "a", Node: c.node, IsRedis: c.isRedis}),
		}

		l := New(1, operations, nil)
		l.partitions[0].followed = []span{{0, 3}}
		l.CheckOrder(operations, nil)
		compare(t, name, l.Violations, c.want)
	}
}

func TestExpiredValueIsOmittedBeforeItsDeletion(t *testing.T) {
	t.Parallel()
	expiring := func(sequence int) history.Operation {
		o := put("a", sequence)
		o.TTL = time.Millisecond
		return o
	}
	deletion := history.Operation{Kind: history.Delete, Key: "a", Outcome: history.Unknown}

	for name, c := range map[string]struct {
		second              history.Operation
		next                string // the event that follows initial contents without the value
		wantList, wantWatch string
	}{
		"it expires":         {expiring(2), "delete a 4 expired", "", ""},
		"it is created anew": {expiring(2), "put a 4 created", "", ""},
		"it is replaced":     {expiring(2), "put a 4", "", "the client had a value: false"},
		"it is deleted":      {expiring(2), "delete a 4 deleted", "", "the client had a value: false"},
		"it has no TTL":      {put("a", 2), "put a 4 created", "has no a", "with a from sequence 0"},
	} {
		operations := []history.Operation{
			at(0, 1, expiring(1)), at(2, 3, c.second), at(4, 5, list()), at(10, 11, deletion), at(10, 11, put("e", 3)),
		}
		if strings.HasPrefix(c.next, "put") {
			operations = append(operations, at(12, 13, put("a", 4)))
		}
		streams := []*Stream{{Messages: []Message{message(8, "synced", "@2"), message(12, "put e 3 created"), message(14, c.next)}}}

		l := New(4, operations, streams)
		l.partitions[PartitionOf("a", 4)].followed = []span{{0, 4}}
		l.CheckOrder(operations, streams)
		compare(t, name+", in a list", l.Violations, c.wantList)

		l.Violations = nil
		l.CheckWatches(streams)
		compare(t, name+", in a watch", l.Violations, c.wantWatch)
	}
}

// Nobody has followed the log since the write, so its deletion may precede the watch, or still be to come.
func TestOmittedValueMayExpireAfterUnknownEntries(t *testing.T) {
	t.Parallel()
	expiring := put("a", 1)
	expiring.TTL = time.Millisecond
	operations := []history.Operation{at(0, 1, expiring)}
	streams := []*Stream{{Messages: []Message{message(8, "synced", "@2"), message(9, "delete a 3 expired")}}}

	l := New(4, operations, streams)
	l.CheckOrder(operations, streams)
	l.CheckWatches(streams)
	compare(t, "the watch", l.Violations, "")
}

func compare(t *testing.T, name string, violations []string, want string) {
	t.Helper()
	got := strings.Join(violations, "\n")
	if (want == "" && got != "") || !strings.Contains(got, want) {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func TestKeysOfTestsAreInExpectedPartitions(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"a", "e", "123456789", "other", "{user-7}:name", "x{}y", "}{a}"} {
		for _, count := range []int{1, 4, 16384} {
			if got, want := PartitionOf(key, count), int(partition.OfString(key, count)); got != want {
				t.Errorf("%s of %d partitions: got %d, want %d", key, count, got, want)
			}
		}
	}

	a := PartitionOf("a", 4)
	b := PartitionOf("e", 4)
	other := PartitionOf("other", 4)
	if a != b || a == other {
		t.Errorf("got partitions %d, %d and %d, want the first two equal", a, b, other)
	}
}

// cursor returns a cursor at sequences of the partitions of a and of the others.
func cursor(sequence int) string {
	b := make([]byte, 9)
	for id := range 4 {
		if id != PartitionOf("a", 4) {
			b = append(b, 0)
			continue
		}
		b = binary.AppendUvarint(b, uint64(sequence))
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// message returns a message of events such as "put a 5", "put e 6 created" or "delete a 7 deleted". The
// event "@5" is the message's cursor.
func message(at int, events ...string) Message {
	m := Message{At: time.Duration(at) * time.Millisecond}
	for _, text := range events {
		f := strings.Fields(text)
		e := Event{Type: f[0]}
		sequence := 0
		if len(f) > 1 {
			_, _ = fmt.Sscan(f[2], &sequence)
			e.Key = f[1]
			e.Partition = PartitionOf(f[1], 4)
		}

		switch {
		case text[0] == '@':
			_, _ = fmt.Sscan(text[1:], &sequence)
			m.Cursor = cursor(sequence)
			continue
		case e.Type == "item":
			e.Partition = 0
			e.ETag = etag(sequence)
			e.Value = fmt.Sprint(e.Key, sequence)
		case e.Type == "put":
			e.ETag = etag(sequence)
			e.Value = fmt.Sprint(e.Key, sequence)
			e.Sequence = uint64(sequence)
			e.Created = len(f) > 3
		case e.Type == "delete":
			e.Sequence = uint64(sequence)
			e.Reason = f[3]
		}
		m.Events = append(m.Events, e)
	}
	return m
}

func TestCheckWatches(t *testing.T) {
	t.Parallel()
	operations := []history.Operation{
		at(0, 1, put("a", 1)), at(2, 3, put("e", 2)), at(10, 11, put("a", 3)), at(12, 13, transact(4, "a", "-e")), at(14, 15, put("e", 5)),
		at(16, 17, history.Operation{Kind: history.Put, Key: "a", Value: "a6", Outcome: history.NotApplied}),
		at(16, 17, history.Operation{Kind: history.Put, Key: "a", Value: "a7", Outcome: history.Unknown}),
	}
	begin := []Message{message(6, "item a 1"), message(7, "item e 2"), message(8, "synced", "@2")}
	stream := func(messages ...Message) []*Stream {
		return []*Stream{{Call: 5 * time.Millisecond, Messages: append(begin[:3:3], messages...)}}
	}
	rest := []Message{message(12, "put a 3"), message(14, "put a 4", "delete e 4 deleted"), message(16, "put e 5 created"), message(17, "bookmark", "@5")}
	resumed := func(at int, messages ...Message) []*Stream {
		first := stream(rest...)
		return append(first, &Stream{Call: 20 * time.Millisecond, Cursor: cursor(at), Messages: messages})
	}

	for name, c := range map[string]struct {
		streams []*Stream
		want    string // a part of the violation; empty: there is none
	}{
		"all changes": {stream(rest...), ""},
		"changes during the start": {
			[]*Stream{{
				Messages: []Message{
					message(6, "item a 1"),
					message(11, "put a 3", "item e 2"),
					message(12, "synced", "@3"),
				},
			}},
			"",
		},
		"a change of unknown origin": {stream(append(rest[:4:4], message(18, "put a 7"))...), ""},
		"unordered":                  {stream(rest[1], rest[0]), "shows sequence 3 of partition 3 after 4"},
		"a change is missing":        {stream(rest[1]), "misses the change of a at sequence 3"},
		"a change is duplicated":     {stream(rest[0], rest[0]), "shows a at sequence 3 of partition 3 again"},
		"a bookmark is ahead":        {stream(rest[0], message(14, "bookmark", "@4")), "misses the change of a at sequence 4"},
		"a bookmark is behind":       {stream(rest[0], rest[1], message(14, "bookmark", "@3"), rest[2]), ""},
		"a transaction in two messages": {stream(rest[0], message(14, "put a 4"), message(14, "delete e 4 deleted")),
			"but not that of e, which is part of the same transaction"},
		"a part of a transaction":         {stream(rest[0], message(14, "put a 4"), rest[2]), "misses the change of e at sequence 4"},
		"a change that was never applied": {stream(append(rest[:4:4], message(18, "put a 6"))...), `shows a = "a6", which was never applied`},
		"a value that was never written":  {stream(append(rest[:4:4], message(18, "put a 9"))...), `shows a = "a9", which was never applied`},
		"an expiry without a TTL":         {stream(append(rest[:4:4], message(18, "delete a 6 expired"))...), "no client has done that"},
		"a delete that was not asked for": {stream(append(rest[:4:4], message(18, "delete a 6 deleted"))...), "no client has done that"},
		"created, but it had a value":     {stream(message(12, "put a 3 created")), "but the client had a value: true"},
		"the start lacks a key":           {[]*Stream{{Messages: []Message{begin[0], begin[2]}}}, `(0: none), want "e2" from sequence 2`},
		"the start has an old value": {
			[]*Stream{{Messages: []Message{begin[0], begin[1], message(8, "synced", "@3")}}},
			`with a from sequence 1 (0: none), want "a3"`,
		},
		"the start has a deleted key": {
			[]*Stream{{Messages: []Message{message(14, "item a 4", "item e 2"), message(14, "synced", "@4")}}},
			"want no value from sequence 4",
		},
		"the start is old":        {[]*Stream{{Call: 12 * time.Millisecond, Messages: begin}}, "had seen sequence 3 before it was asked for"},
		"synced without a cursor": {[]*Stream{{Messages: []Message{begin[0], begin[1], message(8, "synced")}}}, "synced has no cursor"},

		"continued":                        {resumed(5, message(21, "bookmark", "@5")), ""},
		"continued with replays":           {resumed(3, message(21, "bookmark", "@3"), rest[1], rest[2], message(22, "bookmark", "@5")), ""},
		"continued with a gap":             {resumed(3, message(21, "bookmark", "@3"), rest[2]), "misses the change of a at sequence 4"},
		"a replay from before":             {resumed(4, message(21, "bookmark", "@4"), rest[1]), "shows a at sequence 4 of partition 3 again"},
		"continued without the bookmark":   {resumed(4, rest[2]), `begins with "put" at cursor "", want a bookmark`},
		"continued elsewhere":              {resumed(4, message(21, "bookmark", "@5")), "want a bookmark of the same cursor"},
		"begun again":                      {resumed(4, message(21, "resync"), message(22, "item a 4", "item e 5"), message(23, "synced", "@5")), ""},
		"begun again without some content": {resumed(4, message(21, "resync"), message(22, "item a 4"), message(23, "synced", "@5")), `want "e5"`},
		"another client": {
			append(stream(rest...), &Stream{
				Client:   2,
				Messages: []Message{message(14, "item a 4"), message(14, "synced", "@4")},
			}),
			"",
		},
		"two clients see different changes": {append(stream(append(rest[:4:4], message(18, "put a 7"))...),
			&Stream{
				Client: 2,
				Messages: []Message{
					message(18, "item a 4", "item e 5"),
					message(18, "synced", "@6"),
					message(19, "put e 7"),
				},
			}), "never applied"},
		"a cursor of another kind": {stream(Message{Events: []Event{{Type: "bookmark"}}, Cursor: "AQAA"}), "the cursor is not"},
		"an unknown event":         {stream(message(12, "surprise")), "unknown event"},
	} {
		l := New(4, operations, c.streams)
		l.CheckOrder(operations, c.streams)
		summary := l.CheckWatches(c.streams)
		compare(t, name, l.Violations, c.want)
		if summary.Streams != len(c.streams) {
			t.Errorf("%s: %d streams were counted, want %d", name, summary.Streams, len(c.streams))
		}
	}
}

// A read that comes after a watch has shown a change must show it too.
func TestReadAfterWatch(t *testing.T) {
	t.Parallel()
	operations := []history.Operation{at(0, 1, put("a", 1)), at(2, 90, put("a", 2)), at(20, 21, get("a", 1))}
	streams := []*Stream{{Messages: []Message{message(1, "item a 1", "synced", "@1"), message(10, "put a 2")}}}
	l := New(4, operations, streams)
	l.CheckOrder(operations, streams)
	compare(t, "an old value after a watch", l.Violations, "had seen sequence 2")
}

// A watch of all keys knows every removal, so a list cannot lack a key for an unknown one.
func TestWatchKnowsRemovals(t *testing.T) {
	t.Parallel()
	operations := []history.Operation{at(0, 1, put("a", 1)), at(2, 90, put("e", 3)), at(8, 90, put("a", 4)),
		at(50, 60, history.Operation{Kind: history.Delete, Key: "a", Found: true}), at(5, 6, list("e", 3))}
	for name, c := range map[string]struct {
		change, want string
	}{"deleted": {"delete a 2 deleted", ""}, "not deleted": {"bookmark", "it has no a"}} {
		streams := []*Stream{{
			Messages: []Message{
				message(1, "item a 1", "synced", "@1"),
				message(10, c.change),
				message(11, "put e 3 created"),
				message(12, "put a 4", "@4"),
			},
		}}

		l := New(4, operations, streams)
		l.CheckOrder(operations, streams)
		compare(t, name, l.Violations, c.want)
	}
}

// The cursors of the servers have the format that this package expects.
func TestPositionsOfRealCursor(t *testing.T) {
	t.Parallel()
	l := New(4, nil, nil)
	cursors := map[string]string{"x": "ATyhImhlkW0BBwCsAoCAgICAIA", "{a}x": "AfoCCkJvRJyuCQ"} // from TestCursorFormat in package watch
	for prefix, want := range map[string]map[int]uint64{"x": {0: 7, 1: 0, 2: 300, 3: 1 << 40}, "{a}x": {PartitionOf("a", 4): 9}} {
		if got, err := l.positions(&Stream{Prefix: prefix}, cursors[prefix]); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, %v, want %v", prefix, got, err, want)
		}
	}
}

func TestStreamsFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "watches.jsonl")
	want := []*Stream{{Client: 1, Prefix: "a", Messages: []Message{message(1, "put a 1", "@1")}}, {Client: 2, Cursor: cursor(1)}}
	if err := WriteStreams(path, want); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadStreams(path); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}
