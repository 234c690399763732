package adminjson

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// Users is the response to GET /v1/users.
type Users struct {
	Users []access.User `json:"users"`
}

// Roles is the response to GET /v1/roles. It includes the built-in roles.
type Roles struct {
	Roles []access.Role `json:"roles"`
}

// PrefixesOf returns the prefixes that a role grants, or nil if there is no such role.
func (r *Roles) PrefixesOf(name string) (prefixes []string) {
	for _, role := range r.Roles {
		if role.Name != name {
			continue
		}
		for _, g := range role.Grants {
			prefixes = append(prefixes, g.Prefix)
		}
	}
	return prefixes
}

// Issuers is the response to GET /v1/issuers.
type Issuers struct {
	Issuers []access.Issuer `json:"issuers"`
}

// Tokens is the response to GET /v1/tokens.
type Tokens struct {
	Tokens []Token `json:"tokens"`
}

// Token describes a bearer token without revealing its secret.
type Token struct {
	ID        string      `json:"id"`
	Role      string      `json:"role"`
	CreatedAt access.Time `json:"created_at,omitzero"`
	ExpiresAt access.Time `json:"expires_at,omitzero"` // zero if the token never expires

	// Expired reports that ExpiresAt has passed by the cluster's clock. An expired token remains listed until a later
	// change to the RBAC policy drops it.
	Expired bool `json:"expired,omitempty"`
}

// Revocations is the response to GET /v1/certificates.
type Revocations struct {
	Revoked []Revocation `json:"revoked"`
}

// Revocation records that one certificate, or all certificates of an identity, were revoked.
type Revocation struct {
	Subject   access.CertificateSubject `json:"subject"`
	RevokedAt access.Time               `json:"revoked_at,omitzero"`
}

// CompactionStatus is a node's response to GET /v1/compact. It describes the most recently requested compaction.
type CompactionStatus struct {
	Number      uint64 `json:"number"` // the number of compactions requested since the node started
	Running     bool   `json:"running"`
	Files       int    `json:"files"`        // the files compacted so far
	Candidates  int    `json:"candidates"`   // the files with enough free space to be worth compacting
	Skipped     int    `json:"skipped"`      // the files skipped after an error or for lack of disk space
	BytesBefore int64  `json:"bytes_before"` // the original size of the compacted files
	BytesAfter  int64  `json:"bytes_after"`  // the current size of the compacted files
	Reclaimable int64  `json:"reclaimable"`  // an estimate of the bytes that another compaction would free
}

// Quarantine is a node's response to GET /v1/quarantine and POST /v1/quarantine/empty.
type Quarantine struct {
	Files []QuarantinedFile `json:"files"`
	Bytes int64             `json:"bytes"`
}

// QuarantinedFile is a file of a corrupt or preserved replica, which a node keeps for inspection and salvage.
type QuarantinedFile struct {
	Partition partition.ID `json:"partition"`
	Path      string       `json:"path"` // the path relative to the data directory
	Bytes     int64        `json:"bytes"`
	Modified  time.Time    `json:"modified"`
	Preserved bool         `json:"preserved,omitempty"` // true if only an operator may delete the file
}
