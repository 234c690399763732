package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	holdfast "github.com/holdfast-io/holdfast/dataplane/client"
)

// openClient returns a Go client, which lasts until ctx is done.
func (n *everydayNode) openClient(ctx context.Context, l link) (*holdfast.Client, error) {
	c, err := holdfast.New(holdfast.Config{
		Servers: []string{"https://" + n.at(l, n.nodes[0].HTTP)},
		TLS:     n.tlsConfig(),
		Token:   holdfast.NewToken(n.token),
	})
	if err == nil {
		context.AfterFunc(ctx, c.Close)
	}
	return c, err
}

// beginMirror measures how long a mirror takes for its first view of some keys.
func beginMirror(keys keySet, l link) measurement {
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		c, err := n.openClient(ctx, l)
		if err != nil {
			return 0, err
		}
		return timed(func() error {
			m, err := c.Mirror(ctx, keys.prefix())
			if err != nil {
				return err
			}
			defer m.Close()

			if got := m.View().Len(); got != keys.count {
				return fmt.Errorf("the mirror has %d keys, want %d", got, keys.count)
			}
			return nil
		})
	}
}

// followTransactions measures the average time from the start of a transaction of two keys until a mirror shows it.
func followTransactions(l link) measurement {
	const transactions = 10
	return func(ctx context.Context, n *everydayNode) (float64, error) {
		c, err := n.openClient(ctx, l)
		if err != nil {
			return 0, err
		}
		if _, err := c.DeletePrefix(ctx, "flags/"); err != nil {
			return 0, err
		}
		m, err := c.Mirror(ctx, "flags/")
		if err != nil {
			return 0, err
		}
		defer m.Close()

		took, err := timed(func() (err error) {
			for i := 0; i < transactions && err == nil; i++ {
				err = writeAndAwait(ctx, c, m, strconv.Itoa(i))
			}
			return err
		})
		return took / transactions, err
	}
}

func writeAndAwait(ctx context.Context, c *holdfast.Client, m *holdfast.Mirror, value string) error {
	txn := c.Txn().Then(holdfast.PutOp("flags/a", []byte(value)), holdfast.PutOp("flags/b", []byte(value)))
	if _, err := txn.Do(ctx); err != nil {
		return err
	}

	for view, err := range m.Views(ctx) {
		if err != nil {
			return err
		}
		a, _ := view.Get("flags/a")
		b, _ := view.Get("flags/b")
		if string(a.Value) == value && string(b.Value) == value {
			return nil
		}
	}
	return errors.Join(errors.New("the mirror has not shown the transaction"), ctx.Err())
}
