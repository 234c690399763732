package request

// Outcome is the result of a request, as a label of the metrics.
type Outcome uint8

// These are the outcomes.
const (
	OutcomeFailed Outcome = iota // the handler panicked; all others are set explicitly
	OutcomeOK
	OutcomeNotFound
	OutcomeNotModified
	OutcomePrecondition
	OutcomeRejected // the request is not valid
	OutcomeOverloaded
	OutcomeDiskFull
	OutcomeUnavailable
	OutcomeUnknown
	OutcomeTruncated // the client received only a part of the value
	outcomeCount
)

// outcomeNames are the label values. Where an HTTP problem means the same, the label equals its code.
var outcomeNames = [outcomeCount]string{
	OutcomeFailed:       "failed",
	OutcomeOK:           "ok",
	OutcomeNotFound:     "key-not-found",
	OutcomeNotModified:  "not-modified",
	OutcomePrecondition: "precondition-failed",
	OutcomeRejected:     "rejected",
	OutcomeOverloaded:   "overloaded",
	OutcomeDiskFull:     "disk-full",
	OutcomeUnavailable:  "unavailable",
	OutcomeUnknown:      "outcome-unknown",
	OutcomeTruncated:    "truncated",
}

// String returns the outcome's label.
func (o Outcome) String() string { return outcomeNames[o] }

// Method is the kind of a request. It appears in the metrics as the label "method".
type Method uint8

// These are the methods.
const (
	MethodGet  Method = iota
	MethodWait        // a GET waits for a change
	MethodPut
	MethodPatch
	MethodDelete
	MethodTransaction
	MethodReadTransaction // neither branch writes
	MethodBatch
	MethodReadBatch // no operation writes
	MethodList
	MethodDeletePrefix
	MethodWatch
	methodCount
)

var methodNames = [methodCount]string{
	MethodGet:             "get",
	MethodWait:            "wait",
	MethodPut:             "put",
	MethodPatch:           "patch",
	MethodDelete:          "delete",
	MethodTransaction:     "txn",
	MethodReadTransaction: "read-txn",
	MethodBatch:           "batch",
	MethodReadBatch:       "read-batch",
	MethodList:            "list",
	MethodDeletePrefix:    "delete-prefix",
	MethodWatch:           "watch",
}

// String returns the method's label.
func (m Method) String() string { return methodNames[m] }

// Route identifies which node served a request, and how.
type Route uint8

// These are the routes.
const (
	RouteLocal     Route = iota // this node's replica served it without its executor
	RoutePrimary                // this node's replica served it as the primary
	RouteForwarded              // another node served it
	routeCount
)

var routeNames = [routeCount]string{"local", "primary", "forwarded"}

// failureStatuses lists the HTTP status of each outcome for which the cluster, rather than the client, is at fault.
var failureStatuses = [outcomeCount]int{
	OutcomeFailed:      500,
	OutcomeOverloaded:  429,
	OutcomeUnavailable: 503,
	OutcomeUnknown:     504,
	OutcomeDiskFull:    507,
}

// IsFailure reports whether the cluster could not serve a valid request.
func (o Outcome) IsFailure() bool { return failureStatuses[o] != 0 }
