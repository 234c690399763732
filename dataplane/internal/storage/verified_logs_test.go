package storage

import (
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

func TestCleanStopKeepsLogsVerified(t *testing.T) {
	t.Parallel()
	nothing := func(*Engine) error { return nil }
	for name, test := range map[string]struct {
		nextStart func(*Engine) error // that start ends with a crash
		want      bool
	}{
		"the next start never registers": {nothing, true},
		"the next start is accepted":     {func(e *Engine) error { return e.AcceptIncarnation(1) }, false},
		"the directory is an old copy":   {func(e *Engine) error { return e.AdvanceIncarnation(9) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := smallOptions(t.TempDir())
			f := open(t, o)
			f.write(1, f.CreatePartition(1, 7), put(1, "k", "v"))
			f.write(2, f.CreatePartition(2, 7), put(1, "k", "v"))
			if err := f.CloseVerified([]partition.ID{1}); err != nil {
				t.Fatal(err)
			}

			if err := test.nextStart(open(t, o).Engine); err != nil {
				t.Fatal(err)
			}
			f = open(t, smallOptions(crashImage(t, o.Dir)))
			other := f.recovered(2).Verified
			if got := f.recovered(1).Verified; got != test.want || other {
				t.Errorf("verified: %v and %v, want %v and false", got, other, test.want)
			}
		})
	}
}
