package bench

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"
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
