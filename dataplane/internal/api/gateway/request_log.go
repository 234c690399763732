package gateway

import (
	"cmp"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// requestLines collects the lines of a request for the request log. It is nil while that log is off, and its methods
// then do nothing.
type requestLines struct {
	whole request.LogLine   // the only line of a request without parts
	parts []request.LogLine // the operations of a batch or a transaction
}

func (g *Gateway) newRequestLines() *requestLines {
	if !g.requests.LogsRequests() {
		return nil
	}
	return &requestLines{}
}

func (l *requestLines) setKey(key string) {
	if l != nil {
		l.whole.Key = key
	}
}

func (l *requestLines) setPrefix(prefix []byte) {
	if l != nil {
		l.whole.Key = string(prefix)
		l.whole.IsPrefix = true
	}
}

func (l *requestLines) setServer(node partition.NodeID) {
	if l != nil {
		l.whole.ServedBy = node
	}
}

// setBatch adds a part for each operation of a batch.
func (l *requestLines) setBatch(operations []replica.Operation) {
	if l == nil {
		return
	}
	for i := range operations {
		op := &operations[i]
		l.parts = append(l.parts, request.LogLine{Operation: batchActionNames[op.Action], Key: string(op.Key)})
	}
}

func (l *requestLines) setServerOfPart(i int, node partition.NodeID) {
	if l != nil {
		l.parts[i].ServedBy = node
	}
}

// setBatchResults gives each operation of a batch its own outcome.
func (l *requestLines) setBatchResults(results []batchResult) {
	if l == nil {
		return
	}
	for i := range results {
		l.parts[i].Outcome = outcomeOf(results[i].Status).String()
	}
}

// setTransaction replaces the parts with the checks of a transaction, and the operations of one of its branches.
func (l *requestLines) setTransaction(t *transaction.Transaction, branch []transaction.Op) {
	if l == nil {
		return
	}

	l.parts = nil
	for i := range t.Checks {
		l.parts = append(l.parts, request.LogLine{Operation: "check", Key: string(t.Checks[i].Key)})
	}
	for i := range branch {
		op := &branch[i]
		l.parts = append(l.parts, request.LogLine{Operation: transactionActionNames[op.Action], Key: string(op.Key)})
	}
}

// These are the names of operations in the JSON of requests.
var (
	batchActionNames = map[replica.Action]string{
		replica.Get: "get", replica.Put: "put", replica.Delete: "delete", replica.Touch: "touch",
		replica.Remember: "remember",
	}
	transactionActionNames = map[transaction.Action]string{
		transaction.Get: "get", transaction.Put: "put", transaction.Delete: "delete", transaction.Touch: "touch",
		transaction.Increment: "increment",
	}
)

// writeLog writes the lines of a request that has ended.
func (e *exchange) writeLog() {
	if e.lines == nil {
		return
	}
	requests := e.gateway.requests
	from := request.Origin{Protocol: "http", Caller: e.session().Name(), Addr: e.gateway.authorizer.ClientAddress(e.r)}

	if len(e.lines.parts) == 0 {
		line := &e.lines.whole
		line.Operation = e.method.String()
		line.Outcome = e.outcome.String()
		requests.LogRequest(from, line)
		return
	}

	isTransaction := e.method == request.MethodTransaction || e.method == request.MethodReadTransaction
	for _, line := range e.lines.parts {
		line.Within = e.method.String()
		line.Outcome = cmp.Or(line.Outcome, e.outcome.String())
		if isTransaction && e.outcome != request.OutcomeRejected {
			line.ServedBy = requests.PrimaryOf(line.Key)
		}
		requests.LogRequest(from, &line)
	}
}
