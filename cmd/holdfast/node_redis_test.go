package main

import (
	"log/slog"
	"testing"
)

func TestRedisTimeoutIsExplicitEvenAtItsDefault(t *testing.T) {
	for _, c := range []struct {
		source, variable string
		flags            []string
		want             string
	}{
		{source: "default", want: "2.9s"},
		{source: "flag", flags: []string{"--redis-timeout=2.9s"}, want: "2.9s for all clients"},
		{source: "environment", variable: "2900ms", want: "2.9s for all clients"},
		{source: "file", flags: []string{"--config", writeConfig(t, "redis-timeout: 2.9s\n")}, want: "2.9s for all clients"},
		{source: "other value", flags: []string{"--redis-timeout=5s"}, want: "5s"},
	} {
		t.Run(c.source, func(t *testing.T) {
			if c.variable != "" {
				t.Setenv("HOLDFAST_REDIS_TIMEOUT", c.variable)
			}
			args := []string{"node", "--id=n1", "--data-dir", t.TempDir(), "--coordinators=127.0.0.1:1"}
			line, err := parseArgs(t, append(args, c.flags...)...)
			if err != nil {
				t.Fatal(err)
			}

			limits := line.Node.config(slog.New(slog.DiscardHandler), nil).Redis
			if want := c.source != "default"; limits.IsTimeoutExplicit != want {
				t.Errorf("the timeout is explicit: got %v, want %v", limits.IsTimeoutExplicit, want)
			}
			if got := limits.DescribeTimeout(); got != c.want {
				t.Errorf("got the timeout %q, want %q", got, c.want)
			}
		})
	}
}
