package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// TestLaterIncarnations checks that each start draws a new incarnation and records those since
// the accepted one.
func TestLaterIncarnations(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	next := func() StoreIdentity {
		t.Helper()
		f := open(t, o)
		defer f.close()
		return f.Identity()
	}

	first := next()
	if first.Incarnation.ID == 0 {
		t.Fatal("first start: incarnation ID 0, want a random one")
	}
	if !first.Accepted.IsZero() {
		t.Fatalf("first start: accepted incarnation %v, want none", first.Accepted)
	}
	if len(first.LaterIncarnations) > 0 {
		t.Fatalf("first start: later incarnations %v, want none", first.LaterIncarnations)
	}

	second := next()
	if second.Incarnation.ID == first.Incarnation.ID || !slices.Equal(second.LaterIncarnations, []partition.Incarnation{first.Incarnation}) {
		t.Fatalf("second start: %+v, after incarnation %v", second, first.Incarnation)
	}

	f := open(t, o)
	if err := f.AcceptIncarnation(7); err != nil {
		t.Fatal(err)
	}
	third := f.Identity()
	if third.Accepted != third.Incarnation || len(third.LaterIncarnations) > 0 {
		t.Errorf("after acceptance: %+v", third)
	}
	if err := f.AcceptIncarnation(7); err != nil { // a retry changes nothing
		t.Fatal(err)
	}
	f.close()

	fourth := next()
	if fourth.Accepted != third.Incarnation {
		t.Errorf("fourth start: accepted incarnation %v, want %v", fourth.Accepted, third.Incarnation)
	}
	if len(fourth.LaterIncarnations) > 0 {
		t.Errorf("fourth start: later incarnations %v, want none", fourth.LaterIncarnations)
	}

	fifth := next()
	if fifth.Accepted != third.Incarnation {
		t.Errorf("fifth start: accepted incarnation %v, want %v", fifth.Accepted, third.Incarnation)
	}
	if want := []partition.Incarnation{fourth.Incarnation}; !slices.Equal(fifth.LaterIncarnations, want) {
		t.Errorf("fifth start: later incarnations %v, want %v", fifth.LaterIncarnations, want)
	}
}

// TestCopiedDirectoryDrawsOtherIncarnation opens a data directory and its copy. Their
// incarnations must differ, though all else is equal.
func TestCopiedDirectoryDrawsOtherIncarnation(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	if err := f.AcceptIncarnation(7); err != nil {
		t.Fatal(err)
	}
	f.close()

	other := smallOptions(t.TempDir())
	if err := os.CopyFS(filepath.Join(other.Dir, "."), os.DirFS(o.Dir)); err != nil {
		t.Fatal(err)
	}

	a, b := open(t, o).Identity(), open(t, other).Identity()
	if a.Incarnation.Number != b.Incarnation.Number {
		t.Fatalf("the copy has incarnation number %d, want %d", b.Incarnation.Number, a.Incarnation.Number)
	}
	if a.StoreID != b.StoreID {
		t.Fatalf("the copy has store ID %v, want %v", b.StoreID, a.StoreID)
	}
	if a.Accepted != b.Accepted {
		t.Fatalf("the copy has the accepted incarnation %v, want %v", b.Accepted, a.Accepted)
	}
	if a.Incarnation == b.Incarnation {
		t.Errorf("both have incarnation %v", a.Incarnation)
	}
}

// TestLaterIncarnationsAreLimited checks that the oldest incarnations are dropped, but never the
// accepted one.
func TestLaterIncarnationsAreLimited(t *testing.T) {
	t.Parallel()
	s := storeState{Incarnation: partition.Incarnation{Number: 1, ID: 1}}
	s.Accepted = s.Incarnation
	for range maxIncarnations + 10 {
		s.nextIncarnation()
	}

	if len(s.LaterIncarnations) != maxIncarnations {
		t.Fatalf("%d later incarnations, want %d", len(s.LaterIncarnations), maxIncarnations)
	}
	if got := s.LaterIncarnations[0].Number; got != 11 {
		t.Errorf("the later incarnations begin with number %d, want 11", got)
	}
	if want := (partition.Incarnation{Number: 1, ID: 1}); s.Accepted != want {
		t.Errorf("accepted incarnation %v, want %v", s.Accepted, want)
	}
}

func TestAdvanceIncarnation(t *testing.T) {
	t.Parallel()
	o := smallOptions(t.TempDir())
	f := open(t, o)
	if err := f.AdvanceIncarnation(41); err != nil {
		t.Fatal(err)
	}
	f.close()

	f = open(t, o)
	if got := f.Identity().Incarnation.Number; got != 42 {
		t.Errorf("next incarnation has number %d, want 42", got)
	}

	if err := f.AcceptIncarnation(7); err != nil {
		t.Fatal(err)
	}
	f.close()
	if got := open(t, o).Identity().Incarnation.Number; got != 43 {
		t.Errorf("incarnation after that has number %d, want 43", got)
	}
}

func TestRBACPolicyIsStored(t *testing.T) {
	t.Parallel()
	e := &Engine{options: Options{Dir: t.TempDir()}}
	if got, err := e.RBACPolicy(); got != nil || err != nil {
		t.Errorf("empty directory: got %q, %v, want nothing", got, err)
	}

	for _, want := range []string{"first", "second"} {
		if err := e.SaveRBACPolicy([]byte(want)); err != nil {
			t.Fatal(err)
		}
		if got, err := e.RBACPolicy(); string(got) != want || err != nil {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}

	path := filepath.Join(e.options.Dir, rbacPolicyFile)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v, want a file that only its owner can read", info, err)
	}

	if err := os.WriteFile(path, []byte("secone----"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := e.RBACPolicy(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("changed file: got %q, %v, want %v", got, err, ErrCorrupt)
	}
}
