package raftgroup

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestRaftLogger(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	l := newRaftLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo})))
	l.Debug("debug message")
	l.With("term", 3).Named("net").Warn("lost a peer", "servers", hclog.Fmt("%d of %d", 1, 3))
	l.stopping.Store(true)
	l.Error("error while stopping")
	got := out.String()
	for _, part := range []string{`level=WARN`, `msg="lost a peer"`, "component=raft", "term=3", `"1 of 3"`} {
		if !strings.Contains(got, part) {
			t.Errorf("got log %q, want %s in it", got, part)
		}
	}
	for _, part := range []string{"debug message", "error while stopping"} {
		if strings.Contains(got, part) {
			t.Errorf("got log %q, want no %q", got, part)
		}
	}
}
