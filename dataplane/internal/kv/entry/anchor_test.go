package entry

import (
	"errors"
	"testing"
)

func TestResultTimeLeavesOutOutages(t *testing.T) {
	t.Parallel()
	const minute LoggedTime = 60_000
	first := Anchor{}.AfterSkip(20*minute, 80*minute)
	second := first.AfterSkip(83*minute, 200*minute)
	muchLater := second.AfterSkip(300*minute, 301*minute)

	for _, test := range []struct {
		name      string
		anchor    Anchor
		now, want LoggedTime
	}{
		{"without an outage", Anchor{}, 5 * minute, 5 * minute},
		{"after an outage", first, 89 * minute, 29 * minute},
		{"when the earlier results have expired", first, 90 * minute, 90 * minute},
		{"after two outages", second, 201 * minute, 24 * minute},
		{"after an outage long after the others", muchLater, 302 * minute, 301 * minute},
	} {
		if got := test.anchor.ResultTime(test.now); got != test.want {
			t.Errorf("%s: got minute %d, want %d", test.name, got/minute, test.want/minute)
		}
	}
}

func TestAnchorEntry(t *testing.T) {
	t.Parallel()
	want := Anchor{UnixMilli: 1, At: 2, Skipped: 3, ResumedAt: 300}
	e := NewAnchorEntry(want)
	e.ClusterVersion = AnchorVersion
	if got, want := string(e.Value), "\x01\x02\x03\xac\x02"; got != want {
		t.Errorf("got the encoding %q, want %q", got, want)
	}

	decoded, _, err := DecodeEntry(e.AppendTo(nil))
	if got, ok := decoded.Anchor(); err != nil || !ok || got != want {
		t.Errorf("decoded %+v, %t, %v, want %+v", got, ok, err, want)
	}

	e.Value = e.Value[:3]
	if _, _, err := DecodeEntry(e.AppendTo(nil)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a truncated anchor: got %v, want ErrCorrupt", err)
	}
}
