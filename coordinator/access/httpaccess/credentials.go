package httpaccess

import (
	"cmp"
	"errors"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/credential"
	"github.com/holdfast-io/holdfast/transport/certs"
)

const (
	// maxTrackedCredentials limits the memory of credentialUses. It exceeds the number of tokens that fit in a policy.
	maxTrackedCredentials = 10_000
	// maxReportedCredentials limits the credentials in a server's report and metrics.
	maxReportedCredentials = 8
)

// credentialKey identifies a token by its ID, or a certificate by its serial number.
type credentialKey struct{ token, serial string }

// credentialUses records when credentials were last used. The zero value is ready for concurrent use.
type credentialUses struct {
	// recorded lets most requests skip the lock. Each slot contains a stamp that identifies the credential and the
	// second of the last recorded use; see claimRecording.
	recorded [1024]atomic.Uint64

	mu    sync.Mutex
	byKey map[credentialKey]credential.Use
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
func (u *credentialUses) record(key credentialKey, c credential.Use) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.byKey == nil {
		u.byKey = map[credentialKey]credential.Use{}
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
func (u *credentialUses) keepInUse(policy *access.Policy, now time.Time) (inUse []credential.Use) {
	policy = cmp.Or(policy, &access.Policy{})

	u.mu.Lock()
	defer u.mu.Unlock()
	for key, c := range u.byKey {
		_, exists := policy.Token(key.token)
		isTokenRemoved := key.token != "" && !exists
		isRevoked := isTokenRemoved || policy.IsRevoked(c.Subject, key.serial)
		if isRevoked || !c.IsOngoing(now) {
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
		a.uses.record(credentialKey{serial: i.Serial}, credential.Use{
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
		a.uses.record(credentialKey{token: token.ID}, credential.Use{
			Subject:  "token/" + token.ID,
			Role:     token.Role,
			LastUsed: now.UTC(),
			Validity: certs.Validity{From: token.CreatedAt.UTC(), Until: token.ExpiresAt.UTC()},
		})
	}
}

// Credentials returns the most urgent of the credentials that the clients of this server use.
func (a *Authorizer) Credentials() []credential.Use {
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

	ranked := credential.Rank(a.uses.keepInUse(a.policy.Load(), now.UTC()), now.UTC())
	return ranked[:min(len(ranked), maxReportedCredentials)]
}
