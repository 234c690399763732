package liveness

import "time"

// Config holds a detector's timings. Zero means the default.
type Config struct {
	// SuspectAfter is how long a node may send no heartbeat, have an fsync under way, or not
	// apply a newer map, before it is suspected. Default 1 s.
	SuspectAfter time.Duration
	// DiskFailedAfter is how long an fsync may take before the node's replicas are removed even if fewer
	// than min-in-sync remain. Default 10 s.
	DiskFailedAfter time.Duration
	// MapUnreachedAfter is how long a newer map may not reach a node before the node is suspected.
	// Default 3 s, in which the node finds a coordinator that has the map.
	MapUnreachedAfter time.Duration
	// NeverHeardAfter replaces SuspectAfter for a node that has sent no heartbeat since the
	// coordinator started. Default 10 s.
	NeverHeardAfter time.Duration
	// NotServingAfter is how long a primary may not serve a partition whose replicas are all
	// live. Default 2 s.
	NotServingAfter time.Duration
	// TickInterval is the time between the caller's calls of Tick. Default 100 ms.
	TickInterval time.Duration
	// MaxTickDelay is how late a tick may be before all periods restart. Default 500 ms.
	MaxTickDelay time.Duration
	// AliveWithin is how recent a heartbeat must be to prove that an accused node is alive.
	// Default 500 ms, two heartbeats.
	AliveWithin time.Duration
	// SettleTime is how long an incarnation must be in the map before it is ready to lead. Default
	// 2 s, longer than the startup wait (rule L5).
	SettleTime time.Duration
	// MapCompareTimeout is how long a new leader waits to hear which map a node has. Default 2 s,
	// twice the longest pause between two attempts to connect.
	MapCompareTimeout time.Duration
	// ConfirmAfter is how long a node must have applied the first placement before its replicas
	// count as stored. Default 5 s.
	ConfirmAfter time.Duration
}

func (c Config) withDefaults() Config {
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{
		{&c.SuspectAfter, time.Second},
		{&c.DiskFailedAfter, 10 * time.Second},
		{&c.MapUnreachedAfter, 3 * time.Second},
		{&c.NeverHeardAfter, 10 * time.Second},
		{&c.NotServingAfter, 2 * time.Second},
		{&c.TickInterval, 100 * time.Millisecond},
		{&c.MaxTickDelay, 500 * time.Millisecond},
		{&c.AliveWithin, 500 * time.Millisecond},
		{&c.SettleTime, 2 * time.Second},
		{&c.MapCompareTimeout, 2 * time.Second},
		{&c.ConfirmAfter, 5 * time.Second},
	} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	return c
}
