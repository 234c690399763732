package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Client follows a cluster's partition map. If [Join] returned it, the program is also a
// node of the cluster. All methods are safe for concurrent use. While no coordinator can be
// reached, the Client keeps the last map.
//
// # Writes
//
// A server that stores its own partitions loses no acknowledged write while one in-sync
// replica survives, if it keeps these rules:
//
//  1. The primary makes every write through [Client.Write]. The function that it passes
//     sends the write to all of [Write.Targets]. It calls [Write.MarkFailed] for each
//     target that is unreachable or cannot store the write. It stores the write locally
//     last. Write may call the function again, which then makes the same write. The server
//     acknowledges a write only if Write returned nil.
//  2. The server stores each value with the Sequence of its write. A value never replaces
//     one with a higher sequence. For a deletion, the server stores a marker with the
//     sequence. The marker must outlive every copy in progress and every delayed message.
//  3. A receiver calls [Client.Accept] under the lock that protects its data, and stores
//     nothing that Accept rejects. The sender returns such a rejection as the error of its
//     function and does not call MarkFailed.
//  4. The hook of [Client.OnPartitionEvent] copies the partition from the primary. It
//     replaces all values below the event's Sequence, keeps the others, and returns nil
//     once everything is stored.
//  5. The hook of [Client.OnTakeover] brings the in-sync replicas to the state of a new
//     primary in the same way.
//  6. A server that sets [Config.Store] syncs a write to disk before it confirms it. A
//     server without a Store starts empty and copies its partitions again. If all replicas
//     restart empty at once, no copy is left. The operator then lets the partitions start
//     empty: holdfast unsafe-recover --all-lost --node ID.
//  7. Every message between servers names its receiver with [Receiver]. The receiving process
//     passes the name to [Client.CheckReceiver], and repeats it in the answer. So no process
//     answers for another one that had its address before.
//
// # Reads
//
// A linearizable read runs inside the function of a Write:
//
//  1. It reads the local value.
//  2. It sends the write's Epoch to each node of [Client.GetReplicas], and each node passes
//     it to [Client.Accept]. An unreachable node is marked as failed, as for a write.
//
// If all accept the epoch, no later primary has started. [Client.IsPrimary] does not prove
// that: for a moment, it may be true at two nodes. A read that may return an older value
// needs none of this.
type Client struct {
	config Config
	role   protocol.Role
	log    *slog.Logger
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
	// closing starts the goroutine that ends the connections and closes closed.
	closing sync.Once
	closed  chan struct{}

	acceptance
	connections  atomic.Pointer[[]*coordinator]
	announced    atomic.Pointer[[]protocol.CoordinatorAddrs] // the coordinators that the last keepalive named
	keepalive    atomic.Pointer[protocol.Keepalive]          // the followed coordinator's last one
	current      atomic.Pointer[view]                        // the newest map
	mapUpdate    sync.Mutex                                  // held while a stream's map is compared with the newest and replaces it
	deliveredMap atomic.Pointer[partition.Stamp]             // of the last map that OnMap has handled
	partitions   partitionCache
	nodes        atomic.Pointer[nodeList] // what Nodes returned last
	metadata     atomic.Pointer[metadata]
	stream       mapStream
	pendingMap   undeliveredMap
	notifier     mapNotifier
	proposals    proposalQueue

	callbacks    callbacks
	hooks        partitionHooks
	lifecycle    lifecycle
	copyRequests copyRequests
	leaderships  leaderships
	copies       localCopies
	owners       owners
	member       memberLease
	releases     releases
	access       accessTables
}

// acceptance says whether this incarnation may act as its node.
type acceptance struct {
	refused  atomic.Pointer[RefusedError] // the coordinators' last refusal; nil if they accept the program
	fenced   atomic.Pointer[RefusedError] // why the program must not act as its node; nil if it may
	accepted atomic.Bool                  // a map has named this incarnation
	leaving  atomic.Bool                  // heartbeats ask the coordinators for successors
	// registerError is why the last registration failed, nil if it did not.
	registerError atomic.Pointer[error]
	// supersededAt is the version of the map that replaced this incarnation by another; 0 if
	// none did.
	supersededAt atomic.Uint64
}

