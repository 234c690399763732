package cluster

import (
	"errors"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestAcceptRejectsStaleEpochs(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	p := partitionZero(t, c)
	for _, test := range []struct {
		epoch partition.Epoch
		want  error
	}{
		{4, ErrStaleEpoch}, {5, nil}, {8, ErrNotReplica}, {5, nil},
	} {
		if err := c.Protocol().Accept(p, test.epoch); !errors.Is(err, test.want) {
			t.Errorf("Accept(%d) = %v, want %v", test.epoch, err, test.want)
		}
	}

	c.copies.mu.Lock()
	c.copies.get(0).epoch = 8
	c.copies.mu.Unlock()
	if err := c.Protocol().Accept(p, 5); !errors.Is(err, ErrStaleEpoch) {
		t.Errorf("below the disk's epoch: got %v, want ErrStaleEpoch", err)
	}

	c.publish(mapAtEpoch(9, nil))
	if err := c.Protocol().Accept(p, 8); !errors.Is(err, ErrStaleEpoch) {
		t.Errorf("below the map's epoch: got %v, want ErrStaleEpoch", err)
	}
	if err := c.Protocol().Accept(p, 9); err != nil {
		t.Error(err)
	}

	without := mapAtEpoch(10, func(conf *partition.Configuration) {
		conf.Primary = "n2"
		conf.Replicas = conf.Replicas[1:]
	})
	c.publish(without)
	if err := c.Protocol().Accept(p, 10); !errors.Is(err, ErrNotReplica) {
		t.Errorf("without a replica: got %v, want ErrNotReplica", err)
	}

	fenced := newPrimary(t)
	fenced.maps.Fence(&RejectedError{Node: "n1", Reason: "removed"})
	if err := fenced.Protocol().Accept(p, 5); !errors.Is(err, ErrFenced) {
		t.Errorf("fenced: got %v, want ErrFenced", err)
	}
}
