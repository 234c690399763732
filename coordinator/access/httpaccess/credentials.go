package httpaccess

import (
	"cmp"
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/certs"
)

const (
	// maxTrackedCredentials limits the memory of credentialUses. It exceeds the number of tokens that fit in a policy.
	maxTrackedCredentials = 10_000
	// maxReportedCredentials limits the credentials in a server's report and metrics.
	maxReportedCredentials = 8
	// recentUse limits the urgency of an idle credential: this long after its last use, it is at most certs.StageSoon.
	recentUse = 5 * time.Minute
)

// Credential describes a token or a client certificate that is in use, and that expires.
type Credential struct {
	Subject string `json:"subject"`        // "token/ID" or "client/NAME"
	Role    string `json:"role,omitempty"` // only a token names its role
	certs.Validity
	LastUsed time.Time `json:"last_used"`
}

// isInUse reports whether the last use was within a fiftieth of the lifetime. With a token of 90 days, that includes
// a job that runs once a day.
func (c *Credential) isInUse(now time.Time) bool {
	const minIdle, maxIdle = 10 * time.Second, 48 * time.Hour
	allowedIdle := min(max(c.Lifetime()/50, minIdle), maxIdle)
	return now.Sub(c.LastUsed) < allowedIdle
}

// Urgency returns how close the credential was to its expiry at its last use. A credential that was replaced in time
// therefore never becomes urgent, and certs.StageExpired means that requests are being denied.
func (c *Credential) Urgency(now time.Time) certs.Stage {
	stage := c.StageAt(c.LastUsed)
	switch {
	case stage != certs.StageExpired && !now.Before(c.Until):
		// The credential has expired, but no client has tried to use it since.
		return certs.StageValid
	case now.Sub(c.LastUsed) > recentUse:
		return min(stage, certs.StageSoon)
	}
	return stage
}

// RankCredentials sorts credentials with the most urgent first, and keeps only the first of each subject.
func RankCredentials(all []Credential, now time.Time) []Credential {
	slices.SortFunc(all, func(a, b Credential) int {
		return cmp.Or(
			cmp.Compare(b.Urgency(now), a.Urgency(now)),
			a.Until.Compare(b.Until),
			cmp.Compare(a.Subject, b.Subject),
			b.LastUsed.Compare(a.LastUsed),
		)
	})

	seen := map[string]bool{}
	return slices.DeleteFunc(all, func(c Credential) bool {
		isRepeated := seen[c.Subject]
		seen[c.Subject] = true
		return isRepeated
	})
}

// credentialKey identifies a token by its ID, or a certificate by its serial number.
type credentialKey struct{ token, serial string }

// credentialUses records when credentials were last used. The zero value is ready for concurrent use.
type credentialUses struct {
	// recorded lets most requests skip the lock. Each slot contains a stamp that identifies the credential and the
	// second of the last recorded use; see claimRecording.
	recorded [1024]atomic.Uint64

	mu    sync.Mutex
	byKey map[credentialKey]Credential
}

var useSeed = maphash.MakeSeed()

// claimRecording reports whether the caller must record this use of a credential. It picks about one use a second,
// and the first one after the credential has expired.
func (u *credentialUses) claimRecording(id string, isExpired bool, now access.Time) bool {
	hash := maphash.String(useSeed, id)
	slot := &u.recorded[hash%uint64(len(u.recorded))]

	// The stamp changes every second, and when the credential expires.
	stamp := hash + uint64(now/1000)
	if isExpired {
		stamp = ^stamp
	}
	if slot.Load() == stamp {
		return false // the common case avoids a write to shared memory
	}
	return slot.Swap(stamp) != stamp
}

// record stores the last use of a credential. It ignores a new credential while maxTrackedCredentials are tracked.
func (u *credentialUses) record(key credentialKey, c Credential) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.byKey == nil {
		u.byKey = map[credentialKey]Credential{}
	}
	if _, isKnown := u.byKey[key]; isKnown || len(u.byKey) < maxTrackedCredentials {
		u.byKey[key] = c
	}
}

// noteRejection records a failed TLS handshake as the use of an expired certificate. Such a handshake does not prove
// who the client is, so it counts only for a certificate that was in use before.
func (u *credentialUses) noteRejection(serial string, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()

	key := credentialKey{serial: serial}
	if c, isKnown := u.byKey[key]; isKnown && c.StageAt(now) == certs.StageExpired {
		c.LastUsed = now
		u.byKey[key] = c
	}
}

// keepInUse forgets the credentials that are idle or revoked, and returns the others. The policy may be nil.
func (u *credentialUses) keepInUse(policy *access.Policy, now time.Time) (inUse []Credential) {
	policy = cmp.Or(policy, &access.Policy{})

	u.mu.Lock()
	defer u.mu.Unlock()
	for key, c := range u.byKey {
		_, exists := policy.Token(key.token)
		isTokenRemoved := key.token != "" && !exists
		isRevoked := isTokenRemoved || policy.IsRevoked(c.Subject, key.serial)
		if isRevoked || !c.isInUse(now) {
			delete(u.byKey, key)
			continue
		}
		inUse = append(inUse, c)
	}
	return inUse
}

// noteUse records that a caller used its credential. err is the result of the authentication.
func (a *Authorizer) noteUse(c *access.Caller, err error, now access.Time) {
	if c.IsSubject() { // applications renew signed tokens, so their expiry is no concern of the operator
		return
	}

	isExpired := errors.Is(err, access.ErrExpired)
	isInvalid := err != nil && !isExpired
	if isInvalid || c.ExpiresAt() == access.Never {
		return
	}
	if id := c.TokenID(); id != "" {
		a.noteTokenUse(id, isExpired, now)
		return
	}

	i := c.Identity()
	if i.IsServer() {
		return // servers report their own certificates
	}
	if a.uses.claimRecording(i.Serial, isExpired, now) {
		a.uses.record(credentialKey{serial: i.Serial}, Credential{
			Subject:  i.Name,
			Validity: certs.Validity{From: i.ValidFrom.UTC(), Until: i.ExpiresAt.UTC()},
			LastUsed: now.UTC(),
		})
	}
}

// noteTokenUse records the use of a token whose secret was correct.
func (a *Authorizer) noteTokenUse(id string, isExpired bool, now access.Time) {
	if !a.uses.claimRecording(id, isExpired, now) {
		return
	}
	if token, found := a.policy.Load().Token(id); found {
		a.uses.record(credentialKey{token: token.ID}, Credential{
			Subject:  "token/" + token.ID,
			Role:     token.Role,
			LastUsed: now.UTC(),
			Validity: certs.Validity{From: token.CreatedAt.UTC(), Until: token.ExpiresAt.UTC()},
		})
	}
}

// Credentials returns the most urgent of the credentials that the clients of this server use.
func (a *Authorizer) Credentials() []Credential {
	if a == nil {
		return nil
	}
	now := a.now()

	// An open watch depends on its credential, although it sends no requests.
	a.mu.Lock()
	for l := range a.longRequests {
		a.noteUse(&l.caller, nil, now)
	}
	a.mu.Unlock()

	ranked := RankCredentials(a.uses.keepInUse(a.policy.Load(), now.UTC()), now.UTC())
	return ranked[:min(len(ranked), maxReportedCredentials)]
}
