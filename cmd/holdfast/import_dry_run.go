package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/importer/redissource"
)

// keyCensus summarizes the Redis keys that fit, meaning that Holdfast can store them.
type keyCensus struct {
	byType     map[string]int
	bytes      int
	withoutTTL int
	largeCount int               // the collections above half of the size limit
	largest    []largeCollection // the largest of those collections, in descending order
}

// maxNamedCollections limits keyCensus.largest.
const maxNamedCollections = 20

// largeCollection is a hash, a list, a set or a sorted set that exceeds half of the size limit.
type largeCollection struct {
	name  string
	bytes int
}

func (c *keyCensus) add(k *redissource.Key) {
	c.byType[k.Type]++
	c.bytes += len(k.Record.Key) + len(k.Record.Value)
	if k.Record.ExpiresAt == nil {
		c.withoutTTL++
	}

	if size := len(k.Record.Value); collection.IsLarge(k.Record.ContentType, size) {
		c.addLarge(largeCollection{name: fmt.Sprintf("db %d, %s %q", k.Database, k.Type, k.Name), bytes: size})
	}
}

// addLarge counts a large collection, and remembers it if it is among the largest.
func (c *keyCensus) addLarge(large largeCollection) {
	c.largeCount++
	c.largest = append(c.largest, large)
	slices.SortStableFunc(c.largest, func(a, b largeCollection) int { return cmp.Compare(b.bytes, a.bytes) })
	c.largest = c.largest[:min(len(c.largest), maxNamedCollections)]
}

// dryRun reads all keys as an import would, lists those that do not fit, and ends with a report on whether the
// application is likely to work with Holdfast. cluster may be nil.
func (c *importCommand) dryRun(
	ctx context.Context, t *terminal, source *redissource.Source, cluster *admin.Client,
) error {
	usage, err := source.Usage(ctx)
	if err != nil {
		return sourceError(err)
	}

	fmt.Fprintf(t.err, "Checking %s of %v.\n", plural(source.Keys(), "key", "keys"), source)
	census := keyCensus{byType: map[string]int{}}
	p := newImportProgress(t, "check", int64(source.Keys()))
	err = source.Read(ctx, func(k redissource.Key) {
		if k.Err == nil {
			census.add(&k)
		}
		c.noteKey(p, &k, k.Err)
	})
	p.close()
	if err != nil {
		return sourceError(err)
	}

	checks := []sourceCheck{checkKeys(&census, p.done, p.unfit, p.failed)}
	checks = append(checks, checkCollections(&census)...)
	checks = append(checks, checkCommands(usage))
	checks = append(checks, checkScripts(usage)...)
	checks = append(checks, checkEviction(usage, census.withoutTTL), checkNotifications(usage))
	checks = append(checks, checkConnections(ctx, usage, cluster))
	checks = append(checks, checkStatistics(usage)...)
	return c.reportChecks(t, checks)
}

// reportChecks prints the report. It exits with exitDegraded if a check has found a problem.
func (c *importCommand) reportChecks(t *terminal, checks []sourceCheck) error {
	var err error
	if c.JSON {
		err = printJSONLine(t.out, map[string]any{"checks": checks, "verdict": verdictOf(checks)})
	} else {
		err = printChecks(t.out, checks)
	}
	if err != nil {
		return err
	}

	if countResults(checks, resultProblem) > 0 {
		return silentExit(exitDegraded)
	}
	return nil
}

// checkKeys reports how many keys fit into Holdfast, how many do not, and how many Redis refused to return.
func checkKeys(census *keyCensus, fit, unfit, denied int) sourceCheck {
	check := sourceCheck{Name: "Keys", Result: resultOK, Summary: plural(fit, "key fits", "keys fit") + "."}
	if unfit > 0 {
		check.Result = resultProblem
		count := plural(unfit, "key does not fit", "keys do not fit")
		check.Summary = fmt.Sprintf("%s, listed above. %s", count, check.Summary)
	}
	if denied > 0 {
		check.Result = resultProblem
		check.Summary = fmt.Sprintf("Redis denies %s, listed above. %s", plural(denied, "key", "keys"), check.Summary)
	}

	if fit > 0 {
		types := countList(slices.Sorted(maps.Keys(census.byType)), census.byType)
		check.Details = []string{fmt.Sprintf("%v in all: %s.", byteSize(census.bytes), types)}
	}
	return check
}

