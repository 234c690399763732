package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Beside runs background while do runs. The context of background is cancelled when do returns. It is an error if
// background returns before.
func Beside(ctx context.Context, background, do func(context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(ctx)
	group.Go(func() error {
		err := background(running)
		if running.Err() == nil {
			return errors.Join(errors.New("the work in the background ended too early"), err)
		}
		return nil
	})
	group.Go(func() error {
		defer stop()
		return do(ctx)
	})
	return group.Wait()
}

// Watches are watches with a connection each.
type Watches struct {
	Count int
	// Open returns the store and the prefix for the watch with a number.
	Open func(number int) (s Store, prefix string)
	// OnChange, if set, is called for each message that has changes.
	OnChange func()

	open, events atomic.Int64
}

// While opens the watches, calls do, and closes the watches. It is an error if a watch ends before.
func (w *Watches) While(ctx context.Context, do func(context.Context) error) error {
	return Beside(ctx, w.follow, func(ctx context.Context) error {
		if err := waitForCount(ctx, "all watches are open", 2*time.Minute, &w.open, int64(w.Count)); err != nil {
			return err
		}
		return do(ctx)
	})
}

// follow runs the watches until ctx is done or one of the watches ends.
func (w *Watches) follow(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	opening := make(chan struct{}, 50) // a server accepts connections one after another
	for number := range w.Count {
		opening <- struct{}{}
		group.Go(func() error {
			release := sync.OnceFunc(func() { <-opening })
			defer release()
			begin := sync.OnceFunc(func() { w.open.Add(1); release() })
			s, prefix := w.Open(number)
			defer s.Close()
			return errors.Join(errors.New("a watch has ended"), s.Watch(ctx, prefix, func(changes int) {
				begin()
				w.events.Add(int64(changes))
				if changes > 0 && w.OnChange != nil {
					w.OnChange()
				}
			}))
		})
		if ctx.Err() != nil {
			break
		}
	}
	<-ctx.Done() // there may be no watches to wait for
	return group.Wait()
}

// Write runs a round of writes, and waits until seenBy watches have seen each write. Call it once.
func (w *Watches) Write(ctx context.Context, p load.Pace, writers []load.Call, seenBy int) (*load.Round, error) {
	round, err := load.Repeat(ctx, p, writers)
	if err != nil {
		return nil, err
	}
	return round, waitForCount(ctx, "the watches have seen all writes", RequestTimeout, &w.events, round.Operations()*int64(seenBy))
}

func waitForCount(ctx context.Context, what string, timeout time.Duration, count *atomic.Int64, want int64) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return wait.Until(ctx, what, func(context.Context) error {
		if got := count.Load(); got != want {
			return fmt.Errorf("got %d, want %d", got, want)
		}
		return nil
	})
}
