package main

import (
	"testing"
	"testing/synctest"
)

func TestFailedNodeExitsIfCloseHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan error)
		defer close(hang)
		if err := closeFailedNode(func() error { return <-hang }); err == nil {
			t.Error("got no error, want the timeout")
		}
	})
}
