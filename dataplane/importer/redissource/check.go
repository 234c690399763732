package redissource

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	holdfast "github.com/holdfast-io/holdfast/dataplane/internal/api/redis"
)

// Usage is what the statistics and settings of a source say about its applications. It covers all databases.
type Usage struct {
	// Uptime is the shortest uptime among the servers. The statistics cover at most that time.
	Uptime time.Duration
	// Calls counts the calls of each command, such as "get" or "client|tracking". It is nil if no server reports them.
	Calls map[string]int
	// Policy is a maxmemory-policy that evicts keys. It is "" if no server has both such a policy and a memory limit.
	Policy      string
	EvictedKeys int
	// Notifications is the setting notify-keyspace-events.
	Notifications string
	// Clients counts the open connections of all servers, except for those of the import itself.
	Clients int
	// Unknown marks the information that at least one server withholds.
	Unknown struct{ Commands, Eviction, Notifications, Clients bool }
	// Unasked contains a sentence for the user about each server whose statistics are missing.
	Unasked []string
}

// Usage asks all servers for their statistics and settings.
func (s *Source) Usage(ctx context.Context) (*Usage, error) {
	u := &Usage{}
	for _, sh := range s.shards {
		if err := s.withConn(ctx, sh.addr, u.add); err != nil {
			return nil, err
		}
	}

	for _, addr := range s.replicas {
		if err := s.withConn(ctx, addr, u.add); err != nil {
			u.Unasked = append(u.Unasked, "A replica does not reply: "+err.Error()+".")
		}
	}
	if s.isReplica {
		u.Unasked = append(u.Unasked,
			"A replica does not count the reads, scripts and evictions of its primary. Check the primary too.")
	}
	return u, ctx.Err()
}

// add asks one server, and merges its replies into u.
func (u *Usage) add(c conn) error {
	info := fields{}
	for _, section := range []string{"default", "commandstats"} {
		part, err := c.info(section)
		if err != nil {
			return err
		}
		maps.Copy(info, part)
	}

	uptime := time.Duration(info.number("uptime_in_seconds")) * time.Second
	if u.Uptime == 0 || uptime < u.Uptime { // Uptime is 0 until a server has reported one
		u.Uptime = uptime
	}
	u.addCalls(info.withPrefix("cmdstat_"))
	u.addEviction(info)

	if clients := info.number("connected_clients"); clients > 0 {
		u.Clients += clients - 1
	} else { // a server that reports its clients counts at least this connection
		u.Unknown.Clients = true
	}
	return u.addNotifications(c)
}

// addNotifications keeps the first setting that enables notifications.
func (u *Usage) addNotifications(c conn) error {
	const setting = "notify-keyspace-events"
	settings, err := redis.StringMap(c.do("config", "get", setting))
	if err != nil && !hasCode(err, "ERR", "NOPERM") {
		return err
	}
	events, isKnown := settings[setting]
	if !isKnown { // this includes a server whose CONFIG is unavailable
		u.Unknown.Notifications = true
	}
	if u.Notifications == "" {
		u.Notifications = printable(events)
	}
	return nil
}

// addCalls adds one server's statistics, which are keyed by the name of the command.
func (u *Usage) addCalls(statistics map[string]fields) {
	// A server that keeps statistics has counted at least the first INFO that add sent, so this one withholds them.
	if len(statistics) == 0 {
		u.Unknown.Commands = true
		return
	}

	if u.Calls == nil {
		u.Calls = map[string]int{}
	}
	for name, counts := range statistics {
		if calls := counts.number("calls"); calls > 0 {
			u.Calls[strings.ToLower(name)] += calls
		}
	}
}

// addEviction records whether one server has evicted keys, or is configured to evict them.
func (u *Usage) addEviction(info fields) {
	u.EvictedKeys += info.number("evicted_keys")
	switch policy := info["maxmemory_policy"]; {
	case policy == "":
		u.Unknown.Eviction = true
	case policy != "noeviction" && info["maxmemory"] != "0":
		u.Policy = policy
	}
}

// administrative lists the commands of operators, monitoring and replication, which reveal nothing about applications.
var administrative = []string{
	"bgrewriteaof", "bgsave", "commandlog", "failover", "lolwut", "migrate", "monitor", "pfdebug", "pfselftest",
	"psync", "replconf", "replicaof", "restore-asking", "save", "shutdown", "slaveof", "sync",
	"function|dump", "function|list", "function|stats", "script|debug", "script|kill",
}

// Missing returns the commands that were called but that Holdfast lacks. needed groups the commands of applications
// by feature, with "" for those that belong to none. ignored lists the probes and administrative commands, sorted.
func (u *Usage) Missing() (needed map[string][]string, ignored []string) {
	needed = map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(u.Calls)) {
		switch support := holdfast.SupportOf(name); {
		case support.IsSupported:
			continue
		case name == fieldTTLCommand:
			continue // the import itself sends it, and an application that reads such TTLs also sets them
		case support.IsProbe, slices.Contains(administrative, name):
			ignored = append(ignored, name)
		default:
			needed[support.Feature] = append(needed[support.Feature], name)
		}
	}
	return needed, ignored
}

// ScriptCalls returns how often scripts have run.
func (u *Usage) ScriptCalls() int {
	return u.Calls["eval"] + u.Calls["evalsha"] + u.Calls["eval_ro"] + u.Calls["evalsha_ro"]
}
