// Package health reports the cluster's health, what is wrong with it, and what an operator should do. Nodes and
// coordinators each run a Gatherer, which queries the other servers while the console or "holdfast status" polls it.
// Both display its texts unchanged. The leader also polls on its own, in order to record findings as events.
//
// The package changes nothing in the cluster, and no request for a key depends on it. See DESIGN.md.
//
// This package is not a supported API: it may change in any release.
package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/credential"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// In a round, a poller asks the other servers for their reports. statusInterval is the minimum time between two
	// rounds for a status or the load, and partsInterval between two rounds for the other parts of the reports.
	statusInterval = time.Second
	partsInterval  = 10 * time.Second
	// maxStatusAge is the maximum age of a round that is served to the console. A later request waits for the next
	// round, because a page that polls once a second would otherwise often receive the same status twice.
	maxStatusAge = 800 * time.Millisecond
	// pageTimeout is how long the console's page waits for servers that have not responded. The page polls again soon.
	pageTimeout = 500 * time.Millisecond
	// fullTimeout replaces pageTimeout for a caller that asks only once, or rarely.
	fullTimeout = 1500 * time.Millisecond
	// mapTimeout is how long a server waits for a map that a coordinator has reported.
	mapTimeout = 500 * time.Millisecond
	// mapInterval is how often the server checks whether that map has arrived.
	mapInterval = 20 * time.Millisecond
)

// Config tells a Gatherer where to find its facts. The functions must be safe for concurrent use and must not block.
type Config struct {
	Self         string                 // the ID of the server
	Client       *httprelay.Client      // if this is nil, no other server is asked
	Certificates *certs.Store           // nil without TLS
	Authorizer   *httpaccess.Authorizer // nil if authorization is off
	Clock        *clusterclock.Clock    // if this is nil, the local wall clock applies
	// Local returns what the server knows without asking, or why it cannot describe the cluster.
	Local func() (Local, error)
	// OwnReport returns the report of a coordinator, with the events after an ID. It is nil at a node.
	OwnReport func(after uint64) *CoordinatorReport
	// PlannedMoves returns that part of the report. It is separate because plans are costly, and Monitor needs none.
	PlannedMoves func() *int
	// OnUnknownKey, if set, is called by Monitor for each issuer whose tokens recently named an unknown key.
	OnUnknownKey func(issuer string)
}

func (c *Config) isCoordinator() bool { return c.OwnReport != nil }

// Local is what a server knows without asking.
type Local struct {
	Map     *partition.Map
	Cluster mapjson.Cluster
	// NodeState returns a node's state as the server sees it: see mapjson.Node.
	NodeState func(partition.NodeID) mapjson.NodeState
	// NodeReasons explains why nodes are not live. Only coordinators set it.
	NodeReasons map[partition.NodeID]mapjson.StateReason
	// LeaderAt is when the server last heard of a leader. It is zero if the server never did.
	LeaderAt time.Time
	// HasDataNodes is false if the nodes belong to another application, and so have no /v1/report.
	HasDataNodes bool
}

// Gatherer serves queries about the whole cluster. It polls other servers only while it is being queried or
// Monitor is running, and all callers share the responses. It is safe for concurrent use.
type Gatherer struct {
	config       Config
	workers      workers
	coordinators *poller[CoordinatorReport]
	nodes        *poller[status.Report]
	events       eventCopy

	response httpguard.ResponseCache[statusKey]
	// Only buildStatus uses rates and starts, under the lock of response.
	rates  map[partition.Move]*status.RateEstimator
	starts findingStarts

	latest  atomic.Pointer[diagnosis] // the status whose JSON is cached in response
	lasting atomic.Pointer[findings]  // the findings that Monitor has seen in several consecutive rounds

	partPollers map[string]*poller[status.Report] // one poller for each optional part of a report
	traffic     trafficSums
	createdAt   time.Time
}

// statusKey identifies the responses from which a status was computed.
type statusKey struct {
	round            *round
	coordinatorsDone bool // the round of requests to the coordinators has ended
	nodesDone        bool // the round of requests to the nodes has ended
	timeout          time.Duration
	isBehind         bool // the server lacks a map that a coordinator has reported
}

