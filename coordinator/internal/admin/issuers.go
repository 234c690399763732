package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/ops/health"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// refreshInterval is how often the leader fetches each key set.
	refreshInterval = time.Minute
	// earlyRefreshInterval applies after a failure, and while tokens name unknown keys. Anyone can send such tokens,
	// so it also limits the load on the provider.
	earlyRefreshInterval = 10 * time.Second
	// refreshTimeout limits the download and the commit of one key set.
	refreshTimeout = 15 * time.Second
)

// withFetchedKeys completes a SetIssuer that names only a URL, so that the operator learns at once whether the leader
// can read it. Other changes are returned as they are.
func withFetchedKeys(ctx context.Context, change access.Change) (_ access.Change, warnings []string, _ error) {
	set, ok := change.(access.SetIssuer)
	if !ok || len(set.Issuer.Keys) > 0 {
		return change, nil, nil
	}
	fetched, err := signedtoken.FetchKeys(ctx, &set.Issuer)
	set.Issuer.Keys = fetched.Keys
	return set, fetched.Skipped, err
}

// logSkippedKeys logs the unusable keys of an issuer, unless they are the same as at the last refresh.
func (c *Commands) logSkippedKeys(issuer string, skipped []string) {
	reason := strings.Join(skipped, "; ")
	if last, _ := c.skippedKeys.Swap(issuer, reason); reason != "" && last != reason {
		c.log.Warn("keys of an issuer skipped; tokens signed with them are rejected", "issuer", issuer, "reason", reason)
	}
}

// issuersToRefresh returns the issuers whose keys come from a URL, provided that this coordinator leads.
func (c *Commands) issuersToRefresh() []access.Issuer {
	policy := c.FSM.RBACPolicy()
	if policy == nil || !c.IsAuthorizing || !c.Member.Leading() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(policy.Issuers), func(i access.Issuer) bool { return i.KeysURL == "" })
}

// refreshKeys fetches an issuer's keys, and replicates them if they have changed.
func (c *Commands) refreshKeys(ctx context.Context, issuer *access.Issuer) error {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()

	set, err := signedtoken.FetchKeys(ctx, issuer)
	if err != nil {
		return err
	}
	c.logSkippedKeys(issuer.Name, set.Skipped)
	if slices.Equal(set.Keys, issuer.Keys) {
		return nil
	}

	// A rejected command would be recorded at every retry, displacing the results of the operators' commands.
	change := access.RefreshKeys{Issuer: *issuer, Keys: set.Keys}
	if _, err := c.FSM.RBACPolicy().Admit(change, access.TimeOf(c.Clock.Now()), access.MaxPolicySize); err != nil {
		return err
	}

	reply := c.changePolicy(ctx, protocol.ChangeRBACPolicyRequest{Operation: "refresh-" + rand.Text(), Change: change})
	if reply.Code != protocol.OK {
		return errors.New(reply.Text)
	}
	return nil
}

// keyRefresher schedules the refreshes of key sets. Its state is not replicated, so a new leader begins by refreshing
// all of them.
type keyRefresher struct {
	issuers func() []access.Issuer
	refresh func(context.Context, *access.Issuer) error

	mu       sync.Mutex
	attempts map[string]*refreshAttempt // the last attempt, by the issuer's name
}

type refreshAttempt struct {
	issuer   access.Issuer
	at       time.Time
	err      error
	isUrgent bool // a node has since reported tokens with an unknown key
}

func (a *refreshAttempt) isRecent() bool {
	if a.err != nil || a.isUrgent {
		return time.Since(a.at) < earlyRefreshInterval
	}
	return time.Since(a.at) < refreshInterval
}

// run refreshes key sets until ctx is done.
func (r *keyRefresher) run(ctx context.Context) {
	for wait.Sleep(ctx, time.Second) {
		var running sync.WaitGroup
		for _, issuer := range r.due() {
			running.Go(func() {
				err := r.refresh(ctx, &issuer)

				r.mu.Lock()
				defer r.mu.Unlock()
				r.attempts[issuer.Name] = &refreshAttempt{issuer: issuer, at: time.Now(), err: err}
			})
		}
		running.Wait()
	}
}

// due returns the issuers to refresh now. It forgets the attempts for issuers that were deleted or given a new source.
func (r *keyRefresher) due() (due []access.Issuer) {
	issuers := r.issuers()
	r.mu.Lock()
	defer r.mu.Unlock()

	kept := map[string]*refreshAttempt{}
	for _, issuer := range issuers {
		last := r.attempts[issuer.Name]
		isSameSource := last != nil && last.issuer.KeysURL == issuer.KeysURL && last.issuer.KeysCA == issuer.KeysCA
		if isSameSource {
			kept[issuer.Name] = last
		}
		if !isSameSource || !last.isRecent() {
			due = append(due, issuer)
		}
	}
	r.attempts = kept
	return due
}

// expedite brings an issuer's next refresh forward, because its provider may have begun to use a new key.
func (r *keyRefresher) expedite(issuer string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last := r.attempts[issuer]; last != nil {
		last.isUrgent = true
	}
}

// failures returns the issuers whose last refresh failed, sorted by name.
func (r *keyRefresher) failures() (failures []health.RefreshFailure) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, name := range slices.Sorted(maps.Keys(r.attempts)) {
		if err := r.attempts[name].err; err != nil {
			failures = append(failures, health.RefreshFailure{Issuer: name, Error: fmt.Sprintf("%.400s", err)})
		}
	}
	return failures
}