// Join makes the program a node of the cluster. It returns once the partition map names this
// incarnation of the node. ctx limits only this wait: the Client works until Close.
//
// If the coordinators refuse the node for good, Join returns a [*RefusedError], for which
// errors.Is(err, ErrFenced) is true. If ctx ends first, the error wraps ctx's error and says
// what Join was waiting for.
func Join(ctx context.Context, config Config) (*Client, error) {
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("join the cluster: %w", err)
	}
	c := newClient(config.withDefaults(), protocol.RoleNode)
	if config.NothingToCopy && !config.ManagesReplication {
		c.log.Info("nothing to copy: learners on this node are promoted without a hook", "node", config.NodeID)
	}
	err := c.waitMap(ctx, func(m *partition.Map) bool { return c.namesSelf(m) && c.member.isValid() })
	if err == nil && c.config.OnAccepted != nil {
		if err = c.config.OnAccepted(c.Map().Version); err != nil {
			err = fmt.Errorf("call Config.OnAccepted: %w", err)
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("join the cluster as node %s: %w", config.NodeID, err), c.Close(context.WithoutCancel(ctx)))
	}
	return c, nil
}

// Follow follows the partition map without making the program a node. It returns once it has
// the first map. ctx limits only this wait: the Client works until Close. Follow returns a
// [*RefusedError] if the cluster serves another application.
func Follow(ctx context.Context, config FollowConfig) (*Client, error) {
	full := Config{
		Coordinators: config.Coordinators, OnMap: config.OnMap, Certificates: config.Certificates, Insecure: config.Insecure,
		Network: config.Network, Logger: config.Logger,
	}
	if err := errors.Join(checkCoordinators(config.Coordinators), full.checkSecurity(certs.Follower)); err != nil {
		return nil, fmt.Errorf("follow the map: %w", err)
	}
	full = full.withDefaults()
	full.Application = config.Application
	c := newClient(full, protocol.RoleFollower)
	if err := c.waitMap(ctx, func(m *partition.Map) bool { return m.Version > 0 }); err != nil {
		return nil, errors.Join(fmt.Errorf("follow the map: %w", err), c.Close(context.WithoutCancel(ctx)))
	}
	return c, nil
}

// newClient returns a client and starts all its goroutines.
func newClient(config Config, role protocol.Role) *Client {
	c := &Client{config: config, role: role, log: config.Logger, closed: make(chan struct{})}
	c.init(context.Background())
	c.connect()
	c.wg.Go(c.deliverMaps)
	c.wg.Go(c.supervise)
	if role == protocol.RoleNode {
		c.wg.Go(c.heartbeatLoop)
		c.wg.Go(c.registerLoop)
		c.wg.Go(c.sendProposals)
		c.wg.Go(c.owners.run)
		if config.OnAccessTable != nil {
			c.wg.Go(c.storeAccessTables)
		}
		if !config.ManagesReplication {
			c.wg.Go(c.copyRequests.run)
			c.wg.Go(c.leaderships.run)
		}
	}
	return c
}

// init makes the client ready for its first map. It starts nothing.
func (c *Client) init(ctx context.Context) {
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.current.Store(&view{m: &partition.Map{}})
	c.deliveredMap.Store(&partition.Stamp{})
	c.metadata.Store(&metadata{values: maps.Clone(c.config.Metadata)})
	c.notifier.init()
	c.stream.check = make(chan struct{}, 1)
	c.proposals.init()
	c.hooks.init(c)
	c.copyRequests.init(c)
	c.copies.init(c.config.StoredReplicas)
	c.leaderships.init(c)
	c.owners.init(c)
	c.member.c, c.releases.c = c, c
	c.access.init(c.config.AccessTable)
}