// NewGatherer returns an idle Gatherer. The caller must close it.
func NewGatherer(c Config) *Gatherer {
	g := &Gatherer{config: c, partPollers: map[string]*poller[status.Report]{}, createdAt: time.Now()}
	g.workers.ctx, g.workers.cancel = context.WithCancel(context.Background())
	g.coordinators = newPoller[CoordinatorReport](&g.workers, c.Client, statusInterval)
	g.nodes = newPoller[status.Report](&g.workers, c.Client, statusInterval)

	for _, part := range []string{"traffic", "load", "hot-keys"} {
		g.partPollers[part] = newPoller[status.Report](&g.workers, c.Client, partsInterval)
	}
	g.partPollers["traffic"].query = func(s httprelay.Server) string { return g.traffic.query(partition.NodeID(s.ID)) }

	// The load includes the number of keys, which people watch while they write. Its retention stays long, because
	// the page of a large cluster asks less often.
	g.partPollers["load"].interval = statusInterval
	return g
}

// Close cancels the requests to other servers, and waits for their goroutines. It may be called more than once.
func (g *Gatherer) Close() { g.workers.stop() }

// gather polls the coordinators and the nodes, in a round that began at most maxAge before the call. It waits for their
// responses until the round has lasted for timeout. The responses remain in the pollers, where collectFacts reads them.
func (g *Gatherer) gather(ctx context.Context, maxAge, timeout time.Duration) (Local, statusKey, error) {
	oldest := time.Now().Add(-maxAge)
	local, coordinatorRound, err := g.pollCoordinators()
	for err == nil && coordinatorRound.began.Before(oldest) {
		// The round is too old, but the poller begins no other before statusInterval has passed.
		if !wait.Sleep(ctx, time.Until(coordinatorRound.began.Add(statusInterval))) {
			return local, statusKey{}, context.Cause(ctx)
		}
		local, coordinatorRound, err = g.pollCoordinators()
	}
	if err != nil {
		return local, statusKey{}, err
	}

	nodeRound := g.nodes.poll(coordinatorRound.began, "" /* alwaysPolled */, func() ([]httprelay.Server, string) {
		return local.liveDataNodes(), "/v1/report"
	})
	key := statusKey{round: coordinatorRound, timeout: timeout}
	key.coordinatorsDone = coordinatorRound.wait(ctx, timeout)
	key.nodesDone = nodeRound.wait(ctx, timeout)

	if local, key.isBehind, err = g.awaitMap(ctx); err != nil {
		return local, key, err
	}
	return local, key, context.Cause(ctx)
}

// status returns the JSON of a Status whose round began at most maxAge before the call.
func (g *Gatherer) status(
	ctx context.Context, maxAge, timeout time.Duration, mayList func(key string) bool,
) ([]byte, error) {
	local, key, err := g.gather(ctx, maxAge, timeout)
	if err != nil {
		return nil, err
	}

	shared := g.response.Get(key, func() []byte {
		s := g.buildStatus(local, key)
		if s.IsDegraded() {
			g.endCooldowns() // so that the next status shows a recovery at once
		}
		g.latest.Store(s)
		return httpguard.MarshalJSON(&s.Status)
	})

	// The shared response names no keys, because each caller may see only those that it may list.
	if s := g.latest.Load(); len(s.largeCollections) > 0 {
		return httpguard.MarshalJSON(s.withKeys(mayList)), nil
	}
	return shared, nil
}

// buildStatus diagnoses the responses that gather has awaited. It updates g.starts and g.rates, so it must run under
// the lock of g.response.
func (g *Gatherer) buildStatus(local Local, key statusKey) *diagnosis {
	f := g.collectFacts(local)
	f.isShortWait = key.timeout < fullTimeout
	f.isBehind = key.isBehind
	if g.config.isCoordinator() {
		f.coordinators[g.config.Self].value.PlannedMoves = g.config.PlannedMoves()
	}

	s := diagnose(f)
	g.starts.complete(s)
	if g.config.Certificates != nil {
		s.Name = g.config.Certificates.Identity().Cluster
	}
	g.estimateRates(s)
	return s
}

// endCooldowns makes the next round ask all servers. A round normally skips those that have responded recently, except
// for the leader.
func (g *Gatherer) endCooldowns() {
	g.coordinators.endCooldowns()
	g.nodes.endCooldowns()
}

// awaitMap waits up to mapTimeout for the server to receive the newest map that a coordinator has reported, and
// returns what the server knows then. An older map may show a node as in sync although it has restarted since.
func (g *Gatherer) awaitMap(ctx context.Context) (local Local, isBehind bool, err error) {
	reports := reportsOf(g.coordinators.responses())
	isNewer := func(r *CoordinatorReport) bool {
		return r.Cluster.ID == local.Map.ClusterID && r.Cluster.MapVersion > local.Map.Version
	}

	began := time.Now()
	for {
		if local, err = g.config.Local(); err != nil {
			return local, false, err
		}
		isBehind = slices.ContainsFunc(reports, isNewer)
		if !isBehind || time.Since(began) >= mapTimeout || ctx.Err() != nil {
			return local, isBehind, nil
		}
		<-time.After(mapInterval)
	}
}

