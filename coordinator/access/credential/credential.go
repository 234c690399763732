// Package credential ranks the tokens and certificates of clients by how urgently they need renewal. Package
// httpaccess records their use, and servers include it in their reports.
//
// This package is not a supported API: it may change in any release.
package credential

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// recentUse limits the urgency of an idle credential: this long after its last use, it is at most certs.StageSoon.
const recentUse = 5 * time.Minute

// Use describes a token or a client certificate that is in use, and that expires.
type Use struct {
	Subject string `json:"subject"`        // "token/ID" or "client/NAME"
	Role    string `json:"role,omitempty"` // only a token names its role
	certs.Validity
	LastUsed time.Time `json:"last_used"`
}

// IsOngoing reports whether the last use was within a fiftieth of the lifetime. With a token of 90 days, that includes
// a job that runs once a day.
func (u *Use) IsOngoing(now time.Time) bool {
	const minIdle, maxIdle = 10 * time.Second, 48 * time.Hour
	allowedIdle := min(max(u.Lifetime()/50, minIdle), maxIdle)
	return now.Sub(u.LastUsed) < allowedIdle
}

// Urgency returns how close the credential was to its expiry at its last use. A credential that was replaced in time
// therefore never becomes urgent, and certs.StageExpired means that requests are being denied.
func (u *Use) Urgency(now time.Time) certs.Stage {
	stage := u.StageAt(u.LastUsed)
	switch {
	case stage != certs.StageExpired && !now.Before(u.Until):
		// The credential has expired, but no client has tried to use it since.
		return certs.StageValid
	case now.Sub(u.LastUsed) > recentUse:
		return min(stage, certs.StageSoon)
	}
	return stage
}

// Rank sorts credentials with the most urgent first, and keeps only the first of each subject.
func Rank(all []Use, now time.Time) []Use {
	slices.SortFunc(all, func(a, b Use) int {
		return cmp.Or(
			cmp.Compare(b.Urgency(now), a.Urgency(now)),
			a.Until.Compare(b.Until),
			cmp.Compare(a.Subject, b.Subject),
			b.LastUsed.Compare(a.LastUsed),
		)
	})

	seen := map[string]bool{}
	return slices.DeleteFunc(all, func(u Use) bool {
		isRepeated := seen[u.Subject]
		seen[u.Subject] = true
		return isRepeated
	})
}
