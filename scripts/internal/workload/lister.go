package workload

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// ListChecks counts the lists that their clients have checked at once, without the history.
type ListChecks struct {
	Accounts atomic.Int64 // snapshots of one group of accounts, or of the whole ledger
	Expiries atomic.Int64 // lists of a value whose TTL had ended
	Tokens   atomic.Int64 // replies to DBSIZE and KEYS during renames
}

// String returns a line of a report.
func (c *ListChecks) String() string {
	return fmt.Sprintf("%d snapshots of accounts, %d lists after the end of a TTL, %d replies to DBSIZE and KEYS during renames",
		c.Accounts.Load(), c.Expiries.Load(), c.Tokens.Load())
}

// lister lists with the Go client. It also writes the keys of a bundle, so that its snapshots meet transactions across
// partitions even if the cluster has no Redis port.
type lister struct {
	*Client
	ledger *ledger.Ledger // nil if there are no tellers
	// isInDoubt marks the units with a write of unknown outcome, which the lister does not write again.
	isInDoubt map[string]bool
}

// RunLister lists keys and accounts until ctx is done. The ledger may be nil. An error means that the cluster has
// violated a guarantee.
func (w *Workload) RunLister(ctx context.Context, l *ledger.Ledger, number int, seed uint64) error {
	own, err := w.newClient(number, seed)
	if err != nil {
		return err
	}
	defer own.Close()
	defer closeIdleConnections()

	c := &lister{Client: own, ledger: l, isInDoubt: map[string]bool{}}
	for err == nil && wait.Sleep(ctx, Between(c.Random, 0, 2*w.Pause+time.Millisecond)) {
		keys := w.keys(time.Since(w.Start))
		switch p := c.Random.IntN(100); {
		case p < 35 && keys.HasSnapshots:
			err = c.writeBundle(keys.bundle)
		case p < 55 && keys.HasSnapshots:
			err = c.listExpired(ctx, &keys)
		case p >= 80 && l != nil:
			err = c.listAccounts(&keys)
		default:
			err = c.listKeys(&keys)
		}
	}
	return err
}

// list runs a query to its end, as one operation. It does not record the operation.
func (c *lister) list(q *listQuery) (o history.Operation, err error) {
	o = q.operation()
	o.Client = c.Number
	options := []client.Option{client.ReportSnapshot(&o.Page.IsSnapshot)}
	add := func(isWanted bool, option client.Option) {
		if isWanted {
			options = append(options, option)
		}
	}
	add(q.delimiter != "", client.Delimiter(q.delimiter))
	add(q.after != "", client.After(q.after))
	add(q.before != "", client.Before(q.before))
	add(q.hasValues, client.WithValues())
	add(q.isReverse, client.Reverse())
	add(q.isPerKey, client.PerKey())
	add(q.limit > 0, client.PageSize(q.limit))

	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	var failure error
	o.Call = time.Since(c.Start)
	for item, errItem := range c.chooseClient().List(ctx, q.prefix, options...) {
		switch {
		case errItem != nil:
			failure = errItem
		case item.IsPrefix:
			err = cmp.Or(err, q.addCommonPrefix(&o, item.Key))
		default:
			err = cmp.Or(err, q.addItem(&o, item.Key, item.ETag, string(item.Value)))
		}
	}
	o.Return = time.Since(c.Start)

	o.Page.IsStream = !o.Page.IsSnapshot
	if failure != nil {
		o.Page.Items = nil // the earlier pages may have keys that the history lacks
		o.Page.CommonPrefixes = nil
	} else if q.wantsSnapshots && !o.Page.IsSnapshot {
		err = cmp.Or(err, contradiction(&o, "the list is no snapshot"))
	}
	err = cmp.Or(noteOutcome(&o, failure), err)
	return o, err
}

// listKeys lists a group, a set of keys or a bundle.
func (c *lister) listKeys(keys *KeySet) error {
	q := c.drawList(keys)
	if q.prefix == string(keys.bundle) {
		q.wantsSnapshots = true // only here do the values always fit into one page
	} else if c.Random.IntN(4) == 0 {
		q.limit = 1 + c.Random.IntN(20)
	}

	o, err := c.list(&q)
	c.w.History.Add(o)
	return err
}

// writeBundle writes or deletes one key of a bundle, or two in a transaction.
func (c *lister) writeBundle(b bundle) error {
	if c.isInDoubt[b.unit()] {
		return nil
	}

	keys := c.drawKeys(b)
	writes := c.puts(keys[:2])
	if c.Random.IntN(3) == 0 {
		writes[0] = history.Operation{Kind: history.Delete, Key: keys[0], Blind: true}
	}

	var o history.Operation
	var err error
	if c.Random.IntN(2) == 0 {
		o = history.Operation{Client: c.Number, Kind: writes[0].Kind, Key: keys[0], Value: writes[0].Value}
		err = c.execute(&o, false)
	} else {
		o = transaction(b.unit(), &history.Transaction{Then: writes})
		err = c.commit(&o)
	}
	c.isInDoubt[b.unit()] = o.Outcome == history.Unknown
	return err
}

