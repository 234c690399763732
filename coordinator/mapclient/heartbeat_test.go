package mapclient

import "testing"

func TestHeartbeatKeepsLargestSizes(t *testing.T) {
	t.Parallel()
	sizes := append(make([]ReplicaSize, MaxLargestReplicas), ReplicaSize{Bytes: 7})
	if got := keepLargest(sizes); len(got) != MaxLargestReplicas || got[0].Bytes != 7 {
		t.Errorf("got %v, want the largest %d", got, MaxLargestReplicas)
	}
}
