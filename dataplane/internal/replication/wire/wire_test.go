package wire

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

func TestMessageRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sent := drawList(t, 3, drawMessage)
		var b []byte
		for i := range sent {
			b = AppendMessage(b, &sent[i])
		}

		var got []replica.Message
		for rest := b; len(rest) > 0; {
			var m replica.Message
			var err error
			if m, rest, err = DecodeMessage(rest); err != nil {
				t.Fatal(err)
			}
			got = append(got, m)
		}

		clear(b) // decoded messages must not share its memory
		if !reflect.DeepEqual(got, sent) {
			t.Fatalf("got  %+v\nwant %+v", got, sent)
		}
	})
}

// insertDetached returns the encoding b with the detached values at their offsets.
func insertDetached(b []byte, detached []DetachedValue) (out []byte) {
	at := 0
	for _, v := range detached {
		out = append(append(out, b[at:v.Offset]...), v.Value...)
		at = v.Offset
	}
	return append(out, b[at:]...)
}

func TestLargeMessageValuesAreNotCopied(t *testing.T) {
	t.Parallel()
	large := bytes.Repeat([]byte("large"), 100_000)
	sent := []replica.Message{
		{Kind: replica.Append, Partition: 1, Epoch: 2, Entries: []*entry.Entry{
			{Position: entry.Position{Sequence: 1, Epoch: 2}, Kind: entry.Put, Key: []byte("a"), Value: []byte("small")},
			{Position: entry.Position{Sequence: 2, Epoch: 2}, Kind: entry.Put, Key: []byte("b"), Value: large},
			{Position: entry.Position{Sequence: 3, Epoch: 2}, Kind: entry.Put, Key: []byte("c"), Value: large[:detachedValueSize]},
		}},
		{Kind: replica.Ack, Partition: 3, Epoch: 2},
	}

	var b, want []byte
	var detached []DetachedValue
	for i := range sent {
		b = AppendMessageDetached(b, &detached, &sent[i])
		want = AppendMessage(want, &sent[i])
	}
	if len(detached) != 2 || len(b) > 1000 {
		t.Fatalf("%d detached values and %d other bytes, want 2 values and at most 1000 bytes", len(detached), len(b))
	}
	if !bytes.Equal(insertDetached(b, detached), want) {
		t.Fatal("the encoding with detached values differs from AppendMessage's")
	}

	got, rest, err := DecodeMessageInPlace(want, len(want))
	if err != nil || !reflect.DeepEqual(got, sent[0]) {
		t.Fatalf("first message: error %v, or the message differs", err)
	}
	if &got.Entries[1].Value[0] != &want[bytes.Index(want, large)] {
		t.Error("DecodeMessageInPlace copied a large value")
	}
	if next, _, err := DecodeMessageInPlace(rest, len(want)); err != nil || !reflect.DeepEqual(next, sent[1]) {
		t.Errorf("second message: got %+v, %v, want %+v", next, err, sent[1])
	}

	got, _, err = DecodeMessageInPlace(want, 3*len(want))
	if err != nil || !reflect.DeepEqual(got, sent[0]) {
		t.Fatalf("message in a larger frame: error %v, or the message differs", err)
	}
	if &got.Entries[1].Value[0] == &want[bytes.Index(want, large)] {
		t.Error("a message that is a third of its frame keeps the frame's memory")
	}
}

func TestLargeOperationValueIsNotCopied(t *testing.T) {
	t.Parallel()
	large := bytes.Repeat([]byte("large"), 100_000)
	op := replica.Operation{Action: replica.Put, Partition: 1, Epoch: 2, Key: []byte("k"), Write: replica.Write{Value: large}}

	var detached []DetachedValue
	b := AppendOperationDetached(nil, &detached, &op, time.Second)
	want := AppendOperation(nil, &op, time.Second)
	if len(detached) != 1 || !bytes.Equal(insertDetached(b, detached), want) {
		t.Fatalf("%d detached values, want 1 and the encoding of AppendOperation", len(detached))
	}

	got, err := DecodeOperationInPlace(want, 0)
	if err != nil || !bytes.Equal(got.Value, large) {
		t.Fatalf("error %v, or the value differs", err)
	}
	if &got.Value[0] != &want[len(want)-len(large)] {
		t.Error("DecodeOperationInPlace copied a large value")
	}
}

func TestOperationRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sent := drawOperation(t)
		remaining := time.Duration(rapid.Int64Range(0, 1<<50).Draw(t, "remaining"))
		now := replica.Time(rapid.Int64Range(0, 1<<50).Draw(t, "now"))
		b := AppendOperation(nil, &sent, remaining)
		got, err := DecodeOperation(b, now)
		if err != nil {
			t.Fatal(err)
		}
		clear(b)
		sent.Deadline = now.Add(remaining)
		if !reflect.DeepEqual(got, sent) {
			t.Fatalf("got  %+v\nwant %+v", got, sent)
		}
	})
}

func TestResponseRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sent := drawResponse(t)
		b := AppendResponse(nil, &sent)
		got, err := DecodeResponse(b)
		if err != nil {
			t.Fatal(err)
		}
		clear(b)
		if !reflect.DeepEqual(got, sent) {
			t.Fatalf("got  %+v\nwant %+v", got, sent)
		}
	})
}

// The expected bytes never change. Those of cluster version 4 are the only ones that release 0.7.0 understands.
func TestEncodingOfAbsenceIsFixed(t *testing.T) {
	t.Parallel()
	const (
		restOfGet      = "0304" + "0000000000000000000000000000000000000000000000000000000000000000" + "016b00"
		restOfNotFound = "0304" + "05000000" + "000000000000000000"
	)
	for version, want := range map[partition.ClusterVersion]string{
		partition.ClusterVersion4: "01" + restOfGet + " 03" + restOfNotFound,
		partition.ClusterVersion5: "40" + restOfGet + " 400607" + restOfNotFound,
	} {
		op := replica.Operation{Action: replica.Get, Partition: 3, Epoch: 4, Key: []byte("k")}
		op.SetClusterVersion(version)
		response := replica.Response{
			Outcome: replica.NotFound, Partition: 3, Epoch: 4, Lineage: 5,
			Absence: entry.Absence{IsKnown: true, Lineage: 5, From: 6, Until: 7},
		}
		response.OmitAbsence(op.WantsAbsence)

		if got := fmt.Sprintf("%x %x", AppendOperation(nil, &op, 0), AppendResponse(nil, &response)); got != want {
			t.Errorf("cluster version %d:\ngot  %s\nwant %s", version, got, want)
		}
	}
}

func TestConfigurationRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sent := drawConfiguration(t)
		b := AppendConfiguration(nil, sent)
		got, rest, err := DecodeConfiguration(append(b, "rest"...))
		if err != nil {
			t.Fatalf("DecodeConfiguration: %v", err)
		}
		if string(rest) != "rest" {
			t.Fatalf("got rest %q, want \"rest\"", rest)
		}
		if !reflect.DeepEqual(got, sent) {
			t.Fatalf("configuration:\ngot  %+v\nwant %+v", got, sent)
		}
	})
}

func TestLocalFieldsAreNotEncoded(t *testing.T) {
	t.Parallel()
	op := replica.Operation{Action: replica.Get, Key: []byte("k"), Tag: "tag"}
	if got, err := DecodeOperation(AppendOperation(nil, &op, time.Second), 0); err != nil || got.Tag != nil {
		t.Errorf("operation: got %+v, %v, want no tag", got, err)
	}

	response := replica.Response{Outcome: replica.Found, Tag: "tag", Leased: true, LeaseUntil: 5}
	gotResponse, err := DecodeResponse(AppendResponse(nil, &response))
	if err != nil {
		t.Fatalf("response: %v", err)
	}
	if gotResponse.Tag != nil {
		t.Errorf("response: got tag %v, want none", gotResponse.Tag)
	}
	if gotResponse.Leased || gotResponse.LeaseUntil != 0 {
		t.Errorf("response: got Leased %t until %v, want no lease", gotResponse.Leased, gotResponse.LeaseUntil)
	}

	message := replica.Message{Kind: replica.Ack, Beacon: &replica.Beacon{}, Reply: &replica.BeaconReply{}}
	gotMessage, _, err := DecodeMessage(AppendMessage(nil, &message))
	if err != nil {
		t.Fatalf("message: %v", err)
	}
	if gotMessage.Beacon != nil || gotMessage.Reply != nil {
		t.Errorf("message: got beacon %+v and reply %+v, want neither", gotMessage.Beacon, gotMessage.Reply)
	}
}

func TestDeadlineIsRemainingTime(t *testing.T) {
	t.Parallel()
	for remaining, want := range map[time.Duration]replica.Time{-time.Second: 100, 50: 150, math.MaxInt64: math.MaxInt64} {
		op := replica.Operation{Action: replica.Get, Key: []byte("k"), Deadline: 12345}
		if got, err := DecodeOperation(AppendOperation(nil, &op, remaining), 100); err != nil || got.Deadline != want {
			t.Errorf("%v remain at 100: got deadline %d, %v, want %d", remaining, got.Deadline, err, want)
		}
	}
}

