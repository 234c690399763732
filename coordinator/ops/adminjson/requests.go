// Package adminjson defines the request and response bodies of the admin API. The servers and the client in
// dataplane/admin share these types, so they cannot disagree about a field. Package mapjson defines the responses that
// describe the partition map, and openapi.yaml lists all routes.
//
// This package is not a supported API: it may change in any release.
package adminjson

import (
	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// OperationHeader carries the operation ID of an admin command. The coordinators apply a command only once per ID,
// and answer a retry with the first result. A coordinator echoes the header when it has accepted the request.
const OperationHeader = "Holdfast-Operation-Id"

// RemoveNode is the body of POST /v1/nodes/{id}/remove. The zero value drains the node before removing it.
type RemoveNode struct {
	// Lost gives up the node's replicas instead of moving them. Without Confirm, such a request is only a preview.
	Lost    bool `json:"lost,omitempty"`
	Confirm bool `json:"confirm,omitempty"`

	// Incarnation is taken from the preview. If it is set, the command fails when the node has restarted since.
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// SetWeight is the body of POST /v1/nodes/{id}/weight.
type SetWeight struct {
	Weight partition.Weight `json:"weight"`
}

// AcceptStart is the body of POST /v1/nodes/{id}/accept-start.
type AcceptStart struct {
	// Store selects a data directory. It is required only if the node has started with more than one.
	Store partition.StoreID `json:"store_id,omitzero"`
}

// CoordinatorAddress is the body of the requests that add, replace or move a coordinator.
type CoordinatorAddress struct {
	PeerAddr string `json:"peer_addr"`
}

// CancelMoves is the body of POST /v1/moves/cancel. An empty list cancels all moves.
type CancelMoves struct {
	Partitions []partition.ID `json:"partitions,omitempty"`
}

// RecoverPartition is the body of POST /v1/recover.
type RecoverPartition struct {
	// Partition is required. It is a pointer so that a missing field is not mistaken for partition 0.
	Partition *partition.ID `json:"partition"`

	// Node selects the replica to promote. By default, the coordinators choose the best one.
	Node partition.NodeID `json:"node,omitempty"`

	// Epoch, if set, makes the command fail unless the partition is still in this epoch.
	Epoch partition.Epoch `json:"epoch,omitempty"`
}

// UnsafeRecoverPartition is the body of POST /v1/unsafe-recover. Without Confirm, the request is only a preview.
type UnsafeRecoverPartition struct {
	RecoverPartition
	Confirm bool `json:"confirm,omitempty"`
}

// RecoverMap is the body of POST /v1/recover-map. Without Confirm, the request is only a preview.
type RecoverMap struct {
	// ReportsRevision is taken from the preview. If it is set, the command fails when another node has reported since.
	ReportsRevision uint64             `json:"reports_revision,omitempty"`
	Lost            []partition.NodeID `json:"lost,omitempty"`
	Confirm         bool               `json:"confirm,omitempty"`
}

// SetUser is the body of POST /v1/users/{name}.
type SetUser struct {
	Role string `json:"role"`
	// IfAbsent rejects the command if the user exists. It requires cluster version 5.
	IfAbsent bool `json:"if_absent,omitzero"`
}

// SetRole is the body of POST /v1/roles/{name}.
type SetRole struct {
	Capability access.Capability `json:"capability"`
	Grants     []access.Grant    `json:"grants,omitempty"`
	Limits     access.Limits     `json:"limits,omitzero"`
	// Shared confirms the prefixes without $sub that all subjects of the role's issuer are meant to share.
	Shared []string `json:"shared,omitempty"`
	// IfAbsent rejects the command if the role exists. It requires cluster version 5.
	IfAbsent bool `json:"if_absent,omitzero"`
}

// SetIssuer is the body of POST /v1/issuers. It requires Keys, KeysURL or both.
type SetIssuer struct {
	// Name is the iss claim of the issuer's tokens.
	Name string `json:"name"`
	// Audience is the value that their aud claim must contain.
	Audience string `json:"audience"`
	// Role is given to all subjects of the issuer.
	Role string `json:"role"`
	// Keys is the text of a JSON Web Key Set. If it is empty, the leader fetches KeysURL before it responds.
	Keys string `json:"keys,omitempty"`
	// KeysURL is an HTTPS URL from which the leader refreshes the keys.
	KeysURL string `json:"keys_url,omitempty"`
	// KeysCA contains PEM certificates that replace the system's CAs for KeysURL.
	KeysCA string `json:"keys_ca,omitempty"`
	// Shared confirms the role's prefixes without $sub that all subjects are meant to share.
	Shared []string `json:"shared,omitempty"`
	// IfAbsent rejects the command if the issuer exists. It requires cluster version 5.
	IfAbsent bool `json:"if_absent,omitzero"`
}

// DeleteIssuer is the body of POST /v1/issuers/delete.
type DeleteIssuer struct {
	Name string `json:"name"`
}

// DeleteRole is the body of POST /v1/roles/{name}/delete.
type DeleteRole struct {
	// Force also deletes the users, tokens and issuer that are assigned the role.
	Force bool `json:"force"`
}

// AddToken is the body of POST /v1/tokens. The caller generates the secret and sends only its hash.
type AddToken struct {
	ID         string      `json:"id"`
	SecretHash access.Hash `json:"secret_sha256"`
	Role       string      `json:"role"`

	// TTL is a duration such as "12h" or "30d". If it is empty, the token never expires.
	TTL string `json:"ttl,omitempty"`
}

// Certificate is the body of POST /v1/certificates/revoke and /v1/certificates/unrevoke.
type Certificate struct {
	Subject access.CertificateSubject `json:"subject"`
}
