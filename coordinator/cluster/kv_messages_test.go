package cluster

import (
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/holdfast-io/holdfast/transport/certs"
)

var (
	sampleChange  = Change{Key: "k", Value: []byte("v")}
	sampleRequest = kvRequest{
		Kind: roundRequest, Receiver: "r", Route: "t", Partition: 5, Origin: origin{2, 3}, Sequence: 300,
		Change: Change{Key: "d", Deleted: true}, From: "f", Lock: 7, Expected: &sampleChange,
		Changes: []Change{sampleChange}, Settled: 9, NeedsRound: true, Prefix: "p",
		Terms: &leaseTerms{Node: "n", Holder: "h", Epochs: []Epoch{4, 6}, Renews: true},
	}
	sampleReply = kvReply{
		Code: otherEpoch, Error: "e", Change: sampleChange, Page: page{origin{2, 3}, []Change{sampleChange}, "n"},
		Lock: 7, IsUnchanged: true, Settled: 9, Promised: []Epoch{0, 6},
	}
)

func FuzzKVMessages(f *testing.F) {
	for _, format := range []encoding{namedFields, compact} {
		f.Add(format.encode(&sampleRequest))
		f.Add(format.encode(&sampleReply))
		f.Add(format.encode(&kvRequest{Kind: replicateRequest, Sequence: 1 << 40, Change: sampleChange}))
		f.Add(format.encode(&kvRequest{Kind: swapRequest, Change: sampleChange, Expected: &sampleChange, Lock: 7}))
		f.Add(format.encode(&kvRequest{Kind: leaseRequest, Terms: sampleRequest.Terms}))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		decodeReply(b)
		want, err := decodeRequest(b)
		if err != nil {
			return
		}

		got, err := decodeRequest(encodingOf(b).encode(&want))
		if err != nil {
			t.Fatalf("decode %+v again: %v", want, err)
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("the request has changed (-want +got):\n%s", diff)
		}
	})
}

// The bytes are those of cluster version 6.
func TestKVCompactEncodingIsFixed(t *testing.T) {
	t.Parallel()
	const change = "\x01k\x01v\x00"
	for _, test := range []struct {
		sample, decoded message
		want            string
	}{
		{
			&sampleRequest, &kvRequest{},
			"\xc1\x08\x01r\x01t\x05\x02\x03\xac\x02\x01d\x00\x01\x01f\x07\x01" + change + "\x01" + change +
				"\x09\x01\x01p\x01\x01n\x01h\x02\x04\x06\x01",
		},
		{
			&sampleReply, &kvReply{},
			"\xc1\x03\x01e" + change + "\x02\x03\x01" + change + "\x01n\x07\x01\x09\x02\x00\x06",
		},
	} {
		for field, value := range reflect.ValueOf(test.sample).Elem().Fields() {
			if value.IsZero() {
				t.Errorf("the sample lacks %T.%s", test.sample, field.Name)
			}
		}
		if got := compact.encode(test.sample); string(got) != test.want {
			t.Errorf("got the %T %q, want %q", test.sample, got, test.want)
		}

		if err := decode([]byte(test.want), test.decoded); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(test.sample, test.decoded, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("the message has changed (-want +got):\n%s", diff)
		}
		for size := 1; size < len(test.want); size++ {
			if decode([]byte(test.want[:size]), test.decoded) == nil {
				t.Errorf("the first %d bytes of the %T were accepted", size, test.sample)
			}
		}
	}
}

// Get, Put and Delete must work between releases. The bytes are those of release 0.5.0.
func TestKVEncodingIsFixed(t *testing.T) {
	t.Parallel()
	change := Change{Key: "k", Value: []byte("v")}
	const encodedChange = "\x83\xa7Deleted\xc2\xa3Key\xa1k\xa5Value\xa1v"
	const encodedOrigin = "\x82\xa5Epoch\x02\xa7Lineage\x03"

	request := kvRequest{
		Kind: replicateRequest, Receiver: "r", Route: "t", Partition: 5, Origin: origin{2, 3}, Sequence: 4, Change: change, From: "f",
	}
	want := "\x88\xa6Change" + encodedChange + "\xa4From\xa1f\xa4Kind\x03\xa6Origin" + encodedOrigin +
		"\xa9Partition\x05\xa8Receiver\xa1r\xa5Route\xa1t\xa8Sequence\x04"
	if got := namedFields.encode(&request); string(got) != want {
		t.Errorf("got the request %q, want %q", got, want)
	}

	reply := kvReply{Code: otherEpoch, Error: "e", Change: change, Page: page{origin{2, 3}, []Change{change}, "n"}}
	want = "\x84\xa6Change" + encodedChange + "\xa4Code\x03\xa5Error\xa1e\xa4Page\x83\xa4Next\xa1n\xa6Origin" + encodedOrigin +
		"\xa7Records\x91" + encodedChange
	if got := namedFields.encode(&reply); string(got) != want {
		t.Errorf("got the reply %q, want %q", got, want)
	}
}

func TestKVPeersAreNodes(t *testing.T) {
	t.Parallel()
	for role, want := range map[certs.Role]bool{certs.Node: true, certs.Client: false, certs.Coordinator: false} {
		if _, err := verifyPeer([]byte(kvProtocol), &certs.Peer{Identity: certs.Identity{Role: role}}); (err == nil) != want {
			t.Errorf("%s: got %v, want accepted: %t", role, err, want)
		}
	}
	if _, err := verifyPeer([]byte("another protocol"), nil); err == nil {
		t.Error("another protocol was accepted")
	}
}