// sample returns a message with all optional fields.
func sample(kind replica.MessageKind) replica.Message {
	conf := &partition.Configuration{
		ID: 5, Epoch: 7, Lineage: 9, Primary: "n1",
		Replicas: []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}}, Learners: []partition.Replica{{Node: "n3", Store: 3}},
	}
	m := replica.Message{
		Kind: kind, Partition: 5, Epoch: 7, Configuration: conf, Previous: entry.Position{Sequence: 300, Epoch: 6},
		Last: entry.Position{Sequence: 302, Epoch: 7}, First: 2, Committed: 299, Mismatch: true,
		Entries: []*entry.Entry{
			{Position: entry.Position{Sequence: 301, Epoch: 7}, Kind: entry.Noop},
			{Position: entry.Position{Sequence: 302, Epoch: 7}, Kind: entry.Put, Existed: true, Key: []byte("key"), Value: []byte("value"),
				Request: entry.RequestID{Origin: 1, Incarnation: 2, Counter: 3}, LowestOpen: 2},
		},
	}

	switch kind {
	case replica.HashReply:
		m.Hash = 1 << 60
	case replica.BeaconMessage:
		m.Beacon = &replica.Beacon{ID: 4, Lease: time.Second, Claims: []replica.Claim{
			{Partition: 5, Epoch: 7, Configuration: conf, Grant: time.Second},
			{Partition: 6, Epoch: 1},
		}}
	case replica.BeaconReplyMessage:
		m.Reply = &replica.BeaconReply{ID: 4, Backpressure: replica.DiskPressure, Rejected: []replica.RejectedClaim{
			{Partition: 5, Configuration: conf},
			{Partition: 6},
		}}
	}
	return m
}

func sampleOperation() replica.Operation {
	tags := []entry.ETag{{Lineage: 1, Sequence: 2}, {Lineage: 3, Sequence: 400}}
	return replica.Operation{
		Action: replica.Put, Partition: 5, Epoch: 7, Key: []byte("key"),
		Write: replica.Write{
			Value:     []byte("value"),
			Condition: replica.Condition{IfMatch: tags, IfMatchAny: true, IfNoneMatch: tags, IfNoneMatchAny: true},
		}, LowestOpen: 2,
		Request: entry.RequestID{Origin: 1, Incarnation: 2, Counter: 3},
	}
}

func TestWrongLengthIsRejected(t *testing.T) {
	t.Parallel()
	rejected := func(format string, length int, err error) {
		if !errors.Is(err, ErrMalformed) || !strings.Contains(err.Error(), format+": malformed: bad ") {
			t.Errorf("%s of %d bytes: got error %v, want %v", format, length, err, ErrMalformed)
		}
	}

	for kind := replica.Probe; int(kind) < replica.KindCount; kind++ {
		m := sample(kind)
		whole := AppendMessage(nil, &m)
		for n := range whole {
			_, _, err := DecodeMessage(whole[:n])
			rejected("message", n, err)
		}
	}

	op := sampleOperation()
	whole := AppendOperation(nil, &op, time.Second)
	for n := range whole {
		_, err := DecodeOperation(whole[:n], 0)
		rejected("operation", n, err)
	}
	_, err := DecodeOperation(append(whole, 0), 0)
	rejected("operation", len(whole)+1, err)

	conf := sample(replica.Append).Configuration
	whole = AppendConfiguration(nil, conf)
	for n := range whole {
		_, _, err := DecodeConfiguration(whole[:n])
		rejected("configuration", n, err)
	}

	response := replica.Response{Outcome: replica.NotPrimary, Partition: 5, Epoch: 7, Result: entry.Result{Sequence: 1}, Configuration: conf}
	whole = AppendResponse(nil, &response)
	for n := range whole {
		_, err := DecodeResponse(whole[:n])
		rejected("response", n, err)
	}
	_, err = DecodeResponse(append(whole, 0))
	rejected("response", len(whole)+1, err)
}