// checkCollections returns a note about the collections that are close to the size limit, if there are any.
func checkCollections(census *keyCensus) []sourceCheck {
	if census.largeCount == 0 {
		return nil
	}

	const limit = byteSize(collection.MaxBytes)
	count := plural(census.largeCount, "collection exceeds", "collections exceed")
	check := sourceCheck{
		Name:    "Collections",
		Result:  resultNote,
		Summary: fmt.Sprintf("%s half of the limit of %v. Additions fail at the limit.", count, limit),
	}
	for _, c := range census.largest {
		check.Details = append(check.Details, fmt.Sprintf("- %s: %d%%", c.name, 100*c.bytes/collection.MaxBytes))
	}
	if more := census.largeCount - len(census.largest); more > 0 {
		check.Details = append(check.Details, fmt.Sprintf("- %d more", more))
	}
	return []sourceCheck{check}
}

// countList formats names with their counts, as in "a (1), b (2)".
func countList(names []string, counts map[string]int) string {
	items := make([]string, len(names))
	for i, name := range names {
		items[i] = fmt.Sprintf("%s (%d)", safeText(name), counts[name])
	}
	return strings.Join(items, ", ")
}

// checkCommands reports the commands that clients have sent to Redis and that Holdfast lacks.
func checkCommands(u *redissource.Usage) sourceCheck {
	check := sourceCheck{Name: "Commands", Result: resultOK}
	needed, ignored := u.Missing()
	period := "in the last " + ageText(u.Uptime)
	switch {
	case len(needed) > 0:
		check.Result = resultProblem
		check.Summary = "Holdfast lacks commands that were called " + period + "."
	case u.Unknown.Commands:
		check.Result = resultUnknown
		check.Summary = "INFO commandstats is not available. Compare the application with docs/use/redis.md#commands."
	default:
		check.Summary = "Holdfast supports the commands that were called " + period + "."
	}

	for _, feature := range sortedFeatures(needed) {
		calls := countList(needed[feature], u.Calls)
		check.Details = append(check.Details, fmt.Sprintf("- %s: %s", cmp.Or(feature, "other"), calls))
	}
	if len(ignored) > 0 {
		check.Details = append(check.Details, "Ignored as administrative: "+countList(ignored, u.Calls)+".")
	}
	return check
}

// sortedFeatures returns the features of a map from features to commands in alphabetical order. Commands that belong
// to no feature are filed under "", which comes last.
func sortedFeatures(commands map[string][]string) []string {
	features := slices.Sorted(maps.Keys(commands))
	if _, hasOthers := commands[""]; hasOthers {
		return append(features[1:], "") // "" was sorted first
	}
	return features
}

// ageText rounds a duration down to its largest unit.
func ageText(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= day:
		return plural(int(d/day), "day", "days")
	case d >= time.Hour:
		return plural(int(d/time.Hour), "hour", "hours")
	case d >= time.Minute:
		return plural(int(d/time.Minute), "minute", "minutes")
	}
	return plural(int(d/time.Second), "second", "seconds")
}

// checkScripts returns a reminder of Holdfast's rule for Lua scripts, if any script has run.
func checkScripts(u *redissource.Usage) []sourceCheck {
	if u.ScriptCalls() == 0 {
		return nil
	}
	return []sourceCheck{{
		Name:    "Scripts",
		Result:  resultUnknown,
		Summary: fmt.Sprintf("Lua scripts have run %s.", plural(u.ScriptCalls(), "time", "times")),
		Details: []string{"A script must declare each key in KEYS. Statistics cannot show whether yours do."},
	}}
}

