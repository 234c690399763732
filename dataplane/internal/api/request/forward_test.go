package request

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// scriptedBackend responds to the nth attempt after n milliseconds. As a Tracer, it counts the handler's wake-ups.
type scriptedBackend struct {
	Backend
	began   time.Time
	first   replica.Outcome // the outcome of the first attempt; all others find a value
	sentAt  []time.Duration
	wakeUps int
}

func (*scriptedBackend) Fenced() error                                           { return nil }
func (*scriptedBackend) StartAttempt(partition.NodeID, *partition.Configuration) {}
func (b *scriptedBackend) EndAttemptWait()                                       { b.wakeUps++ }

func (*scriptedBackend) EndTransaction(map[partition.ID]partition.NodeID, int) {}
func (b *scriptedBackend) Now() replica.Time                                   { return replica.Time(time.Since(b.began)) }

func (*scriptedBackend) Map() *partition.Map {
	return &partition.Map{Partitions: []partition.Configuration{{Epoch: 1, Primary: "n1"}}}
}

func (b *scriptedBackend) Send(_ partition.NodeID, _ replica.Operation, done func(replica.Response, routing.Delivery)) {
	resp := replica.Response{Outcome: replica.Found}
	if len(b.sentAt) == 0 {
		resp = replica.Response{Outcome: b.first, Configuration: &partition.Configuration{Epoch: 2, Primary: "n2"}}
	}
	b.sentAt = append(b.sentAt, time.Since(b.began))
	time.AfterFunc(time.Duration(len(b.sentAt))*time.Millisecond, func() { done(resp, routing.Replied) })
}

func TestForwarderWakesOnlyForRetriesAndLastResponse(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		first   replica.Outcome
		wakeUps int
		took    time.Duration
	}{{replica.Found, 1, 16 * time.Millisecond}, {replica.NotPrimary, 2, 18 * time.Millisecond}} {
		synctest.Test(t, func(t *testing.T) {
			b := &scriptedBackend{began: time.Now(), first: test.first}
			s, err := New(Options{Backend: b})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()

			f := s.AcquireForwarder(0)
			defer f.Finish()
			f.Tracer = b
			for range 16 {
				f.Add(replica.Operation{Action: replica.Get, Deadline: b.Now().Add(time.Second)})
			}
			f.Run(t.Context(), b.Now())
			if took := time.Since(b.began); b.wakeUps != test.wakeUps || took != test.took {
				t.Errorf("%+v: got %d wake-ups in %v, and attempts at %v", test, b.wakeUps, took, b.sentAt)
			}
		})
	}
}

func TestLateLargeWriteIsNotSent(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		size         int
		waited, left time.Duration
		isSent       bool
	}{
		"late":                 {1 << 20, 2 * time.Second, 300 * time.Millisecond, false},
		"late, but small":      {1 << 10, 2 * time.Second, 300 * time.Millisecond, true},
		"with enough time":     {1 << 20, 2 * time.Second, time.Second, true},
		"with a short timeout": {1 << 20, 0, 100 * time.Millisecond, true},
	} {
		s := &Service{}
		s.Backend = idleBackend{}
		c := Call{service: s, timeout: test.waited + test.left, deadline: replica.Time(test.left)}
		ops := []replica.Operation{{Action: replica.Put, Write: replica.Write{Value: make([]byte, test.size)}}}
		results := make([]Result, 1)

		isSent := len(c.rejectLate(ops, results, []int{0})) == 1
		if isSent != test.isSent || isSent != (results[0].Failure == nil) {
			t.Errorf("%s: sent %t with the failure %v, want sent %t", name, isSent, results[0].Failure, test.isSent)
		}
	}
}
