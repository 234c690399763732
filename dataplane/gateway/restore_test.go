package gateway

import (
	"encoding/base64"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

func restoringMap() *partition.Map {
	m := newFakeMap(2, 1, "n2")
	m.Restore.Backup = "b"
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
			t.Errorf("%d refused operations were sent", n.attempts())
		}
		send("all", put, headerRestore, "b").want(t, 200, "")
	})
}

func TestRestoreEndsWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := serve(t, f, Limits{})
		s := n.watch(t, "GET", "/v1/watch?key=a", "")
		cursor := s.want("synced").Cursor
		f.setMap(restoringMap())
		n.gateway.EndWatchesForRestore()
		s.wantEnd("unavailable", 2, 10, cursor)
		n.watch(t, "GET", "/v1/watch?key=a", "", "Last-Event-ID", cursor).wantEnd("unavailable", 2, 10, cursor)
		f.setMap(newFakeMap(3, 2, "n2"))
		n.watch(t, "GET", "/v1/watch?key=a", "").want("synced")
	})
}

// The restore ends while a batch of it is under way. In the new epoch, clients may have written the key.
func TestWriteOfRestoreStaysInItsEpoch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.setMap(restoringMap())
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Answer, routing.Delivery)) {
			ended := newFakeMap(3, 2, "n2")
			f.setMap(ended)
			done(replica.Answer{Outcome: replica.NotPrimary, Epoch: 2, Configuration: &ended.Partitions[op.Partition]}, routing.Replied)
		}
		got := serve(t, f, Limits{}).do("POST", "/v1/batch", `{"operations":[{"op":"put","key":"k","value":""}]}`, "Content-Type", jsonHeader, headerRestore, "b")
		if f.attempts() != 1 || !strings.Contains(string(got.body), `"status":503`) {
			t.Errorf("got %d attempts and %s, want one attempt and status 503", f.attempts(), got.body)
		}
	})
}
