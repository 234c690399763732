package cluster

import (
	"bytes"
	"testing"

	"github.com/holdfast-io/holdfast/transport/certs"
)

func FuzzKVMessages(f *testing.F) {
	change := Change{Key: "\xff", Value: []byte{0}}
	f.Add(encodeMessage(&kvRequest{Kind: replicateRequest, Sequence: 1 << 40, Change: change}))
	f.Add(encodeMessage(&kvRequest{Kind: swapRequest, Change: change, Expected: &change, Lock: 7}))
	f.Add(encodeMessage(&kvReply{Code: applied, Page: page{Records: []Change{change}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		decodeReply(b)
		want, err := decodeRequest(b)
		if err != nil {
			return
		}

		got, err := decodeRequest(encodeMessage(&want))
		if err != nil {
			t.Fatalf("decode %+v again: %v", want, err)
		}
		if got.Change.Key != want.Change.Key {
			t.Errorf("got key %q, want %q", got.Change.Key, want.Change.Key)
		}
		if !bytes.Equal(got.Change.Value, want.Change.Value) {
			t.Errorf("got value %q, want %q", got.Change.Value, want.Change.Value)
		}
	})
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
	if got := encodeMessage(&request); string(got) != want {
		t.Errorf("got the request %q, want %q", got, want)
	}

	reply := kvReply{Code: otherEpoch, Error: "e", Change: change, Page: page{origin{2, 3}, []Change{change}, "n"}}
	want = "\x84\xa6Change" + encodedChange + "\xa4Code\x03\xa5Error\xa1e\xa4Page\x83\xa4Next\xa1n\xa6Origin" + encodedOrigin +
		"\xa7Records\x91" + encodedChange
	if got := encodeMessage(&reply); string(got) != want {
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
