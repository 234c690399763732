package gateway

import (
	"context"
	"encoding/base64"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

func restoringMap() *partition.Map {
	m := newFakeMap(2, 1, "n2")
	m.Restore = partition.Restore{ID: "b", Phase: partition.RestoreWriting}
	return m
}

func TestRestoreKeepsOtherClientsOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write)
		n.addToken("all", access.Admin, access.Grant{Verbs: access.AllVerbs})
		send := func(role, operation string, headers ...string) response {
			return n.as(role, "POST", "/v1/batch", `{"operations":[`+operation+`]}`, append(headers, "Content-Type", jsonHeader)...)
		}
		const put = `{"op":"put","key":"a/k","value":""}`
		remember := `{"op":"remember","key":"a/k","ttl":"1m","value_base64":"` + base64.StdEncoding.EncodeToString(make([]byte, 33)) + `"}`

		if got := send("write", remember); !strings.Contains(string(got.body), "only a restore") {
			t.Errorf("a result outside a restore: got %s", got.body)
		}
		send("all", put, headerRestore, "b").want(t, 503, "unavailable")

		n.setMap(restoringMap())
		send("all", put).want(t, 503, "unavailable")
		send("all", put, headerRestore, "another").want(t, 503, "unavailable")
		send("write", put, headerRestore, "b").want(t, 403, "permission-denied")
		n.as("write", "PUT", "/v1/kv/a/k", "", headerRestore, "b").want(t, 403, "permission-denied")
		send("all", `{"op":"remember","key":"k","ttl":"1m","value_base64":"AAAA"}`, headerRestore, "b").want(t, 400, "")
		if n.attempts() != 0 {
			t.Errorf("%d rejected operations were sent", n.attempts())
		}

		send("all", put, headerRestore, "b").want(t, 200, "")
	})
}

func TestListFailsIfRestoreBeginsMeanwhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		f.beforeList = func(int) { f.setMap(restoringMap()) }
		serve(t, f, Limits{}).do("GET", "/v1/kv", "").want(t, 503, "unavailable")
	})
}

func TestLoadBalancersLeaveClusterThatRejectsClients(t *testing.T) {
	t.Parallel()
	for name, block := range map[string]func(*partition.Map){
		"restoring": func(m *partition.Map) { m.Restore.Phase = partition.RestoreWriting },
		"standby":   func(m *partition.Map) { m.Restore.Phase = partition.RestoreFollowing },
		"closed":    func(m *partition.Map) { m.Closure.IsClosed = true },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			n := serve(t, f, Limits{})
			n.do("GET", "/readyz?serving=true", "").want(t, 200, "")
			n.do("GET", "/readyz?serving=yes", "").want(t, 400, "bad-parameter")

			m := newFakeMap(2, 1, "n2")
			block(m)
			m.Settings.IsPassive = name != "restoring"
			f.setMap(m)
			n.do("GET", "/readyz?serving=true", "").want(t, 503, "not-ready")
			n.do("GET", "/readyz", "").want(t, 200, "") // Kubernetes can restart the cluster
			if r := n.do("PUT", "/v1/kv/k", "").want(t, 503, "unavailable"); r.Close != m.Settings.IsPassive {
				t.Errorf("%s: the connection closes: %t", name, r.Close)
			}
		})
	}
}

func TestRestoreEndsWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := serve(t, f, Limits{})
		s := n.watch(t, "GET", "/v1/watch?key=a", "")
		cursor := s.want("synced").Cursor
		f.setMap(restoringMap())
		n.gateway.EndBlockedWatches(restoringMap())
		s.wantEnd("unavailable", 2, 10, cursor)
		n.watch(t, "GET", "/v1/watch?key=a", "", "Last-Event-ID", cursor).wantEnd("unavailable", 2, 10, cursor)
		f.setMap(newFakeMap(3, 2, "n2"))
		n.watch(t, "GET", "/v1/watch?key=a", "").want("synced")
	})
}

// The node ends its watches only some time after its lists have begun to use the new map.
func TestWatchSendsNoContentsIfRestoreBeginsMeanwhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		f.values["restored"] = fakeValue{value: []byte("v"), sequence: 1}
		f.watches.onPage = func(context.Context) error {
			f.setMap(restoringMap())
			return nil
		}

		w := startWatch(t, newBubbleGateway(t, f, Limits{}), "?prefix=&initial=true")
		synctest.Wait()
		w.end()
		<-w.done

		if got := w.Body.String(); strings.Contains(got, `"key":"restored"`) {
			t.Errorf("the watch has sent a key of the restore: %s", got)
		}
		if got := w.Body.String(); !strings.Contains(got, `"reason":"unavailable"`) {
			t.Errorf("got %s, want an end with the reason unavailable", got)
		}
	})
}

// A restore begins or ends while a write is under way. The primary has the new map, and this node may lack it.
func TestWriteCrossesNeitherEndOfRestore(t *testing.T) {
	t.Parallel()
	const batch = `{"operations":[{"op":"put","key":"k","value":""}]}`
	for name, c := range map[string]struct {
		method, path string
		headers      []string
	}{
		"write of a client":  {"PUT", "/v1/kv/k", nil},
		"batch of a client":  {"POST", "/v1/batch", nil},
		"batch of a restore": {"POST", "/v1/batch", []string{headerRestore, "b"}},
	} {
		for _, getsMap := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBackend("n4")
				old := restoringMap()
				next := newFakeMap(3, 2, "n2")
				if c.headers == nil {
					old.Restore, next.Restore = next.Restore, old.Restore
				}
				for i := range next.Partitions {
					next.Partitions[i].Lineage++
				}
				f.setMap(old)

				f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
					if op.Epoch != 1 {
						t.Errorf("%s, node gets the map: %v: got an attempt in epoch %d", name, getsMap, op.Epoch)
					}
					if getsMap {
						f.setMap(next)
					}
					done(replica.Response{Outcome: replica.NotPrimary, Epoch: 2, Configuration: &next.Partitions[op.Partition]}, routing.Replied)
				}

				got := serve(t, f, Limits{}).do(c.method, c.path, batch, append(c.headers, "Content-Type", jsonHeader)...)
				if f.attempts() == 0 || !strings.Contains(string(got.body), `"status":503`) {
					t.Errorf("%s: got %d attempts and %s, want status 503", name, f.attempts(), got.body)
				}
			})
		}
	}
}