// waitMap waits for a map for which accept returns true. If the coordinators refuse the
// program for good, waitMap returns that refusal.
func (c *Client) waitMap(ctx context.Context, accept func(m *partition.Map) bool) error {
	for {
		changed := c.notifier.changed()
		if accept(c.Map()) {
			return nil
		}
		if reason := c.refusedForGood(); reason != nil {
			return reason
		}
		select {
		case <-changed:
		case <-ctx.Done():
			errs := []error{ctx.Err(), c.connectErrors()}
			if reason := c.refusedForGood(); reason != nil { // Config.OnFenced may have ended ctx
				errs = append(errs, reason)
			} else if refused := c.refused.Load(); refused != nil {
				errs = append(errs, refused)
			} else if err := c.registerError.Load(); err != nil {
				errs = append(errs, *err)
			}
			return errors.Join(errs...)
		case <-c.ctx.Done():
			return errClosed
		}
	}
}

var errClosed = errors.New("the client is closed")

// Map returns the newest known map. It is never nil, and it must not be modified. Before the
// first map it is empty.
func (c *Client) Map() *partition.Map { return c.current.Load().m }

// WaitMap waits for a map with a version above after. It returns an error if ctx ends or the
// Client is closed first.
func (c *Client) WaitMap(ctx context.Context, after uint64) error {
	for {
		changed := c.notifier.changed()
		if c.Map().Version > after {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("wait for a map above version %d: %w", after, ctx.Err())
		case <-c.ctx.Done():
			return fmt.Errorf("wait for a map above version %d: %w", after, errClosed)
		}
	}
}

// ClusterID returns the random ID that the cluster got when it was created. Before the first
// map, it returns Config.ClusterID.
func (c *Client) ClusterID() string {
	if id := c.Map().ClusterID; id != "" {
		return id
	}
	return c.config.ClusterID
}

// Store returns the store ID that this node joined with. It is random if Config has none.
func (c *Client) Store() partition.StoreID { return c.config.Store }

// Self returns this node as the newest map describes it. It returns false if the map does
// not have the node, and for followers.
func (c *Client) Self() (*Node, bool) {
	n, known := c.Map().Node(c.config.NodeID)
	return n.Clone(), known
}

// namesSelf reports whether the map names this incarnation of this node.
func (c *Client) namesSelf(m *partition.Map) bool {
	n, _ := m.Node(c.config.NodeID)
	return c.isSelf(n)
}

// Err returns why the coordinators do not accept the program now, as a [*RefusedError], or
// nil if they do. If the refusal is temporary, the program keeps its last map and registers
// again. If it is not, the program is fenced: see [Client.Fenced].
func (c *Client) Err() error {
	if reason := c.fenced.Load(); reason != nil {
		return reason
	}
	if refused := c.refused.Load(); refused != nil && (refused.HandshakeRefused || !c.namesSelf(c.Map())) {
		return refused
	}
	return nil
}

// Close disconnects from the coordinators. The map keeps the node, and the coordinators soon
// treat it as failed. Close ends the contexts of the running hooks and waits until all hooks and
// other callbacks have returned. If ctx ends first, the error names those that still run. Inside
// a callback, Close does not wait. It may be called more than once.
//
// Close also ends the contexts of all ownerships. It waits for up to 3 seconds until the program has
// released them, so that the next owners can begin at once.
func (c *Client) Close(ctx context.Context) error {
	inCallback := isCallback()
	c.owners.closeAll(ctx, !inCallback)
	c.member.resign(ctx)
	c.cancel()
	c.closing.Do(func() {
		go func() {
			c.wg.Wait() // after this, no connection is added
			for _, l := range c.coordinators() {
				_ = l.conn.Close()
			}
			c.releases.end()
			c.hooks.waitDone()
			close(c.closed)
		}()
	})
	if inCallback {
		return nil
	}
	select {
	case <-c.closed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close the client: wait for callbacks (%s): %w", c.callbacks.names(), ctx.Err())
	}
}
