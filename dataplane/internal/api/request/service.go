// Package request takes a client's request to the replicas, whatever its protocol. It contains what the HTTP gateway
// and the Redis server share: forwarding and retries, memory budgets, the connection limit, the authorizer and the
// request metrics. Package dataplane creates one Service for each node, and passes it to both.
//
// The package neither parses requests nor writes responses. Its errors carry a Kind, which each protocol maps in one
// table. DESIGN.md describes the parts.
package request

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Options configure a Service. Only Backend is required.
type Options struct {
	Backend      Backend
	Limits       Limits
	Registerer   prometheus.Registerer // if this is nil, the metrics are not exported
	Logger       *slog.Logger          // if this is nil, the service does not log
	Certificates *certs.Store          // if this is nil, clients connect without TLS
	ClusterClock *clusterclock.Clock   // if this is nil, the local wall clock applies
	// Authorization limits clients to the permissions of their role. The zero value switches authorization off.
	Authorization httpaccess.Settings
	// SavedHour contains the request history of the node's previous process.
	SavedHour activity.SavedHour
}

// Service is the state that all protocols of a node share. It is safe for concurrent use. Its fields do not change
// after New.
type Service struct {
	Backend      Backend
	Limits       Limits                 // the defaults are filled in
	Certificates *certs.Store           // nil without TLS
	Authorizer   *httpaccess.Authorizer // nil if authorization is off
	ConnLimiter  *httpguard.ConnLimiter // the connection limit of all ports together
	Activity     *activity.Recorder     // the gateway runs the recorder, and serves its reports
	ClusterClock *clusterclock.Clock
	Metrics      *Metrics
	Deletions    *Deletions // the node reports the deletions to the coordinators

	RequestMemory     *budget.Budget // bytes that clients send
	ResponseMemory    *budget.Budget // bytes of large responses
	RunningOperations *budget.Budget // operations of batches, pipelines and large transactions
	TransactionParts  *budget.Budget // partitions of the transactions that have a driver

	drivers    *driverGroup
	recoveries *recoveries
	popularity popularity
	gate       keyGate
	touchGate  keyGate // see QueueTouches

	created    time.Time
	log        *slog.Logger
	registry   *metrics.Registry
	forwarders sync.Pool // idle *Forwarder values
}

// New returns a service. Call Close after all servers that use the service are closed.
func New(o Options) (*Service, error) {
	if o.Backend == nil {
		return nil, errors.New("request: Options.Backend is nil")
	}
	limits := o.Limits.WithDefaults()
	if err := limits.Validate(); err != nil {
		return nil, fmt.Errorf("request limits: %w", err)
	}

	s := &Service{
		Backend:      o.Backend,
		Limits:       limits,
		Certificates: o.Certificates,
		ClusterClock: o.ClusterClock,
		Deletions:    &Deletions{},
		drivers:      newDriverGroup(),
		recoveries:   newRecoveries(),
		created:      time.Now(),
		log:          cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		registry:     metrics.NewRegistry(o.Registerer),
	}
	s.forwarders.New = func() any { return newForwarder(s) }

	s.Metrics = newMetrics(s.registry)
	now := func() time.Duration { return time.Duration(s.Backend.Now()) }
	s.Activity = activity.NewRecorder(activity.Config{Now: now, Totals: s.Metrics.totals, Saved: o.SavedHour})
	s.Metrics.activity = s.Activity
	s.createConnLimiter(now)
	s.createBudgets()
	s.registerGauges()

	var err error
	s.Authorizer, err = httpaccess.New(o.Authorization, httpaccess.Server{
		MaxConns:     s.ConnLimiter.Limit(),
		TokenMemory:  limits.TokenMemory(),
		Certificates: o.Certificates,
		Logger:       s.log,
		Clock:        o.ClusterClock,
		OnAuditError: s.Metrics.auditErrors.Inc,
		OnDenied:     func(code string) { s.Metrics.denied.WithLabelValues(code).Inc() },
	})
	if err != nil {
		s.registry.Close()
		return nil, fmt.Errorf("authorization: %w", err)
	}
	s.ConnLimiter.EvictsAnonymous = s.Authorizer != nil

	s.registry.GaugeFunc("clock_offset_seconds",
		"How far this server's wall clock is ahead of the cluster time; negative if it is behind.",
		func() float64 { return s.ClusterClock.Offset().Seconds() })
	s.registry.AddGauge(s.Authorizer.CredentialMetric("holdfast_gateway_credential_expiry_seconds"))
	if err := s.registry.Err(); err != nil {
		s.Authorizer.Close()
		s.registry.Close()
		return nil, fmt.Errorf("request metrics: %w", err)
	}
	return s, nil
}

