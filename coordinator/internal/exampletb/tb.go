// Package exampletb provides a testing.TB for Example functions, which are not given one. Only tests import it.
package exampletb

import (
	"fmt"
	"io"
	"os"
	"slices"
	"testing"
)

// TB implements the methods of testing.TB that package coordinatortest calls.
type TB struct {
	testing.TB
	cleanups []func()
}

// Helper implements testing.TB.
func (*TB) Helper() {}

// Output implements testing.TB.
func (*TB) Output() io.Writer { return os.Stderr }

// Fatal implements testing.TB.
func (*TB) Fatal(args ...any) { panic(fmt.Sprint(args...)) }

// Fatalf implements testing.TB.
func (*TB) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// Cleanup implements testing.TB. The functions run in End.
func (tb *TB) Cleanup(f func()) { tb.cleanups = append(tb.cleanups, f) }

// TempDir implements testing.TB.
func (tb *TB) TempDir() string {
	dir, err := os.MkdirTemp("", "holdfast-example")
	if err != nil {
		panic(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// End runs the cleanup functions in reverse order, like the end of a test.
func (tb *TB) End() {
	for _, cleanup := range slices.Backward(tb.cleanups) {
		cleanup()
	}
}
