package protocol

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

var sampleHandshake = Handshake{
	Role: RoleNode, Name: "n1", ClusterID: "c", Application: "a", Store: 5, Incarnation: partition.Incarnation{Number: 6, ID: 7}, HTTPAddr: "h", PeerAddr: "p",
	ClusterVersions: partition.ClusterVersionRange{Lowest: 1, Highest: 3, Cluster: partition.ClusterVersionMark{ClusterVersion: 2, Release: "r"}},
}

func TestHandshakeRoundTrip(t *testing.T) {
	t.Parallel()
	if got, err := DecodeHandshake(sampleHandshake.Encode()); err != nil || got != sampleHandshake {
		t.Errorf("got %+v, %v, want %+v", got, err, sampleHandshake)
	}
}

func TestInvalidHandshakeIsRejected(t *testing.T) {
	t.Parallel()
	encoded := sampleHandshake.Encode()
	for n := range encoded {
		if got, err := DecodeHandshake(encoded[:n]); err == nil {
			t.Errorf("%d of %d bytes: got %+v, want an error", n, len(encoded), got)
		}
	}
	for _, role := range []Role{0, RoleCoordinator + 1} {
		if got, err := DecodeHandshake(Handshake{Role: role}.Encode()); err == nil {
			t.Errorf("%v: got %+v, want an error", role, got)
		}
	}
}

func FuzzDecodeHandshake(f *testing.F) {
	f.Add(sampleHandshake.Encode())
	f.Add(Handshake{Role: RoleCoordinator, Name: "c1"}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := DecodeHandshake(b)
		if err != nil {
			return
		}
		if again, err := DecodeHandshake(h.Encode()); err != nil || again != h {
			t.Fatalf("%+v was decoded as %+v, %v", h, again, err)
		}
	})
}
