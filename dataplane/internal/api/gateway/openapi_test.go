package gateway

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestOpenAPIDocumentMatchesRoutesAndTypes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		openapitest.CheckRoutes(t, "nodes", serve(t, newFakeBackend("n4"), Limits{}).gateway.router)

		for name, value := range map[string]any{
			"Problem":         httpguard.Problem{},
			"Report":          status.Report{},
			"Stats":           status.Stats{},
			"NodeTraffic":     status.NodeTraffic{},
			"Step":            status.Step{},
			"NodeLoad":        status.NodeLoad{},
			"Traffic":         status.Traffic{},
			"Load":            status.Load{},
			"HotKeys":         status.HotKeys{},
			"HotKey":          status.HotKey{},
			"Item":            listItem{},
			"ListPage":        listPage{},
			"CommonPrefix":    prefixLine{},
			"ListEnd":         endLine{},
			"DeletedKeys":     deletedKeys{},
			"Compaction":      CompactionStatus{},
			"Quarantine":      quarantineResponse{},
			"QuarantinedFile": QuarantinedFile{},
			"BatchRequest":    batchBody{},
			"BatchResponse":   batchResponseJSON{},
			"BatchResult":     batchResultJSON{},
			"Operation":       jsonOperation{},
			"OperationResult": operationResultJSON{},
			"Check":           jsonCheck{},
			"TxnRequest":      transactionBody{},
			"TxnResponse":     transactionResponseJSON{},
			"WatchRequest":    watchParameters{},
			"WatchMessage":    watchMessage{},
			"ResyncEvent":     markEvent{},
			"SyncedEvent":     markEvent{},
			"ItemEvent":       itemEvent{},
			"PutEvent":        putEvent{},
			"DeleteEvent":     deleteEvent{},
			"BookmarkEvent":   bookmarkEvent{},
			"EndEvent":        endEvent{},
		} {
			openapitest.CheckSchema(t, name, value)
		}
	})
}

func TestNoRouteIgnoresInput(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		openapitest.CheckInput(t, "nodes", memnet.NewHTTPClient(), n.url)
		for _, path := range []string{"report?from=a.1", "debug/pprof/heap?debug=x", "debug/pprof/mutex?gc=1", "debug/pprof/trace?debug=1"} {
			n.do("GET", "/v1/"+path, "").want(t, 400, "bad-parameter")
		}
		if sent := f.attempts(); sent > 0 {
			t.Errorf("the gateway sent %d operations, want 0", sent)
		}
		if r, body := n.sendRaw(t, "DELETE /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"); r.StatusCode != 204 {
			t.Errorf("DELETE with an empty chunked body: got %d %s, want 204", r.StatusCode, body)
		}
	})
}
