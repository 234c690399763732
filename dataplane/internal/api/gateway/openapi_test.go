package gateway

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/transport/httpguard"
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
			"BatchResponse":   batchResponse{},
			"BatchResult":     batchResult{},
			"Operation":       jsonOperation{},
			"OperationResult": operationResult{},
			"Check":           jsonCheck{},
			"TxnRequest":      transactionBody{},
			"TxnResponse":     transactionResponse{},
			"WatchRequest":    watchBody{},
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