// pollCoordinators returns the current round of requests to the other coordinators.
func (g *Gatherer) pollCoordinators() (Local, *round, error) {
	local, err := g.config.Local()
	if err != nil {
		return local, nil, err
	}

	question := func() (servers []httprelay.Server, path string) {
		for _, c := range local.Cluster.Coordinators {
			isSelf := g.config.isCoordinator() && c.ID == g.config.Self
			if !isSelf && c.HTTPAddr != "" {
				servers = append(servers, httprelay.Server{Role: certs.Coordinator, ID: c.ID, Addr: c.HTTPAddr})
			}
		}
		return servers, "/v1/coordinator-report?after=" + strconv.FormatUint(g.events.all().LastEvent, 10)
	}
	return local, g.coordinators.poll(time.Now(), local.Cluster.Leader, question), nil
}

// liveDataNodes returns the nodes that are worth asking. Requests to the others would only wait for their timeouts.
func (l Local) liveDataNodes() (servers []httprelay.Server) {
	if !l.HasDataNodes {
		return nil
	}
	for i := range l.Map.Nodes {
		if n := &l.Map.Nodes[i]; n.HTTPAddr != "" && !isDown(l.NodeState(n.ID)) {
			servers = append(servers, httprelay.Server{Role: certs.Node, ID: string(n.ID), Addr: n.HTTPAddr})
		}
	}
	return servers
}

// mergeCoordinatorReports adds the events that the coordinators have reported to g.events. It returns their responses,
// including the server's own.
func (g *Gatherer) mergeCoordinatorReports(local Local) map[string]response[CoordinatorReport] {
	responses := g.coordinators.responses()
	if g.config.isCoordinator() {
		responses[g.config.Self] = response[CoordinatorReport]{value: g.config.OwnReport(g.events.all().LastEvent)}
	}

	for id, result := range responses {
		switch r := result.value; {
		case r == nil:
			continue
		case r.Cluster.ID != "" && local.Cluster.ID != "" && r.Cluster.ID != local.Cluster.ID:
			err := fmt.Errorf("coordinator %s: another cluster has its address", id)
			responses[id] = response[CoordinatorReport]{err: err}
		default:
			g.events.add(r)
		}
	}
	return responses
}

// collectFacts returns the inputs of a diagnosis, from the responses that have arrived so far.
func (g *Gatherer) collectFacts(local Local) *facts {
	f := &facts{
		now:           time.Now().UTC().Truncate(time.Millisecond),
		self:          g.config.Self,
		local:         local,
		coordinators:  g.mergeCoordinatorReports(local),
		nodeResponses: g.nodes.responses(),
		certificates:  status.ExpiryOf(g.config.Certificates),
		clockOffset:   g.config.Clock.Offset(),
		knowsTime:     g.config.Clock.IsConfirmed(),
	}
	f.events = g.events.all() // mergeCoordinatorReports has just updated them
	return f
}

// estimateRates adds the rate and the time left to the moves.
func (g *Gatherer) estimateRates(s *diagnosis) {
	rates := make(map[partition.Move]*status.RateEstimator, len(s.Moves))
	for i := range s.Moves {
		move := &s.Moves[i]
		if move.Step == mapjson.StepCopy {
			estimator := cmp.Or(g.rates[move.Move.Move], &status.RateEstimator{})
			rate, left := estimator.Update(s.Time, move.Progress)
			move.Rate = rate
			move.TimeLeft = mapjson.Seconds(left)
			rates[move.Move.Move] = estimator
		}
	}
	g.rates = rates
}

// gatheredParts are the nodes' reports with one of the optional parts. They must not be modified.
type gatheredParts struct {
	Map       *partition.Map
	Reports   []*status.Report   // sorted by node
	ArrivedAt []time.Time        // the time of each report
	Missing   []partition.NodeID // the nodes that did not respond
}

// parts asks all nodes for an optional part of their reports, such as "traffic". All callers share the responses
// of a round.
func (g *Gatherer) parts(ctx context.Context, part string) (*gatheredParts, error) {
	local, err := g.config.Local()
	if err != nil {
		return nil, err
	}

	p := g.partPollers[part]
	question := func() ([]httprelay.Server, string) { return local.liveDataNodes(), "/v1/report?with=" + part }
	p.poll(time.Now(), "" /* alwaysPolled */, question).wait(ctx, fullTimeout)

	out := &gatheredParts{Map: local.Map, Missing: []partition.NodeID{}}
	responses := p.responses()
	for _, n := range local.Map.RemainingNodes() {
		id := n.ID
		if r := responses[string(id)]; r.value != nil && r.value.Node == id { // a node may report only about itself
			out.Reports = append(out.Reports, r.value)
			out.ArrivedAt = append(out.ArrivedAt, r.at)
		} else {
			out.Missing = append(out.Missing, id)
		}
	}
	return out, context.Cause(ctx)
}

