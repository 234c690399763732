package sandbox

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const endless = "redis.call('ping') while true do end"

func newPool(t testing.TB, workers int, cpuTime time.Duration) *Pool {
	p := NewPool(workers, cpuTime)
	t.Cleanup(p.Close)
	return p
}

func TestMemoryOfWorkersCanBeLowered(t *testing.T) {
	t.Parallel()
	p := newPool(t, 1, time.Minute)
	p.Memory = DefaultMemory / 2
	wantOne(t, p, "for i = 1, 100 do local garbage = ('x'):rep(1e6) end return 1")
	script := newScript("local t = {} for i = 1, 80 do t[i] = ('x'):rep(1e6) end while true do end", func() {})
	if _, err := p.Run(t.Context(), script); !errors.Is(err, ErrMemoryLimit) {
		t.Errorf("got %v, want %v", err, ErrMemoryLimit)
	}
}

// newScript returns a script whose commands call onCommand, and reply "1".
func newScript(text string, onCommand func()) *Script {
	return &Script{Text: []byte(text), Keys: [][]byte{[]byte("k")}, Args: [][]byte{[]byte("1")}, Call: func([][]byte) (resp.Reply, error) {
		onCommand()
		return resp.Text("1"), nil
	}}
}

func wantOne(t testing.TB, p *Pool, text string) {
	t.Helper()
	if got, err := p.Run(t.Context(), newScript(text, func() {})); err != nil || got.Integer() != 1 {
		t.Fatalf("%s: got %q, %v, want 1", text, got.Append(nil, 2), err)
	}
}

func TestLimitsEndScripts(t *testing.T) {
	t.Parallel()
	if _, err := newPool(t, 1, 20*time.Millisecond).Run(t.Context(), newScript(endless, func() {})); !errors.Is(err, ErrTimeLimit) {
		t.Errorf("got %v, want %v", err, ErrTimeLimit)
	}
	p := newPool(t, 1, time.Minute)
	if _, err := p.Run(t.Context(), newScript("local t = {} for i = 1, 400 do t[i] = ('x'):rep(1e6) end", func() {})); !errors.Is(err, ErrMemoryLimit) {
		t.Errorf("got %v, want %v", err, ErrMemoryLimit)
	}
	wantOne(t, p, "for i = 1, 200 do local garbage = ('x'):rep(1e6) end return 1")
	wantOne(t, p, "local t = {} t[2e7] = 1 return t[2e7]")
}

func TestEndlessScriptLeavesWorkersForOthers(t *testing.T) {
	t.Parallel()
	p := newPool(t, 2, time.Hour)
	ctx, cancel := context.WithCancel(t.Context())
	started := make(chan struct{}, 3)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()

	for range cap(started) {
		running.Go(func() {
			if _, err := p.Run(ctx, newScript(endless, func() { started <- struct{}{} })); !errors.Is(err, ErrDeadline) {
				t.Errorf("got %v, want %v", err, ErrDeadline)
			}
		})
	}
	<-started

	wantOne(t, p, "return 1")
}

func TestWorkersAreReplaced(t *testing.T) {
	t.Parallel()
	p := newPool(t, 1, time.Minute)
	wantOne(t, p, "return 1")
	w := p.idle[0]
	w.process.Signal(syscall.SIGTERM)
	wantOne(t, p, "return 1")
	if p.idle[0] != w {
		t.Fatal("SIGTERM has ended a worker, whose node may still serve")
	}
	if _, err := p.Run(t.Context(), newScript(endless, w.kill)); !errors.Is(err, ErrWorker) {
		t.Errorf("killed worker: got %v, want %v", err, ErrWorker)
	}
	wantOne(t, p, "return 1")

	w = p.idle[0]
	w.files[0].Close() // as if the node had exited
	if state, err := w.wait(); state.ExitCode() != exitFailed {
		t.Errorf("got %v, %v, want a worker that exits by itself", state, err)
	}
	wantOne(t, p, "return 1")

	w = p.idle[0]
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	pause := func() {
		w.process.Signal(syscall.SIGSTOP)
		cancel()
	}
	if _, err := p.Run(ctx, newScript(endless, pause)); !errors.Is(err, ErrDeadline) {
		t.Errorf("paused worker: got %v, want %v", err, ErrDeadline)
	}
	wantOne(t, p, "return 1")
}

func BenchmarkUnlock(b *testing.B) {
	p := newPool(b, 1, time.Minute)
	for b.Loop() {
		wantOne(b, p, `if redis.call("get", KEYS[1]) == ARGV[1] then return tonumber(redis.call("del", KEYS[1])) end`)
	}
	b.ReportMetric(float64(workerCPU(p))/float64(b.N), "worker-ns/op")
}

func BenchmarkStart(b *testing.B) {
	var cpu time.Duration
	for b.Loop() {
		p := NewPool(1, time.Minute)
		wantOne(b, p, "return 1")
		cpu += workerCPU(p)
	}
	b.ReportMetric(float64(cpu)/float64(b.N), "worker-ns/op")
}

// workerCPU closes a pool, and returns the CPU time of its only worker.
func workerCPU(p *Pool) time.Duration {
	w := p.idle[0]
	p.Close()
	state, _ := w.wait()
	return state.UserTime() + state.SystemTime()
}

func TestMessagesAreReservedBeforeTheyAreRead(t *testing.T) {
	t.Parallel()
	p := newPool(t, 1, time.Minute)
	errNoMemory := errors.New("no memory")
	for _, text := range []string{
		"redis.call('set', KEYS[1], ('x'):rep(1e6))",
		"return ('x'):rep(1e6)",
		"local t = {} for i = 1, 3e4 do t[i] = 1 end return t",
	} {
		s := newScript(text, func() { t.Errorf("%s: the command has run", text) })
		s.Reserve = func(weight int) error {
			if weight > 1e6 {
				return errNoMemory
			}
			return nil
		}

		if _, err := p.Run(t.Context(), s); !errors.Is(err, errNoMemory) {
			t.Errorf("%s: got %v, want %v", text, err, errNoMemory)
		}
		wantOne(t, p, "return 1")
	}
}
