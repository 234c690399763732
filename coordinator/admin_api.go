package coordinator

import "github.com/holdfast-io/holdfast/coordinator/ops/adminjson"

// OperationHeader carries the operation ID of an admin command. A command that is retried with the
// same ID is applied once, and returns the first result. The header is optional in requests. All responses
// except 400 have it.
//
// Experimental: this may change in any release.
const OperationHeader = adminjson.OperationHeader

// These types are the JSON bodies of responses. coordinator/ops/openapi/openapi.yaml describes their fields.
type (
	// AdminResult is the result of an admin command about a node, a coordinator or rebalancing.
	//
	// Experimental: this may change in any release.
	AdminResult = adminjson.Result
	// RBACPolicyResult is the result of a change of users, tokens, roles or revoked certificates.
	//
	// Experimental: this may change in any release.
	RBACPolicyResult = adminjson.RBACPolicyResult
	// PartitionRecovery is the result of "holdfast recover partition".
	//
	// Experimental: this may change in any release.
	PartitionRecovery = adminjson.PartitionRecovery
	// MapRecovery is the result of "holdfast recover map".
	//
	// Experimental: this may change in any release.
	MapRecovery = adminjson.MapRecovery
	// MapRecoveryPartition is a partition before and after "holdfast recover map".
	//
	// Experimental: this may change in any release.
	MapRecoveryPartition = adminjson.MapRecoveryPartition
	// Revocation is a revocation in the response to GET /v1/certificates.
	//
	// Experimental: this may change in any release.
	Revocation = adminjson.Revocation
)
