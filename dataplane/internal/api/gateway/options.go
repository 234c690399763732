package gateway

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/ops/httprelay"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

// Options configure a Gateway. Only Backend and Requests are required.
type Options struct {
	Backend      Backend
	Requests     *request.Service      // must use the same backend
	StorageAdmin StorageAdmin          // runs storage commands; nil disables their routes
	HTTPClient   *httprelay.Client     // calls other servers; if nil, the coordinators' paths respond with 404
	Capture      capture.Call          // serves the requests of backups; nil disables the route
	NodeConfig   any                   // the struct that /v1/debug/settings shows, or nil
	Registerer   prometheus.Registerer // receives the gateway's metrics; may be nil
	Gatherer     prometheus.Gatherer   // serves /metrics; nil disables the route
	Logger       *slog.Logger          // nil disables logging
	Insecure     bool                  // the operator has accepted that there is no TLS
	Version      string                // the binary's version, for /v1/report

	// Hosts are the host names that clients may use for this node. IP addresses and localhost
	// are always allowed. "*" allows all names.
	Hosts []string
	// Origins are the other origins whose web pages may use keys, in the form that browsers send.
	Origins []string
	// SharedSettings are the flags that should be the same at all nodes, for /v1/report.
	SharedSettings map[string]string
	// OldLocks returns the old locks of the node's primaries, for /v1/report. It may be nil.
	OldLocks func() []status.OldLock
	// DiskSaturation returns how much the disk limits the node, for /v1/report. It may be nil.
	DiskSaturation func() status.DiskSaturation
}
