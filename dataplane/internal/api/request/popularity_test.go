package request

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestHotKeyIsMuchMorePopularThanTheOthers(t *testing.T) {
	t.Parallel()
	p := new(popularity)
	hotKey := func(at time.Duration, keys string) string {
		return string(p.hotKey(replica.Time(at), bytes.FieldsSeq([]byte(keys))))
	}
	for i := range 20 {
		hotKey(0, fmt.Sprint("order", i, " orders revenue {stats}a {stats}b"))
	}

	for _, c := range []struct {
		at         time.Duration
		keys, want string
	}{
		{0, "new1 orders", "orders"},
		{0, "orders new2", "orders"},
		{0, "new3 {stats}c {stats}a", "{stats}c"},
		{0, "new4 orders revenue", ""},
		{0, "{new5}a {new5}b {new5}c {new5}d {new5}e new6", ""},
		{time.Second, "new7 orders", "orders"},
		{time.Hour, "new8 orders", ""},
	} {
		if got := hotKey(c.at, c.keys); got != c.want {
			t.Errorf("%s at %v: got %q, want %q", c.keys, c.at, got, c.want)
		}
	}
}