// CoordinatorReport is the response to GET /v1/coordinator-report: what only a coordinator knows.
type CoordinatorReport struct {
	ID      string          `json:"id"`
	Machine string          `json:"machine,omitempty"`
	Cluster mapjson.Cluster `json:"cluster"`
	Nodes   []mapjson.Node  `json:"nodes"`
	Moves   mapjson.Moves   `json:"moves"`
	// PlannedMoves counts the moves that have not begun. Only the leader reports it, from its second report on.
	PlannedMoves *int                         `json:"planned_moves,omitempty"`
	ReplaceAfter mapjson.Seconds              `json:"replace_after"`
	FrozenMap    *FrozenMap                   `json:"frozen_map,omitempty"`
	Unsettled    []state.UnsettledIncarnation `json:"unsettled_incarnations"`
	Certificates status.CertificateExpiry     `json:"certificates"`
	Events       mapjson.Events               `json:"events"` // the events that the caller lacks
	Conditions   []Condition                  `json:"conditions,omitempty"`
	// ClockOffset is how many seconds the server's wall clock is ahead of the cluster time.
	ClockOffset float64 `json:"clock_offset,omitempty"`
	// Credentials lists the most urgent tokens and certificates of the server's clients.
	Credentials []credential.Use `json:"credentials,omitempty"`
	// RBACPolicyPercent is the result of access.Policy.PercentUsed.
	RBACPolicyPercent int `json:"rbac_policy_percent,omitempty"`
	// RBACPolicyBlocked says why this coordinator would reject changes of the RBAC policy if it led, or is "".
	RBACPolicyBlocked string `json:"rbac_policy_blocked,omitempty"`
	// RefreshFailures lists the issuers whose keys could not be refreshed. Only the leader reports it.
	RefreshFailures []RefreshFailure `json:"refresh_failures,omitempty"`
	// LastCommand is the index of the last applied command, or 0 if it is unknown. History is the hash of all commands
	// up to that one.
	LastCommand uint64 `json:"last_command,omitempty"`
	History     uint64 `json:"history,omitempty,string"`
}

func (r *CoordinatorReport) isFromLeader() bool { return r.ID == r.Cluster.Leader }

// FrozenMap describes a map that is waiting for "holdfast recover map". adminjson.MapRecovery explains the fields.
type FrozenMap struct {
	FrozenPartitions []partition.ID     `json:"frozen_partitions"`
	Waiting          []partition.NodeID `json:"waiting"`
	Missing          []partition.NodeID `json:"missing"`
	UnapprovedNodes  []partition.NodeID `json:"unapproved_nodes"`
}

// RefreshFailure explains why the leader could not refresh the keys of an issuer.
type RefreshFailure struct {
	Issuer string `json:"issuer"`
	Error  string `json:"error"`
}

// eventCopy is a local copy of the events that coordinators have reported. It is safe for concurrent use.
type eventCopy struct {
	mu     sync.Mutex
	events mapjson.Events // the list is replaced, never modified
}

func (c *eventCopy) all() mapjson.Events {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.events
}

// add adds a report's new events to the copy. All coordinators record the same events, but some may lag behind.
func (c *eventCopy) add(r *CoordinatorReport) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if added := r.Events.Filter(mapjson.EventFilter{After: c.events.LastEvent}).Events; len(added) > 0 {
		all := dropSurplusDeletions(slices.Concat(added, c.events.Events))
		c.events = mapjson.Events{Events: all[:min(len(all), state.MaxEvents)], LastEvent: all[0].ID}
	}
}

// dropSurplusDeletions applies the coordinators' limit on deletion events to a list that is ordered newest first.
// Reports do not mention dropped events, so deletions would otherwise displace all other events from the copy.
func dropSurplusDeletions(all []mapjson.Event) []mapjson.Event {
	for {
		last := len(all) - 1
		oldestFirst := func(i int) (kind partition.EventKind, subject string) { return all[last-i].Kind, all[last-i].Subject }
		count, i := state.FindDeletionToDrop(len(all), oldestFirst)
		if count <= state.MaxDeletionEvents {
			return all
		}
		all = slices.Delete(all, last-i, last-i+1)
	}
}