// commit sends a transaction of puts and deletes, and records it.
func (c *lister) commit(o *history.Operation) error {
	var ops []client.Op
	for i := range o.Transaction.Then {
		if write := &o.Transaction.Then[i]; write.Kind == history.Delete {
			ops = append(ops, client.DeleteOp(write.Key))
		} else {
			ops = append(ops, client.PutOp(write.Key, []byte(write.Value)))
		}
	}

	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	o.Client = c.Number
	o.Call = time.Since(c.Start)
	_, err := c.chooseClient().Txn().Then(ops...).Do(ctx)
	o.Return = time.Since(c.Start)

	err = noteOutcome(o, err)
	c.w.History.Add(*o)
	return err
}

// listAccounts lists a group of accounts, or now and then the whole ledger, and checks the result if it is a snapshot.
func (c *lister) listAccounts(keys *KeySet) error {
	q := listQuery{prefix: c.ledger.Scope + ledger.Prefix, hasValues: true, isReverse: keys.HasSnapshots && c.Random.IntN(3) == 0}
	isWhole := c.Random.IntN(10) == 0
	if !isWhole {
		q.prefix = c.ledger.GroupPrefix(c.Random.IntN(2) * c.Random.IntN(ledger.Groups)) // the tellers prefer group 0 too
		q.wantsSnapshots = keys.HasSnapshots
	}

	o, err := c.list(&q)
	if o.Outcome != history.Applied {
		c.w.History.Add(o) // the history lacks the writes of the ledger, so it gets only the failures
	}
	if err != nil || !o.Page.IsSnapshot {
		return err
	}

	state := ledger.State{}
	for _, item := range o.Page.Items {
		if state[item.Key], err = strconv.ParseInt(item.Value, 10, 64); err != nil {
			return contradiction(&o, err.Error())
		}
	}
	c.w.Checked.Accounts.Add(1)
	if isWhole {
		err = c.ledger.AuditBetween(state, c.Start.Add(o.Call), c.Start.Add(o.Return))
	} else {
		err = c.ledger.CheckGroup(state)
	}
	if err != nil {
		return fmt.Errorf("a snapshot of %q from %.3f to %.3f s: %w", q.prefix, o.Call.Seconds(), o.Return.Seconds(), err)
	}
	return nil
}

// listExpired writes a value with a short TTL, and lists it as soon as the TTL has certainly ended. The history cannot
// check this, because its model lets a value live until a client finds it gone.
func (c *lister) listExpired(ctx context.Context, keys *KeySet) error {
	// The key sorts before the sets, and is the only one in its range.
	q := listQuery{prefix: fmt.Sprintf("%s-!%d%s", c.w.Prefix, c.Number, keys.Prefix[len(c.w.Prefix):])}
	key := q.prefix + "/k"
	if c.Random.IntN(2) == 0 {
		q.delimiter = "/"
	}
	q.hasValues = c.Random.IntN(2) == 0
	q.isReverse = c.Random.IntN(3) == 0
	q.isPerKey = c.Random.IntN(3) == 0

	// A new primary can prolong a TTL, so the check counts only if the partition stays in one epoch.
	epoch := c.w.epochOf(key)
	if epoch == 0 || c.isInDoubt[key] {
		return nil
	}
	put := history.Operation{Client: c.Number, Kind: history.Put, Key: key, Value: c.NewValue()}
	put.TTL = Between(c.Random, time.Millisecond, 20*time.Millisecond)
	err := c.execute(&put, false)
	c.isInDoubt[key] = put.Outcome == history.Unknown
	if err != nil || put.Outcome != history.Applied {
		return err
	}

	// Clocks may be 10 % slow, and TTLs count in whole milliseconds.
	if !wait.Sleep(ctx, put.TTL*11/10+2*time.Millisecond) {
		return nil
	}
	o, err := c.list(&q)
	c.w.History.Add(o)
	if err != nil || o.Outcome != history.Applied {
		return err
	}

	c.w.Checked.Expiries.Add(1)
	if len(o.Keys()) > 0 && c.w.epochOf(key) == epoch {
		return contradiction(&o, fmt.Sprintf("the TTL of %v had begun by %.3f s", put.TTL, put.Return.Seconds()))
	}
	return nil
}

// epochOf returns the epoch of a key's partition if all nodes respond and agree on it, and otherwise 0.
func (w *Workload) epochOf(key string) (epoch uint64) {
	if slices.ContainsFunc(w.Nodes, func(m *cluster.Member) bool { return !w.canRespond(m) }) {
		return 0
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for i, m := range w.Nodes {
		var location struct {
			Epoch uint64 `json:"epoch"`
		}
		r := send(ctx, m.URL(), "/v1/locate/"+url.PathEscape(key), nil)
		if r.status != http.StatusOK || json.Unmarshal(r.body, &location) != nil || (i > 0 && location.Epoch != epoch) {
			return 0
		}
		epoch = location.Epoch
	}
	return epoch
}
