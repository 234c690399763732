package httpguard

import (
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// Each step of a connection stands for 10 ms of work. Without the pacer, another goroutine waits for a step of each.
func TestBusyConnectionsLeaveRunQueueShort(t *testing.T) { // the test needs the scheduler for itself
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const connections, stepsEach = 200, 20
	p := newPacer()
	var steps atomic.Int64
	var running sync.WaitGroup
	for range connections {
		running.Go(func() {
			for range stepsEach {
				p.pace(time.Duration(steps.Load())*10*time.Millisecond, new(ClientClock))
				steps.Add(1)
				runtime.Gosched() // the time slice has ended
			}
		})
	}

	longest := int64(0)
	for before := steps.Load(); before < connections*stepsEach; before = steps.Load() {
		runtime.Gosched()
		longest = max(longest, steps.Load()-before)
	}
	running.Wait()
	if longest > connections/4 {
		t.Errorf("a goroutine has waited for %d steps of connections, want far fewer than %d", longest, connections)
	}
}

func TestClientClockSlowsDownWhileConnectionWaitsForTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		l := NewListener(listenAt(t, network, "server:80"), ConnLimits{MaxConns: 2}, monotonicClock(), slog.New(slog.DiscardHandler))
		defer l.Close()
		client := dialFrom(t, network, "client", l)
		server := acceptFrom(t, l)

		clock := ConnOf(server).ClientClock()
		wantAfterSecond := func(state string, want time.Duration) {
			t.Helper()
			synctest.Wait()
			before := clock.Now()
			<-time.After(time.Second)
			if got := clock.Now().Sub(before); got != want {
				t.Errorf("%s: the clock has advanced by %v, want %v", state, got, want)
			}
		}
		for range cap(l.pacer.turns) {
			l.pacer.turns <- struct{}{}
		}

		began := clock.Now()
		go server.Read(make([]byte, 1))
		wantAfterSecond("a read waits for the client", time.Second)
		client.Write([]byte{0})
		wantAfterSecond("the read waits for its turn", time.Second/slowdown)
		go server.Write(make([]byte, minPacedWrite))
		wantAfterSecond("a write waits too", time.Second/slowdown)
		<-l.pacer.turns
		wantAfterSecond("both have had their turns", time.Second)

		const want = 2*time.Second + 2*time.Second/slowdown
		if got := clock.Now().Sub(began); got != want {
			t.Errorf("the clock has advanced by %v in total, want %v", got, want)
		}
	})
}