// responseGrowth is the extra memory needed to decode and change a Redis collection whose read already holds a
// reservation. The worst case is a list of empty strings.
const responseGrowth = 20 << 20

// createConnLimiter allows more connections than there are file descriptors only if the user has asked for them.
func (s *Service) createConnLimiter(now func() time.Duration) {
	limits := s.Limits.ConnLimits()
	sockets := httpguard.MaxConnsByFiles()
	switch {
	case s.Limits.MaxConnections == 0:
		limits.MaxConns = min(limits.MaxConns, sockets)
	case limits.MaxConns > sockets:
		s.log.Warn("--max-connections exceeds half of the file descriptors, so only HTTP/2 streams can use the rest; "+
			"raise ulimit -n for more sockets", "connections", limits.MaxConns, "sockets", sockets)
	}

	s.ConnLimiter = httpguard.NewConnLimiter(limits, now, s.log)
	s.ConnLimiter.OnRejected = s.Metrics.connectionsRejected.Inc
}

func (s *Service) createBudgets() {
	m := s.Metrics
	l := &s.Limits
	largestBody := max(l.MaxValueBytes, MaxTransactionBytes)
	forSmallBodies := l.RequestMemory / 8
	s.RequestMemory = budget.NewMemory(l.RequestMemory, forSmallBodies, largestBody, m.requestMemory, m.bodiesRejected)
	const forSmallResponses = 0
	s.ResponseMemory = budget.NewMemory(
		l.ResponseMemory, forSmallResponses, responseGrowth, m.responseMemory, m.responsesRejected)
	s.RequestMemory.IsCongested = s.ConnLimiter.IsCongested
	s.ResponseMemory.IsCongested = s.ConnLimiter.IsCongested

	s.RunningOperations = budget.New(MaxRunningOperations, m.runningOperations, m.batchesRejected)
	s.TransactionParts = budget.New(MaxTransactionParts, m.transactionParts, m.transactionsRejected)
	for _, b := range []*budget.Budget{s.RequestMemory, s.ResponseMemory, s.RunningOperations, s.TransactionParts} {
		b.CallerOf = httpaccess.ShareKeyOf
	}
}

func (s *Service) registerGauges() {
	hot := func() *status.HotPartition { return cmp.Or(s.Activity.HotPartition(), &status.HotPartition{}) }
	r := s.registry
	r.GaugeFunc("hot_key_requests_per_second", "Requests of this node's clients for a hot key; 0 while no key is hot.",
		func() float64 { return hot().Requests })
	r.GaugeFunc("hot_key_share",
		"Part of the operations of this node's clients that a hot key gets; 0 while no key is hot.",
		func() float64 { return hot().Share })

	r.GaugeFunc("gateway_connections", "Open connections of clients, HTTP and Redis.",
		func() float64 { return float64(s.ConnLimiter.Open()) })
	r.GaugeFunc("gateway_max_connections", "Maximum number of open client connections.",
		func() float64 { return float64(s.ConnLimiter.Limit()) })
}

// Close cancels recoveries at once, but gives running transactions time to remove their locks, so the backend must
// still work. Then it closes the authorizer and unregisters the gauges.
func (s *Service) Close() {
	const noGrace = 0
	s.recoveries.workers.close(noGrace)
	s.drivers.close(twophase.LockTimeout)
	s.Authorizer.Close()
	s.registry.Close()
}

// Guard protects a port whose protocol is not HTTP. The port uses the node's certificates, and sends plainReply to a
// client that should use TLS but does not. Its connections, which httpguard.ConnOf describes, count against
// Limits.MaxConnections and are closed if the process is paused for maxPause. The caller closes the returned listener.
func (s *Service) Guard(l net.Listener, protocol string, maxPause time.Duration, plainReply []byte) net.Listener {
	return httpguard.Secure(s.ConnLimiter.Share(l, protocol, maxPause), httpguard.SecureOptions{
		Certificates: s.Certificates,
		Timeout:      s.Limits.ReadHeaderTimeout,
		PlainReply:   plainReply,
		Logger:       s.log,
	})
}

// RBACPolicy returns the current users, tokens, roles and revoked certificates, for a backup. The policy is
// unsigned, and it is empty if authorization is off.
func (s *Service) RBACPolicy() (p access.Policy) {
	if current := s.Authorizer.Policy(); current != nil {
		p = *current
	}
	p.Signature = access.Hash{}
	return p
}
