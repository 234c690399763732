package ledger

import (
	"strings"
	"testing"
	"time"
)

func TestFollowerFindsWrongViews(t *testing.T) {
	t.Parallel()
	var l Ledger
	accounts := l.Group(0)
	transfer := &Transfer{From: accounts[0], To: accounts[1], Amount: 5}
	l.Begin(transfer)
	whole := State{transfer.From: -5, transfer.To: 5, transfer.Receipt.Key: 1}
	torn := State{transfer.From: -5, transfer.Receipt.Key: 1}

	for name, test := range map[string]struct {
		follower Follower
		states   []State
		want     string // a part of the last state's error
	}{
		"whole":             {states: []State{{}, whole}},
		"torn":              {states: []State{{}, torn}, want: "is torn"},
		"torn group":        {Follower{IsGroup: true}, []State{{transfer.To: 5}}, "adds up to 5"},
		"torn, as expected": {follower: Follower{MayBeTorn: true}, states: []State{torn}},
		"going back":        {Follower{MayBeTorn: true}, []State{whole, {}}, "gone back"},
	} {
		f := test.follower
		f.Ledger = &l
		f.Began = time.Now()

		var err error
		for _, state := range test.states {
			err = f.Check(state)
		}
		if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}
