package executor

import (
	"sync"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestInboxKeepsOrderOfEachProducer(t *testing.T) {
	t.Parallel()
	const producers, each = 4, 2_000
	in := newInbox(1 << 30)
	var group sync.WaitGroup
	for producer := range producers {
		group.Go(func() {
			for record := range uint64(each) {
				in.addSynced(producer, 0, record)
			}
		})
	}

	var next [producers]uint64
	var b batch
	for seen := 0; seen < producers*each; {
		<-in.wake
		b = in.take(b)
		for _, s := range b.synced {
			if s.upTo != next[s.group] {
				t.Fatalf("producer %d: got record %d, want %d", s.group, s.upTo, next[s.group])
			}
			next[s.group]++
			seen++
		}
	}
	group.Wait()
}

func TestInboxLimitsMessagesUntilTaken(t *testing.T) {
	t.Parallel()
	in := newInbox(100)
	one := []peer.Message{{}}
	for i, want := range []bool{true, true, false} { // the message that exceeds the limit is accepted
		if got := in.addMessages(peer.Data, one, 90); got != want {
			t.Errorf("message %d accepted: got %t, want %t", i, got, want)
		}
	}

	if !in.addMessages(peer.Beacon, one, 90) {
		t.Error("beacon rejected because of other messages, want it accepted")
	}

	b := in.take(batch{})
	if len(b.messages.list) != 2 || len(b.beacons.list) != 1 {
		t.Errorf("took %d messages and %d beacons, want 2 and 1", len(b.messages.list), len(b.beacons.list))
	}

	for range 2 { // the second round reuses the batch that was full
		if !in.addMessages(peer.Data, one, 90) {
			t.Error("message rejected after the others were taken, want it accepted")
		}
		b = in.take(b)
	}
}

func TestClosedInboxRejectsInputs(t *testing.T) {
	t.Parallel()
	in := newInbox(100)
	in.close()

	if in.addEvent(nil) {
		t.Error("closed inbox accepted an event")
	}
	if in.addMessages(peer.Data, []peer.Message{{}}, 1) {
		t.Error("closed inbox accepted a message")
	}
	if in.addOperation(&replica.Operation{}) {
		t.Error("closed inbox accepted an operation")
	}

	in.addSynced(0, 0, 1)
	if b := in.take(batch{}); len(b.synced) != 0 {
		t.Error("closed inbox accepted synced records")
	}
}

func TestEmptiedBatchKeepsNothingAlive(t *testing.T) {
	t.Parallel()
	in := newInbox(1 << 30)
	in.addOperation(&replica.Operation{Key: []byte("k")})
	used := in.take(batch{})
	in.take(used)
	if op := used.operations[:1][0]; op.Key != nil {
		t.Error("emptied batch still refers to a key")
	}

	big := batch{operations: make([]replica.Operation, 0, keptCapacity+1)}
	in.take(big)
	if got := cap(in.next.operations); got != 0 {
		t.Errorf("capacity after a burst: got %d, want 0", got)
	}
}

func BenchmarkInbox(b *testing.B) {
	in := newInbox(1 << 40)
	op := replica.Operation{Key: []byte("key"), Write: replica.Write{Value: make([]byte, 100)}}
	var taken batch
	for i := range b.N {
		in.addOperation(&op)
		if i%64 == 63 {
			<-in.wake
			taken = in.take(taken)
		}
	}
}