// An encoder trusts its caller, so the test makes most of its input from invalid values.
func TestMalformedInputIsRejected(t *testing.T) {
	t.Parallel()
	decodeMessage := func(b []byte) error { _, _, err := DecodeMessage(b); return err }
	message := func(m replica.Message) error { return decodeMessage(AppendMessage(nil, &m)) }
	operation := func(op replica.Operation) error {
		_, err := DecodeOperation(AppendOperation(nil, &op, 0), 0)
		return err
	}
	response := func(a replica.Response) error { _, err := DecodeResponse(AppendResponse(nil, &a)); return err }
	entries := func(b ...byte) error {
		ack := AppendMessage(nil, &replica.Message{Kind: replica.Ack})
		return decodeMessage(append(ack[:len(ack)-1], b...))
	}

	withEntries := sample(replica.Append)
	corrupt := AppendMessage(nil, &withEntries)
	corrupt[len(corrupt)-1] ^= 1
	_, _, noLimit := DecodeListRequest(AppendListRequest(nil, &listing.Query{MaxBytes: 1}, nil))
	_, otherKind := DecodePoll([]byte{listRequest, 0, 0})
	turn := AppendOperation(nil, new(replica.NewOperation(replica.TakeTurn, &transaction.Transaction{})), 0)
	turn[0] = byte(replica.Put)
	_, putTakesTurn := DecodeOperation(turn, 0)

	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"message kind zero", message(replica.Message{}), "bad kind"},
		{"unknown message kind", message(replica.Message{Kind: 31}), "bad kind"},
		{"unknown cluster version", message(replica.Message{Kind: replica.Probe, ClusterVersion: 99}), "bad cluster version"},
		{"more entries than bytes", entries(append([]byte{3, 9, 0, 0, 0}, make([]byte, 30)...)...), "bad entries"},
		{"corrupt entry", decodeMessage(corrupt), "bad entry"},
		{"unknown action", operation(replica.Operation{Action: 99}), "bad action"},
		{"long format", operation(replica.Operation{Action: replica.Put, Write: replica.Write{Format: entry.Format(make([]byte, 512))}}), "bad format"},
		{"malformed transaction", operation(replica.Operation{Action: replica.Transact, Write: replica.Write{Value: []byte{2}}}), "bad return current"},
		{"put that takes a turn", putTakesTurn, "bad step of the turn"},
		{"unknown outcome", response(replica.Response{Outcome: 99}), "bad outcome"},
		{"list without a limit", noLimit, "bad limits"},
		{"poll of another kind", otherKind, "bad kind"},
	} {
		if !errors.Is(c.err, ErrMalformed) || !strings.Contains(c.err.Error(), c.want) {
			t.Errorf("%s: got error %v, want %q", c.name, c.err, c.want)
		}
	}

	if err := decodeMessage(corrupt); !errors.Is(err, entry.ErrCorrupt) {
		t.Errorf("corrupt entry: got error %v, want %v", err, entry.ErrCorrupt)
	}
}

// The fuzz tests check that encoding a decoded value gives the same bytes.

func FuzzMessage(f *testing.F) {
	for kind := replica.Probe; int(kind) < replica.KindCount; kind++ {
		m := sample(kind)
		f.Add(AppendMessage(nil, &m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, rest, err := DecodeMessage(b)
		if err != nil {
			return
		}
		if again := AppendMessage(nil, &m); !bytes.Equal(again, b[:len(b)-len(rest)]) {
			t.Fatalf("decoded %x\nencoded %x", b, again)
		}
	})
}

func FuzzOperation(f *testing.F) {
	op := sampleOperation()
	f.Add(AppendOperation(nil, &op, time.Second))
	f.Add(AppendOperation(nil, &replica.Operation{Action: replica.Get, Key: []byte("k")}, 0))
	f.Add(AppendOperation(nil, &replica.Operation{Action: replica.Get, Key: []byte("k"), WantsAbsence: true}, 0))
	f.Fuzz(func(t *testing.T, b []byte) {
		op, err := DecodeOperation(b, 0)
		if err != nil {
			return
		}
		if again := AppendOperation(nil, &op, op.Deadline.Sub(0)); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x\nencoded %x", b, again)
		}
	})
}

func FuzzResponse(f *testing.F) {
	conf := sample(replica.Append).Configuration
	f.Add(AppendResponse(nil, &replica.Response{Outcome: replica.Found, Value: []byte("value"), Result: entry.Result{Sequence: 1, Existed: true}}))
	f.Add(AppendResponse(nil, &replica.Response{Outcome: replica.NotPrimary, Configuration: conf}))
	f.Add(AppendResponse(nil, &replica.Response{Outcome: replica.NotFound, Absence: entry.Absence{IsKnown: true, Until: 1}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := DecodeResponse(b)
		if err != nil {
			return
		}
		if again := AppendResponse(nil, &a); !bytes.Equal(again, b) {
			t.Fatalf("decoded %x\nencoded %x", b, again)
		}
	})
}
