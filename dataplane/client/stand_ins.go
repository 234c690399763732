package client

import (
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// A direct client knows all nodes, so it need not fail when its configured ones do. While none of them responds, other
// nodes stand in for them. They serve the map, and the requests that would have gone to a configured server.
//
// The configured servers must still decide which cluster the client uses. A name or a load balancer that does not
// respond may already lead to a restored cluster, so only the advertised addresses of nodes get stand-ins. Another
// cluster may take over even those, which is why the client keeps trying them.

const (
	// maxStandIns limits the nodes that a round of attempts tries in place of the configured servers.
	maxStandIns = 3
	// silenceTime is how long a server counts as silent after it has failed to respond.
	silenceTime = renewalAge
)

// standIns returns the nodes that an operation tries before the configured servers. It returns nil unless all of those
// are silent. d may be nil.
func (d *directRouter) standIns() []string {
	if !d.hasStandIns() {
		return nil
	}
	if _, areSilent := d.silentSince(); !areSilent {
		return nil
	}
	return d.table.Load().standIns
}

// hasStandIns reports whether other nodes would stand in for silent servers. d may be nil.
func (d *directRouter) hasStandIns() bool {
	if d == nil {
		return false
	}
	table := d.table.Load()
	return table != nil && len(table.standIns) > 0
}

// noteResponse records whether a server has responded to an attempt, even if only with an error. d may be nil.
func (d *directRouter) noteResponse(url string, hasResponded bool) {
	if d == nil {
		return
	}

	switch failedAt := d.failedAt[url]; {
	case failedAt == nil: // the server is not configured
	case !hasResponded:
		failedAt.Store(new(time.Now()))
	case failedAt.Load() != nil:
		failedAt.Store(nil)
	}
}

// isHandshakeRefused reports whether a server has responded, but TLS has failed. That is how a restored cluster with a
// CA of its own responds, so the server must not count as silent.
func isHandshakeRefused(err error) bool {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return isUntrusted || errors.Is(certs.Explain(err), certs.ErrRejected) || errors.Is(err, http.ErrSchemeMismatch)
}

// silentSince reports whether all configured servers are silent, and returns the oldest of their latest failures.
func (d *directRouter) silentSince() (oldest time.Time, areSilent bool) {
	oldest = time.Now()
	for _, failedAt := range d.failedAt {
		at := failedAt.Load()
		if at == nil || elapsed(*at) >= silenceTime {
			return time.Time{}, false
		}
		if at.Before(oldest) {
			oldest = *at
		}
	}
	return oldest, true
}

// chooseStandIns completes a new table. previous is the table that it replaces, or nil.
func (t *routingTable) chooseStandIns(configured []string, previous *routingTable) {
	isUnknown := func(url string) bool { return !slices.Contains(t.nodes, url) }
	// A configured node that has failed for good may have been removed from the map.
	wereNodes := previous != nil && previous.listsConfigured && previous.isSameCluster(t)
	t.listsConfigured = wereNodes || !slices.ContainsFunc(configured, isUnknown)
	if !t.listsConfigured {
		return
	}

	// Primaries come first, because a node that is down is soon the primary of no partition.
	add := func(url string) {
		isNew := url != "" && !slices.Contains(configured, url) && !slices.Contains(t.standIns, url)
		if isNew && len(t.standIns) < maxStandIns {
			t.standIns = append(t.standIns, url)
		}
	}
	order := rand.Perm(len(t.primaries))
	for _, id := range order {
		add(t.primaries[id])
	}
	for _, id := range order {
		for _, url := range t.replicas[id] {
			add(url)
		}
	}
}

// isSameCluster reports whether two tables share a data directory, which another cluster does not.
func (t *routingTable) isSameCluster(other *routingTable) bool {
	isOwn := func(store partition.StoreID) bool { return slices.Contains(t.stores, store) }
	return slices.ContainsFunc(other.stores, isOwn)
}

// withStandIns returns the configured servers in the given order, after any nodes that stand in for them.
func (c *Client) withStandIns(configured []string) []string {
	if standIns := c.router.standIns(); standIns != nil {
		return slices.Concat(standIns, configured)
	}
	return configured
}