// checkEviction reports whether the application may rely on eviction, which Holdfast never performs. The cases are
// ordered from the strongest evidence to the weakest.
func checkEviction(u *redissource.Usage, withoutTTL int) sourceCheck {
	check := sourceCheck{Name: "Eviction", Result: resultProblem}
	switch {
	case u.EvictedKeys > 0:
		check.Summary = fmt.Sprintf("Redis has evicted %s.", plural(u.EvictedKeys, "key", "keys"))
	case strings.HasPrefix(u.Policy, "allkeys") && withoutTTL > 0:
		check.Summary = fmt.Sprintf("The policy %s may evict any key.", u.Policy)
	case u.Policy != "":
		check.Result = resultNote
		check.Summary = fmt.Sprintf("The policy is %s, but Redis has evicted nothing.", u.Policy)
	case u.Unknown.Eviction:
		check.Result = resultUnknown
		check.Summary = "INFO does not report the eviction policy."
	default:
		return sourceCheck{Name: check.Name, Result: resultOK, Summary: "Redis evicts no keys."}
	}

	const advice = "Holdfast never evicts: a cache needs TTLs, and disk space for all its keys."
	check.Details = []string{fmt.Sprintf("%s %s no TTL.", advice, plural(withoutTTL, "key has", "keys have"))}
	return check
}

// checkNotifications reports whether Redis sends keyspace notifications, which Holdfast does not.
func checkNotifications(u *redissource.Usage) sourceCheck {
	check := sourceCheck{Name: "Notifications", Result: resultOK, Summary: "Keyspace notifications are off."}
	switch {
	case u.Notifications != "":
		check.Result = resultProblem
		check.Summary = fmt.Sprintf("Keyspace notifications are on: %s.", quoteWord(u.Notifications))
		check.Details = []string{"Holdfast sends none. Use the watches of the HTTP API."}
	case u.Unknown.Notifications:
		check.Result = resultUnknown
		check.Summary = "CONFIG GET is not available. Check that notify-keyspace-events is empty."
	}
	return check
}

// checkConnections compares the clients of Redis with the limit of a single node, because they may all connect to the
// same one. Without a cluster, it states the default limit.
func checkConnections(ctx context.Context, u *redissource.Usage, cluster *admin.Client) sourceCheck {
	check := sourceCheck{Name: "Connections", Result: resultNote}
	check.Summary = fmt.Sprintf("Redis has %s.", plural(u.Clients, "client", "clients"))
	if u.Unknown.Clients {
		check.Summary = "INFO does not report the number of clients."
	}
	if cluster == nil {
		check.Details = []string{"By default, a node accepts one per MiB of its memory limit, up to 10000. " +
			"Raise that with --max-connections. To compare with your nodes, add --server."}
		return check
	}

	limit, err := lowestConnectionLimit(ctx, cluster)
	if err != nil {
		check.Result = resultUnknown
		check.Details = []string{fmt.Sprintf("The --max-connections of the nodes could not be read: %v.", err)}
		return check
	}

	check.Summary += fmt.Sprintf(" A node accepts %d.", limit)
	switch {
	case u.Unknown.Clients:
		check.Result = resultUnknown
	case u.Clients > limit:
		check.Result = resultProblem
		check.Details = []string{"Raise --max-connections of the nodes, unless the clients are spread over " +
			"enough nodes even when one is down."}
	default:
		check.Result = resultOK
	}
	return check
}

func lowestConnectionLimit(ctx context.Context, cluster *admin.Client) (int, error) {
	status, err := cluster.Status(ctx)
	if err != nil {
		return 0, err
	}

	var limits []int
	for i := range status.Nodes {
		if stats := status.Nodes[i].Stats; stats != nil {
			limits = append(limits, stats.MaxConnections)
		}
	}
	if len(limits) == 0 {
		return 0, errors.New("no node has responded")
	}
	return slices.Min(limits), nil
}

// checkStatistics lists the Redis servers whose statistics are missing from the other checks, if there are any.
func checkStatistics(u *redissource.Usage) []sourceCheck {
	if len(u.Unasked) == 0 {
		return nil
	}
	return []sourceCheck{{
		Name:    "Statistics",
		Result:  resultUnknown,
		Summary: "The statistics are incomplete.",
		Details: u.Unasked,
	}}
}
